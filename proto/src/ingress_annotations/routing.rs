//! The annotations that decide where a request goes: rewrites, redirects, backend protocols and canaries.

use super::Effect::{BlocksPaths, Ignored};
use super::foreign::foreign_https_only;
use super::reader::{Reader, is_line, is_pattern};
use super::{Cause, HSTS, PASS_UNDERSCORES, STRIP_PREFIX, Template};
use crate::selector::is_dns_subdomain;

const URL: &str = "a path or an HTTP URL, with supported variables only";

/// How paths are matched, rewritten and redirected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Routing {
    /// Whether the paths are regular expressions.
    pub uses_regex: bool,
    /// The path that the backend gets, or a URL to redirect to.
    pub rewrite: Option<Template>,
    /// What is removed from the start of the path. It excludes `rewrite` and `forwarded_prefix`.
    pub stripped_prefix: Option<String>,
    /// The value of `X-Forwarded-Prefix`.
    pub forwarded_prefix: Option<Template>,
    /// Whether HTTP is redirected to HTTPS if the host has a certificate.
    pub redirects_to_tls: bool,
    /// Whether the Ingress opts out of the cluster's redirect to HTTPS.
    pub allows_http: bool,
    /// Whether HTTP is always redirected to HTTPS.
    pub forces_tls: bool,
    /// The status code and location of a redirect for all paths.
    pub redirect: Option<(u16, Template)>,
    /// Where `/` is redirected to.
    pub app_root: Option<Template>,
    /// Whether the host's name with or without `www.` is redirected to it.
    pub redirects_www: bool,
    /// What HTTPS responses tell browsers about HTTP.
    pub hsts: Hsts,
}

/// The `Strict-Transport-Security` header of HTTPS responses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Hsts {
    /// That of ingress-nginx, unless the pod sends one.
    #[default]
    Default,
    /// Only the pod's.
    Off,
    /// This value, in place of the pod's.
    Header(String),
}

impl Hsts {
    fn read(reader: &mut Reader<'_>) -> Self {
        if reader.key(HSTS).is_none() {
            return Self::Default;
        }
        let value = reader.take(HSTS, Ignored, "false, or a header's value such as max-age=31536000", |text| {
            let is_header = text.is_ascii() && is_line(text) && text.to_ascii_lowercase().contains("max-age=");
            if text == "false" { Some(Self::Off) } else { is_header.then(|| Self::Header(text.to_owned())) }
        });
        // Browsers keep the default for a year, so a mistake must not fall back to it.
        value.unwrap_or(Self::Off)
    }
}

impl Routing {
    pub(super) fn read(reader: &mut Reader<'_>) -> Self {
        // Without its rewrite, a path would reach parts of the backend that it was not meant to.
        let (rewrite_key, regex_key) = (reader.key("rewrite-target"), reader.key("use-regex"));
        let rewrite = reader.take("rewrite-target", BlocksPaths, URL, Template::read);
        let is_regex = reader.flag("use-regex", BlocksPaths) != Some(false);
        let key = rewrite_key.or(regex_key.filter(|_| is_regex));
        if let Some(key) = key {
            let ingress = reader.ingress;
            let rules = ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten());
            let paths = rules.flat_map(|rule| &rule.http).flat_map(|http| &http.paths);
            if let Some(path) = paths.filter_map(|path| path.path.as_deref()).find(|path| !is_pattern(path)) {
                reader.report(key, BlocksPaths, Cause::Path(path));
            }
        }
        let is_alone = key.is_none() && reader.key("x-forwarded-prefix").is_none();
        let expected = "a plain path, in an Ingress without rewrite-target, use-regex and x-forwarded-prefix";
        let stripped_prefix = reader.take(STRIP_PREFIX, BlocksPaths, expected, |text| {
            let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._~-".contains(&byte));
            (is_alone && is_plain && text.starts_with('/')).then(|| text.to_owned())
        });
        let temporal = redirect(reader, "temporal-redirect", 302);
        let redirects_to_tls = reader.flag("ssl-redirect", Ignored);
        let is_https_only = foreign_https_only(&reader.ingress.metadata).is_some();
        Self {
            uses_regex: key.is_some(),
            rewrite,
            stripped_prefix,
            forwarded_prefix: reader.take("x-forwarded-prefix", Ignored, "a path", Template::read),
            redirects_to_tls: redirects_to_tls == Some(true),
            allows_http: redirects_to_tls == Some(false),
            forces_tls: reader.flag("force-ssl-redirect", Ignored) == Some(true) || is_https_only,
            redirect: temporal.or(redirect(reader, "permanent-redirect", 301)),
            app_root: reader.take("app-root", Ignored, "a path other than /", |text| {
                Template::read(text).filter(|_| text.starts_with('/') && text != "/")
            }),
            redirects_www: reader.flag("from-to-www-redirect", Ignored) == Some(true),
            hsts: Hsts::read(reader),
        }
    }
}

fn redirect(reader: &mut Reader<'_>, name: &'static str, usual: u16) -> Option<(u16, Template)> {
    let Some(location) = reader.take(name, Ignored, URL, Template::location) else {
        reader.orphans(&[name], Ignored, name);
        return None;
    };
    let code = |text: &str| text.parse().ok().filter(|code| (300..=308).contains(code));
    Some((reader.take(&format!("{name}-code"), Ignored, "300 to 308", code).unwrap_or(usual), location))
}

/// A value of `backend-protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Protocol {
    /// Whether it is HTTP/2.
    pub is_grpc: bool,
    /// Whether it uses TLS.
    pub is_tls: bool,
}

/// How to talk to the pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backend {
    /// `None` defers to the Service port's `appProtocol`.
    pub protocol: Option<Protocol>,
    /// Seconds to wait for the response headers.
    pub read_timeout_s: Option<u64>,
    /// The `Host` header that the pods get.
    pub host: Option<String>,
    /// The Secret with the CA of the pods' certificates, and the proxy's client certificate.
    pub secret: Option<String>,
    /// Whether the pods' certificates are verified.
    pub verifies: bool,
    /// The name that their certificates must have.
    pub name: Option<String>,
    /// Whether that name is sent in the handshake.
    pub sends_name: bool,
    /// Whether they get request headers with an underscore in their name.
    pub passes_underscores: bool,
}

impl Backend {
    pub(super) fn read(reader: &mut Reader<'_>) -> Self {
        let protocol = reader.take("backend-protocol", Ignored, "HTTP, HTTPS, GRPC or GRPCS", |text| {
            let name = text.to_ascii_uppercase();
            let protocol = Protocol { is_grpc: name.starts_with("GRPC"), is_tls: name.ends_with('S') };
            matches!(name.as_str(), "HTTP" | "HTTPS" | "GRPC" | "GRPCS").then_some(protocol)
        });
        let plain = Self {
            protocol,
            read_timeout_s: reader.take("proxy-read-timeout", Ignored, "a number of seconds", |text| text.parse().ok()),
            host: reader.take("upstream-vhost", Ignored, "a host name, optionally with a port", |text| {
                let has_port = |(_, port): &(&str, &str)| port.parse::<u16>().is_ok();
                let name = text.rsplit_once(':').filter(has_port).map_or(text, |(name, _)| name);
                is_dns_subdomain(&name.to_ascii_lowercase()).then(|| text.to_owned())
            }),
            passes_underscores: reader.flag(PASS_UNDERSCORES, Ignored) == Some(true),
            ..Self::default()
        };
        if !protocol.is_some_and(|protocol| protocol.is_tls) {
            reader.orphans(&["proxy-ssl-"], Ignored, "backend-protocol of HTTPS or GRPCS");
            return plain;
        }
        let key = reader.key("proxy-ssl-verify");
        let (secret, verifies) =
            (reader.secret("proxy-ssl-secret", BlocksPaths), reader.switch("proxy-ssl-verify", BlocksPaths));
        if let Some(key) = key.filter(|_| verifies && secret.is_none()) {
            reader.report(key, BlocksPaths, Cause::Needs("proxy-ssl-secret"));
        }
        let name = |text: &str| is_dns_subdomain(text).then(|| text.to_owned());
        let name = reader.take("proxy-ssl-name", BlocksPaths, "a DNS name", name);
        Self { secret, verifies, name, sends_name: reader.switch("proxy-ssl-server-name", Ignored), ..plain }
    }
}

/// Which values of a header select the canary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderValueMatch {
    /// `always`; and `never` selects the main backend.
    AlwaysOrNever,
    /// This value.
    Exact(String),
    /// Values that match this regular expression.
    Pattern(String),
}

/// Which requests go to a canary. The header comes first, then the cookie, then the weight.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Canary {
    /// A header and its values.
    pub header: Option<(String, HeaderValueMatch)>,
    /// A cookie whose value is `always` or `never`.
    pub cookie: Option<String>,
    /// The canary's share of `total`.
    pub weight: u32,
    /// The weight that means all requests.
    pub total: u32,
}

impl Canary {
    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        // A canary with a misspelt flag must not receive all requests.
        if reader.key("canary").is_none() || reader.flag("canary", BlocksPaths) == Some(false) {
            reader.orphans(&["canary-"], Ignored, "canary: \"true\"");
            return None;
        }
        let header = reader.token("canary-by-header", Ignored).and_then(|name| {
            let has_values = reader.key("canary-by-header-value").or(reader.key("canary-by-header-pattern")).is_some();
            let exact = reader.text("canary-by-header-value", Ignored).map(HeaderValueMatch::Exact);
            let pattern = reader.pattern("canary-by-header-pattern", Ignored).map(HeaderValueMatch::Pattern);
            Some((name, exact.or(pattern).or((!has_values).then_some(HeaderValueMatch::AlwaysOrNever))?))
        });
        reader.orphans(&["canary-by-header-"], Ignored, "canary-by-header");
        let positive = |text: &str| text.parse().ok().filter(|total| *total > 0);
        Some(Self {
            header,
            cookie: reader.token("canary-by-cookie", Ignored),
            weight: reader.number("canary-weight", Ignored).unwrap_or(0),
            total: reader.take("canary-weight-total", Ignored, "a positive number", positive).unwrap_or(100),
        })
    }
}
