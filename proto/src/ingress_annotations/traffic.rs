//! The annotations for CORS, sticky sessions and limits.

use super::Effect::Ignored;
use super::access::{RANGES, ranges};
use super::reader::{Reader, is_line, list};
use ipnet::IpNet;

/// ingress-nginx's defaults.
const CORS_METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const CORS_HEADERS: &str =
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const CORS_MAX_AGE_S: u64 = 1_728_000;
const COOKIE_NAME: &str = "INGRESSCOOKIE";
const BURST_MULTIPLIER: u32 = 5;

/// Cross-origin resource sharing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cors {
    /// Lowercase origins. `*` stands for all, or for the first label of a host.
    pub origins: Vec<String>,
    /// `Access-Control-Allow-Methods`.
    pub methods: String,
    /// `Access-Control-Allow-Headers`.
    pub headers: String,
    /// `Access-Control-Expose-Headers`.
    pub exposed: Option<String>,
    /// `Access-Control-Allow-Credentials`.
    pub allows_credentials: bool,
    /// `Access-Control-Max-Age`.
    pub max_age_s: u64,
}

impl Cors {
    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        if reader.flag("enable-cors", Ignored) != Some(true) {
            reader.orphans(&["cors-"], Ignored, "enable-cors: \"true\"");
            return None;
        }
        let origin = |text: &str| {
            let is_host = |host: &str| !host.is_empty() && !host.contains(['/', '*', ' ']) && is_line(host);
            let host = text.split_once("://").map(|(_, host)| host.strip_prefix("*.").unwrap_or(host));
            (matches!(text, "*" | "null") || host.is_some_and(is_host)).then(|| text.to_ascii_lowercase())
        };
        // A mistake in a restriction must not fall back to the more permissive default.
        let origins = match reader.key("cors-allow-origin") {
            None => Some(vec!["*".to_owned()]),
            Some(_) => {
                let expected = "* or a list such as https://a.example, https://*.b.example; no origin is allowed";
                reader.take("cors-allow-origin", Ignored, expected, |text| list(text, origin))
            }
        };
        Some(Self {
            origins: origins.unwrap_or_default(),
            methods: reader.text("cors-allow-methods", Ignored).unwrap_or_else(|| CORS_METHODS.to_owned()),
            headers: reader.text("cors-allow-headers", Ignored).unwrap_or_else(|| CORS_HEADERS.to_owned()),
            exposed: reader.text("cors-expose-headers", Ignored),
            allows_credentials: reader.key("cors-allow-credentials").is_none()
                || reader.flag("cors-allow-credentials", Ignored) == Some(true),
            max_age_s: reader.number("cors-max-age", Ignored).unwrap_or(CORS_MAX_AGE_S),
        })
    }
}

/// The cookie that keeps a client on one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Affinity {
    /// Its name.
    pub name: String,
    /// Its `Path`; by default that of the rule.
    pub path: Option<String>,
    /// Its `Domain`.
    pub domain: Option<String>,
    /// Its `SameSite`.
    pub same_site: Option<String>,
    /// Its lifetime in seconds.
    pub max_age_s: Option<u32>,
    /// Whether it is `Secure` even without TLS.
    pub is_secure: bool,
}

impl Affinity {
    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let mut one_of = |name: &str, expected: &'static str, values: &[&str]| {
            reader.take(name, Ignored, expected, |text| values.contains(&text).then(|| text.to_owned()))
        };
        if one_of("affinity", "cookie", &["cookie"]).is_none() {
            reader.orphans(&["affinity-", "session-cookie-"], Ignored, "affinity: cookie");
            return None;
        }
        // A session stays on its pod until that fails. Both modes allow this, and the other two say so.
        one_of("affinity-mode", "balanced or persistent", &["balanced", "persistent"]);
        one_of("affinity-canary-behavior", "sticky", &["sticky"]);
        one_of("session-cookie-change-on-failure", "true", &["true"]);
        let same_site = one_of("session-cookie-samesite", "None, Lax or Strict", &["None", "Lax", "Strict"]);
        let attribute = |text: &str| (is_line(text) && !text.contains(';')).then(|| text.to_owned());
        let expires = reader.number("session-cookie-expires", Ignored);
        Some(Self {
            name: reader.token("session-cookie-name", Ignored).unwrap_or_else(|| COOKIE_NAME.to_owned()),
            path: reader.take("session-cookie-path", Ignored, "a path", attribute),
            domain: reader.take("session-cookie-domain", Ignored, "a domain", attribute),
            same_site,
            max_age_s: reader.number("session-cookie-max-age", Ignored).or(expires),
            is_secure: reader.flag("session-cookie-secure", Ignored) == Some(true),
        })
    }
}

/// Limits per client address. Zero means none.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// Requests per second.
    pub per_second: u32,
    /// Requests per minute.
    pub per_minute: u32,
    /// A client may be ahead of a rate by this many times its number of requests.
    pub burst_multiplier: u32,
    /// Concurrent requests.
    pub concurrent: u32,
    /// Addresses without limits.
    pub exempt: Vec<IpNet>,
}

impl Limits {
    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let [per_second, per_minute, concurrent] =
            ["limit-rps", "limit-rpm", "limit-connections"].map(|name| reader.number(name, Ignored).unwrap_or(0_u32));
        if [per_second, per_minute, concurrent] == [0; 3] {
            let others = ["limit-burst-multiplier", "limit-allowlist", "limit-whitelist"];
            reader.orphans(&others, Ignored, "limit-rps, limit-rpm or limit-connections");
            return None;
        }
        let burst_multiplier = reader.number("limit-burst-multiplier", Ignored).unwrap_or(BURST_MULTIPLIER);
        let exempt = ["limit-allowlist", "limit-whitelist"].map(|name| reader.take(name, Ignored, RANGES, ranges));
        let exempt = exempt.into_iter().flatten().flatten().collect();
        Some(Self { per_second, per_minute, burst_multiplier, concurrent, exempt })
    }
}

pub fn body_limit(reader: &mut Reader<'_>) -> Option<u64> {
    let bytes = reader.take("proxy-body-size", Ignored, "a size such as 512k, 8m or 1g", |text| {
        let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let shift = match &text[digits.len()..] {
            "" => 0,
            "k" | "K" => 10,
            "m" | "M" => 20,
            "g" | "G" => 30,
            _ => return None,
        };
        digits.parse::<u64>().ok()?.checked_mul(1 << shift)
    });
    bytes.filter(|bytes| *bytes > 0)
}
