//! The ingress-nginx annotations of an Ingress: the settings that the built-in controller takes from them, and what
//! follows from each one that it cannot honour. Admission, the controller manager and the proxy all use this module.
//! <https://kubernetes.github.io/ingress-nginx/user-guide/nginx-configuration/annotations/>

mod access;
pub(crate) mod foreign;
mod reader;
mod routing;
mod template;
mod traffic;

pub use access::{Access, BasicAuth, ClientCertificate, ExternalAuth, Verification};
pub use routing::{Backend, Canary, HeaderValueMatch, Hsts, Protocol, Routing};
pub use template::{Part, Template, Variable};
pub use traffic::{Affinity, Cors, Limits};

use k8s_openapi::api::networking::v1::Ingress;
use reader::Reader;

/// The prefix of the annotations that are read.
pub const PREFIX: &str = "nginx.ingress.kubernetes.io/";
/// Makes `auth-url` work like Traefik's `forwardAuth`.
pub const FORWARD_AUTH: &str = "kubus.io/forward-auth";
/// Works like Traefik's `stripPrefix`. Unlike `rewrite-target`, it keeps the escapes of the rest of the path.
pub const STRIP_PREFIX: &str = "kubus.io/strip-prefix";
/// The `Strict-Transport-Security` of HTTPS responses, or `false` to add none.
pub const HSTS: &str = "kubus.io/hsts";
/// Lets the pods have the `Authorization` header after basic authentication.
pub const PASS_AUTHORIZATION: &str = "kubus.io/pass-authorization";
/// Lets the pods have request headers with an underscore in their name.
pub const PASS_UNDERSCORES: &str = "kubus.io/pass-underscore-headers";
/// The keys for what ingress-nginx lacks.
const OWN_KEYS: [&str; 5] = [FORWARD_AUTH, STRIP_PREFIX, HSTS, PASS_AUTHORIZATION, PASS_UNDERSCORES];

/// What the controller does about an annotation that it cannot honour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// The routes are served without it.
    Ignored,
    /// The Ingress's paths are not served.
    BlocksPaths,
    /// No path of the Ingress's hosts is served.
    BlocksHosts,
}

/// An annotation that is not honoured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsupported<'a> {
    /// Its key.
    pub key: &'a str,
    /// The consequence.
    pub effect: Effect,
    cause: Cause<'a>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause<'a> {
    Unknown,
    /// Describes the valid values.
    Value(&'static str),
    /// Names the annotation that it depends on.
    Needs(&'static str),
    /// It makes this path a regular expression, which is invalid.
    Path(&'a str),
}

impl std::fmt::Display for Unsupported<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let cause = match self.cause {
            Cause::Unknown => "the Kubus Ingress controller does not support it".to_owned(),
            Cause::Value(expected) => format!("its value must be {expected}"),
            Cause::Needs(other) => format!("it needs a valid {other}"),
            Cause::Path(path) => format!("the path {path:?} is not a regular expression in RE2 syntax"),
        };
        write!(f, "annotation {} ", self.key)?;
        let blocked = match self.effect {
            Effect::Ignored => return write!(f, "is ignored: {cause}"),
            Effect::BlocksPaths => "paths",
            Effect::BlocksHosts => "hosts",
        };
        if self.cause == Cause::Unknown {
            write!(
                f,
                "may restrict access and is not supported: this Ingress's {blocked} return 503 until it is removed"
            )
        } else {
            write!(f, "cannot be applied: {cause}; this Ingress's {blocked} return 503 until that is fixed")
        }
    }
}

/// The settings of one Ingress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Annotations<'a> {
    /// Regular expressions, rewrites and redirects.
    pub routing: Routing,
    /// How to talk to the pods.
    pub backend: Backend,
    /// Set if the Ingress takes a share of another one's requests.
    pub canary: Option<Canary>,
    /// Who may use its paths.
    pub access: Access,
    /// Who may use its hosts.
    pub client_certificate: Option<ClientCertificate>,
    /// Cross-origin requests.
    pub cors: Option<Cors>,
    /// Sticky sessions.
    pub affinity: Option<Affinity>,
    /// Limits per client address.
    pub limits: Option<Limits>,
    /// The largest request body in bytes.
    pub body_limit: Option<u64>,
    /// The annotations that are addressed to the controller and not honoured, sorted by key.
    pub unsupported: Vec<Unsupported<'a>>,
}

impl<'a> Annotations<'a> {
    /// Reads the annotations of `ingress`.
    pub fn of(ingress: &'a Ingress) -> Self {
        let mut reader = Reader::new(ingress);
        if reader.is_empty() {
            return Self::default();
        }
        Self {
            routing: Routing::read(&mut reader),
            backend: Backend::read(&mut reader),
            canary: Canary::read(&mut reader),
            access: Access::read(&mut reader),
            client_certificate: ClientCertificate::read(&mut reader),
            cors: Cors::read(&mut reader),
            affinity: Affinity::read(&mut reader),
            limits: Limits::read(&mut reader),
            body_limit: traffic::body_limit(&mut reader),
            unsupported: reader.finish(),
        }
    }

    /// The strongest effect of the annotations that are not honoured.
    pub fn effect(&self) -> Effect {
        self.unsupported.iter().map(|annotation| annotation.effect).max().unwrap_or(Effect::Ignored)
    }

    /// The names of the Secrets that the annotations use. All are in the Ingress's namespace.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        let basic = self.access.basic.as_ref().map(|basic| &basic.secret);
        let clients = self.client_certificate.as_ref().map(|certificate| &certificate.secret);
        [basic, clients, self.backend.secret.as_ref()].into_iter().flatten().map(String::as_str)
    }
}

/// Every annotation of `ingress` that is addressed to the controller and not honoured.
pub fn unsupported(ingress: &Ingress) -> impl Iterator<Item = Unsupported<'_>> {
    Annotations::of(ingress).unsupported.into_iter()
}

#[cfg(test)]
mod tests {
    use super::Effect::{BlocksHosts, BlocksPaths, Ignored};
    use super::*;
    use serde_json::json;

    /// `annotations` are `name=value`, separated by ` & `.
    fn ingress(host: &str, path: &str, annotations: &str) -> Ingress {
        let pairs = annotations.split(" & ").filter_map(|pair| pair.split_once('='));
        let key = |name: &str| if name.contains('/') { name.to_owned() } else { format!("{PREFIX}{name}") };
        let annotations: serde_json::Map<_, _> = pairs.map(|(name, value)| (key(name), json!(value))).collect();
        let paths = json!([{"path": path, "pathType": "ImplementationSpecific", "backend": {}}]);
        let (metadata, rule) =
            (json!({"namespace": "a", "annotations": annotations}), json!({"host": host, "http": {"paths": paths}}));
        serde_json::from_value(json!({"metadata": metadata, "spec": {"rules": [rule]}})).expect("an Ingress")
    }

    #[test]
    fn access_control_that_cannot_be_applied_blocks_and_the_rest_warns() {
        for (annotations, effect) in [
            ("auth-type=basic & auth-secret=users & auth-realm=Staff", None),
            ("auth-type=basic & auth-secret=a/users", None),
            ("auth-type=basic & auth-secret=other/users", Some(BlocksPaths)),
            ("auth-type=digest & auth-secret=users", Some(BlocksPaths)),
            ("auth-type=basic", Some(BlocksPaths)),
            ("auth-secret=users", Some(BlocksPaths)),
            ("auth-realm=Staff", Some(Ignored)),
            ("Auth-URL=http://auth/", Some(BlocksPaths)),
            ("auth-url=https://$host/oauth2/auth & auth-signin=https://$host/in?rd=$escaped_request_uri", None),
            ("auth-url=http://auth.a.svc:8080?x=$host", None),
            ("auth-url=http://auth.$host/", Some(BlocksPaths)),
            ("auth-url=http://auth/$cookie_x", Some(BlocksPaths)),
            ("auth-url=http://auth/ & auth-cache-key=x", Some(Ignored)),
            ("auth-url=http://auth/ & auth-snippet=x", Some(BlocksPaths)),
            ("auth-url=http://auth/ & kubus.io/forward-auth=true", None),
            ("kubus.io/forward-auth=true", Some(BlocksPaths)),
            ("kubus.io/hsts=max-age=60; preload & kubus.io/pass-underscore-headers=true", None),
            ("kubus.io/hsts=a year", Some(Ignored)),
            ("auth-type=basic & auth-secret=users & kubus.io/pass-authorization=true", None),
            ("kubus.io/pass-authorization=true", Some(Ignored)),
            ("kubus.io/strip-prefix=/api", None),
            ("kubus.io/strip-prefix=api", Some(BlocksPaths)),
            ("kubus.io/strip-prefix=/api & rewrite-target=/", Some(BlocksPaths)),
            ("denylist-source-range=10.0.0.0/8, fd00::1", None),
            ("whitelist-source-range=10.0.0.0/33", Some(BlocksPaths)),
            ("allowlist-source-range=", Some(BlocksPaths)),
            ("allowlist-source-range=10.0.0.1 & whitelist-source-range=10.0.0.2", Some(BlocksPaths)),
            ("configuration-snippet=deny all;", Some(BlocksPaths)),
            ("enable-modsecurity=true", Some(BlocksPaths)),
            ("auth-tls-secret=a/ca & auth-tls-verify-depth=2", None),
            ("auth-tls-secret=default/ca", Some(BlocksHosts)),
            ("auth-tls-verify-client=on", Some(BlocksHosts)),
            ("auth-tls-secret=ca & auth-tls-verify-client=yes", Some(BlocksHosts)),
            ("auth-tls-verify-client=off", None),
            ("server-snippet=deny all;", Some(BlocksHosts)),
            ("enable-global-auth=false", Some(Ignored)),
            ("rewrite-target=/$1", None),
            ("rewrite-target=/$args_x", Some(BlocksPaths)),
            ("use-regex=maybe", Some(BlocksPaths)),
            ("backend-protocol=grpcs", None),
            ("backend-protocol=FCGI", Some(Ignored)),
            ("backend-protocol=HTTPS & proxy-ssl-verify=on", Some(BlocksPaths)),
            ("proxy-ssl-secret=ca & proxy-ssl-verify=on", Some(Ignored)),
            ("cors-allow-origin=https://a.example", Some(Ignored)),
            ("proxy-body-size=10MB", Some(Ignored)),
            ("canary-weight=10", Some(Ignored)),
            ("nginx.org/basic-auth-secret=users", Some(BlocksPaths)),
            ("example.com/author=a", None),
        ] {
            let ingress = ingress("shop", "/(.*)", annotations);
            assert_eq!(unsupported(&ingress).map(|found| found.effect).max(), effect, "{annotations}");
        }
    }

    #[test]
    fn the_rules_decide_whether_some_annotations_are_valid() {
        for (host, path, annotations, message) in [
            ("shop", "/(?!api)", "use-regex=true", "the path \"/(?!api)\" is not a regular expression"),
            ("*.shop", "/", "auth-url=https://$host/auth", "its value must be"),
            ("", "/", "auth-url=https://$host/auth", "its value must be"),
        ] {
            let ingress = ingress(host, path, annotations);
            let found = unsupported(&ingress).next().expect(annotations);
            assert!(found.effect == BlocksPaths && found.to_string().contains(message), "{found}");
        }
    }

    #[test]
    fn an_invalid_origin_list_allows_no_origin() {
        let ingress = ingress("shop", "/", "enable-cors=true & cors-allow-origin=example.com");
        assert_eq!(Annotations::of(&ingress).cors.expect("enabled").origins, Vec::<String>::new());
    }
}
