//! The annotations that restrict access. Any invalid one blocks the Ingress.

use super::Effect::{BlocksHosts, BlocksPaths, Ignored};
use super::reader::{Reader, is_token, list};
use super::{Cause, FORWARD_AUTH, PASS_AUTHORIZATION, Template};
use crate::selector::is_dns_subdomain;
use ipnet::IpNet;
use std::net::IpAddr;

pub const RANGES: &str = "a comma-separated list of IP addresses and CIDRs";
const URL: &str = "a path or an HTTP URL, with supported variables only";

/// Who may use the paths of an Ingress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Access {
    /// Allowed client addresses; empty for all.
    pub allowed: Vec<IpNet>,
    /// Denied client addresses.
    pub denied: Vec<IpNet>,
    /// Passwords.
    pub basic: Option<BasicAuth>,
    /// A server that decides on each request.
    pub external: Option<ExternalAuth>,
    /// Whether one of `allowed`, `basic` and `external` suffices.
    pub satisfies_any: bool,
}

/// HTTP basic authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BasicAuth {
    /// The Secret with the password hashes.
    pub secret: String,
    /// Whether each key of the Secret is a user. Otherwise its key `auth` is an htpasswd file.
    pub is_map: bool,
    /// The realm of the challenge.
    pub realm: String,
    /// Whether the pods get the `Authorization` header.
    pub is_passed: bool,
}

/// Authentication by a subrequest.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExternalAuth {
    /// Whether the URL's scheme is `https`.
    pub is_tls: bool,
    /// The URL's host, or `None` for the host of the request.
    pub host: Option<String>,
    /// The URL's port.
    pub port: u16,
    /// The URL's path and query.
    pub path: Template,
    /// The method of the subrequest.
    pub method: String,
    /// Where to redirect a client after a 401.
    pub signin: Option<Template>,
    /// The query parameter of `signin` for the original URL.
    pub signin_parameter: String,
    /// The value of `X-Auth-Request-Redirect`.
    pub request_redirect: Option<Template>,
    /// Headers that are copied from the response to the request.
    pub response_headers: Vec<String>,
    /// Whether the server's cookies reach the client even if the final response is an error.
    pub always_sets_cookie: bool,
    /// Whether the client gets every response other than 2xx, and nothing of a 2xx.
    pub forwards_refusal: bool,
}

/// What a client certificate must satisfy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    /// It must be present and valid.
    Required,
    /// It must be valid if present.
    Optional,
    /// Nothing; the backend gets the result.
    Unchecked,
}

/// TLS client authentication for the hosts of an Ingress.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientCertificate {
    /// The Secret with `ca.crt`, and optionally `ca.crl`.
    pub secret: String,
    /// What is required.
    pub verification: Verification,
    /// The most intermediate certificates that a client may send.
    pub depth: usize,
    /// A regular expression that the subject must match.
    pub subject: Option<String>,
    /// Whether the backend gets the certificate.
    pub is_passed: bool,
    /// Where to redirect a rejected client.
    pub error_page: Option<Template>,
}

pub fn ranges(text: &str) -> Option<Vec<IpNet>> {
    list(text, |item| item.parse::<IpNet>().ok().or_else(|| item.parse::<IpAddr>().ok().map(IpNet::from)))
}

impl Access {
    pub(super) fn read(reader: &mut Reader<'_>) -> Self {
        let allowed = reader.take("allowlist-source-range", BlocksPaths, RANGES, ranges);
        let older = match &allowed {
            None => reader.take("whitelist-source-range", BlocksPaths, RANGES, ranges),
            Some(allowed) => {
                reader.take("whitelist-source-range", BlocksPaths, "that of allowlist-source-range", |text| {
                    ranges(text).filter(|older| older == allowed)
                })
            }
        };
        let any = |text: &str| matches!(text, "any" | "all").then_some(text == "any");
        Self {
            allowed: allowed.or(older).unwrap_or_default(),
            denied: reader.take("denylist-source-range", BlocksPaths, RANGES, ranges).unwrap_or_default(),
            basic: BasicAuth::read(reader),
            external: ExternalAuth::read(reader),
            satisfies_any: reader.take("satisfy", Ignored, "any or all", any) == Some(true),
        }
    }

    /// Whether it restricts nothing.
    pub fn is_open(&self) -> bool {
        self.allowed.is_empty() && self.denied.is_empty() && self.basic.is_none() && self.external.is_none()
    }
}

impl BasicAuth {
    fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let key = reader.key("auth-type");
        let pass_key = reader.key(PASS_AUTHORIZATION);
        let is_passed = reader.flag(PASS_AUTHORIZATION, Ignored) == Some(true);
        let is_basic = reader.take("auth-type", BlocksPaths, "basic", |text| (text == "basic").then_some(()));
        let Some(key) = key.filter(|_| is_basic.is_some()) else {
            reader.orphans(&["auth-secret"], BlocksPaths, "auth-type");
            reader.orphans(&["auth-realm"], Ignored, "auth-type");
            if is_passed && let Some(key) = pass_key {
                reader.report(key, Ignored, Cause::Needs("auth-type"));
            }
            return None;
        };
        if reader.key("auth-secret").is_none() {
            reader.report(key, BlocksPaths, Cause::Needs("auth-secret"));
        }
        let is_map = |text: &str| matches!(text, "auth-file" | "auth-map").then_some(text == "auth-map");
        let is_map = reader.take("auth-secret-type", BlocksPaths, "auth-file or auth-map", is_map) == Some(true);
        let realm = reader.text("auth-realm", Ignored).unwrap_or_default();
        Some(Self { secret: reader.secret("auth-secret", BlocksPaths)?, is_map, realm, is_passed })
    }
}

impl ExternalAuth {
    fn read(reader: &mut Reader<'_>) -> Option<Self> {
        // Otherwise a client could choose the server that authenticates it.
        let has_fixed_hosts = reader.ingress.spec.as_ref().is_some_and(|spec| {
            let mut hosts = spec.rules.iter().flatten().map(|rule| rule.host.as_deref().unwrap_or_default());
            spec.default_backend.is_none() && hosts.all(|host| !host.is_empty() && !host.starts_with('*'))
        });
        let expected = "an HTTP URL with supported variables only, whose host is a name, an address, or $host in an \
            Ingress that has only exact hosts and no default backend";
        let url = |text: &str| split_url(text).filter(|(_, host, ..)| host.is_some() || has_fixed_hosts);
        let forward_key = reader.key(FORWARD_AUTH);
        let forwards_refusal = reader.flag(FORWARD_AUTH, BlocksPaths) == Some(true);
        let Some((is_tls, host, port, path)) = reader.take("auth-url", BlocksPaths, expected, url) else {
            if let Some(key) = forward_key.filter(|_| forwards_refusal) {
                reader.report(key, BlocksPaths, Cause::Needs("auth-url"));
            }
            let others = ["auth-method", "auth-signin", "auth-re", "auth-always-set-cookie"];
            reader.orphans(&others, BlocksPaths, "auth-url");
            return None;
        };
        let names = |text: &str| list(text, |name| is_token(name).then(|| name.to_owned()));
        Some(Self {
            is_tls,
            host,
            port,
            path,
            method: reader.token("auth-method", BlocksPaths).unwrap_or_else(|| "GET".to_owned()),
            signin: reader.take("auth-signin", BlocksPaths, URL, Template::location),
            signin_parameter: reader.token("auth-signin-redirect-param", Ignored).unwrap_or_else(|| "rd".to_owned()),
            request_redirect: reader.take("auth-request-redirect", BlocksPaths, URL, Template::read),
            response_headers: reader
                .take("auth-response-headers", BlocksPaths, "a comma-separated list of header names", names)
                .unwrap_or_default(),
            always_sets_cookie: reader.flag("auth-always-set-cookie", Ignored) == Some(true),
            forwards_refusal,
        })
    }
}

/// Whether a URL uses TLS, and its host, port and remainder.
fn split_url(text: &str) -> Option<(bool, Option<String>, u16, Template)> {
    let (scheme, rest) = text.split_once("://")?;
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let path = Template::read(&format!("/{}", path.strip_prefix('/').unwrap_or(path)))?;
    let is_own = matches!(authority, "$host" | "$http_host" | "$best_http_host");
    let (is_tls, usual) = match scheme {
        "http" => (false, 80),
        "https" => (true, 443),
        "$scheme" if is_own => (false, 80),
        _ => return None,
    };
    if is_own {
        return Some((is_tls, None, usual, path));
    }
    let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (authority, usual),
    };
    let host = host.trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
    (is_dns_subdomain(&host) || host.parse::<IpAddr>().is_ok()).then_some((is_tls, Some(host), port, path))
}

impl ClientCertificate {
    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let key = reader.key("auth-tls-verify-client");
        let expected = "on, off, optional or optional_no_ca";
        let verification = reader.take("auth-tls-verify-client", BlocksHosts, expected, |text| match text {
            "on" => Some(Some(Verification::Required)),
            "optional" => Some(Some(Verification::Optional)),
            "optional_no_ca" => Some(Some(Verification::Unchecked)),
            "off" => Some(None),
            _ => None,
        });
        let Some(verification) = verification.unwrap_or(Some(Verification::Required)) else {
            reader.orphans(&["auth-tls-match-cn"], BlocksHosts, "auth-tls-verify-client other than off");
            reader.drain(&["auth-tls-"]);
            return None;
        };
        if reader.key("auth-tls-secret").is_none() {
            key.into_iter().for_each(|key| reader.report(key, BlocksHosts, Cause::Needs("auth-tls-secret")));
        }
        let Some(secret) = reader.secret("auth-tls-secret", BlocksHosts) else {
            reader.orphans(&["auth-tls-"], BlocksHosts, "auth-tls-secret");
            return None;
        };
        Some(Self {
            secret,
            verification,
            depth: reader.number("auth-tls-verify-depth", BlocksHosts).unwrap_or(1),
            subject: reader.pattern("auth-tls-match-cn", BlocksHosts),
            is_passed: reader.flag("auth-tls-pass-certificate-to-upstream", BlocksHosts) == Some(true),
            error_page: reader.take("auth-tls-error-page", Ignored, URL, Template::location),
        })
    }
}
