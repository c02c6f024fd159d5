//! Which ingress-nginx annotations the built-in Ingress controller does not honour, and what follows from each.

use k8s_openapi::api::networking::v1::Ingress;

/// The prefix of the annotations that are read.
pub const PREFIX: &str = "nginx.ingress.kubernetes.io/";
/// Prefixes of other controllers that use the class name `nginx`. None of their annotations is honoured.
const OTHER_PREFIXES: [&str; 4] = ["ingress.kubernetes.io/", "nginx.org/", "nginx.com/", "appprotect.f5.com/"];
/// Name fragments of annotations that nginx applies to the whole host. Fragments also catch new and misspelt names.
const HOST_ACCESS: [&str; 3] = ["auth-tls", "server-snippet", "stream-snippet"];
/// Name fragments of annotations that restrict access to the Ingress's own paths.
const PATH_ACCESS: [&str; 12] = [
    "auth",
    "jwt",
    "snippet",
    "source-range",
    "whitelist",
    "allowlist",
    "denylist",
    "blacklist",
    "modsecurity",
    "owasp",
    "app-protect",
    "policies",
];
/// Names that contain such a fragment and restrict nothing.
const HARMLESS: [&str; 3] = ["limit-whitelist", "limit-allowlist", "auth-realm"];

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
    /// The supported values, if there are any.
    expected: Option<&'static str>,
}

impl std::fmt::Display for Unsupported<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "annotation {} ", self.key)?;
        let blocked = match (self.effect, self.expected) {
            (Effect::Ignored, Some(expected)) => return write!(f, "is ignored: its value must be {expected}"),
            (Effect::Ignored, None) => {
                return write!(f, "is ignored: the Kubus Ingress controller does not support it");
            }
            (Effect::BlocksPaths, _) => "paths",
            (Effect::BlocksHosts, _) => "hosts",
        };
        write!(f, "may restrict access and is not supported: this Ingress's {blocked} return 503 until it is removed")
    }
}

/// Every annotation of `ingress` that is addressed to the controller and not honoured.
pub fn unsupported(ingress: &Ingress) -> impl Iterator<Item = Unsupported<'_>> {
    ingress.metadata.annotations.iter().flatten().filter_map(|(key, value)| judge(key, value))
}

fn judge<'a>(key: &'a str, value: &str) -> Option<Unsupported<'a>> {
    if let Some((is_valid, expected)) = key.strip_prefix(PREFIX).and_then(|name| supported(name, value)) {
        return (!is_valid).then_some(Unsupported { key, effect: Effect::Ignored, expected: Some(expected) });
    }
    let lowercase = key.to_ascii_lowercase();
    let name = [PREFIX].iter().chain(&OTHER_PREFIXES).find_map(|prefix| lowercase.strip_prefix(prefix))?;
    let is_off =
        (name.starts_with("enable-") && value == "false") || (name == "auth-tls-verify-client" && value == "off");
    let has_any =
        |fragments: &[&str]| !is_off && !HARMLESS.contains(&name) && fragments.iter().any(|part| name.contains(part));
    let effect = match (has_any(&HOST_ACCESS), has_any(&PATH_ACCESS)) {
        (true, _) => Effect::BlocksHosts,
        (false, true) => Effect::BlocksPaths,
        (false, false) => Effect::Ignored,
    };
    Some(Unsupported { key, effect, expected: None })
}

/// For a supported annotation: whether `value` is valid, and which values are.
fn supported(name: &str, value: &str) -> Option<(bool, &'static str)> {
    match name {
        "ssl-redirect" | "force-ssl-redirect" => Some((matches!(value, "true" | "false"), "true or false")),
        "backend-protocol" => Some((matches!(value.to_ascii_uppercase().as_str(), "HTTP" | "GRPC"), "HTTP or GRPC")),
        "proxy-read-timeout" => Some((value.parse::<u64>().is_ok(), "a number of seconds")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::Effect::{BlocksHosts, BlocksPaths, Ignored};
    use super::*;

    #[test]
    fn access_control_blocks_and_the_rest_warns() {
        for (name, value, effect) in [
            ("auth-type", "basic", Some(BlocksPaths)),
            ("Auth-URL", "", Some(BlocksPaths)),
            ("denylist-source-range", "10.0.0.0/8", Some(BlocksPaths)),
            ("configuration-snippet", "deny all;", Some(BlocksPaths)),
            ("enable-modsecurity", "true", Some(BlocksPaths)),
            ("auth-tls-secret", "default/ca", Some(BlocksHosts)),
            ("server-snippet", "deny all;", Some(BlocksHosts)),
            ("enable-global-auth", "false", Some(Ignored)),
            ("rewrite-target", "/", Some(Ignored)),
            ("backend-protocol", "HTTPS", Some(Ignored)),
            ("backend-protocol", "grpc", None),
        ] {
            assert_eq!(judge(&format!("{PREFIX}{name}"), value).map(|found| found.effect), effect, "{name}");
        }
        assert_eq!(judge("nginx.org/basic-auth-secret", "users").map(|found| found.effect), Some(BlocksPaths));
        assert_eq!(judge("example.com/author", "a"), None);
    }
}
