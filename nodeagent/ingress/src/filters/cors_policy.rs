//! The CORS filter of an HTTPRoute. Unlike the annotations, it expands wildcards and responds only to preflights. Pure.
//! <https://gateway-api.sigs.k8s.io/geps/gep-1767/>

use super::{Exchange, Reply};
use http::{HeaderValue, Method, StatusCode, header};
pub use kubus_gateway_api::types::CorsPolicy;

/// How long a browser may cache a preflight's result unless the filter says, in seconds.
const MAX_AGE_S: u32 = 5;

/// Adds the response headers for an allowed origin, and responds to a preflight request.
pub fn apply(policy: &CorsPolicy, exchange: &mut Exchange<'_>) -> Result<(), Reply> {
    let value = |name| exchange.head.headers.get(name).and_then(|value| value.to_str().ok());
    let (origin, method) = (value(header::ORIGIN), value(header::ACCESS_CONTROL_REQUEST_METHOD));
    let is_preflight = exchange.head.method == Method::OPTIONS && origin.is_some() && method.is_some();
    let mut headers = vec![(header::VARY, "Origin".to_owned())];
    if let Some(origin) = origin.filter(|origin| policy.allow_origins.iter().any(|own| matches(own, origin))) {
        // Browsers take `*` literally if a request has credentials.
        let expanded = |all: &[String], requested: Option<&str>| match all.iter().any(|own| own == "*") {
            true => requested.unwrap_or_default().to_owned(),
            false => all.join(", "),
        };
        let exposed = expanded(&policy.expose_headers, (!policy.allow_credentials).then_some("*"));
        headers.extend([
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.to_owned()),
            (header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed),
        ]);
        headers.extend(policy.allow_credentials.then(|| (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, "true".into())));
        if is_preflight {
            let requested = value(header::ACCESS_CONTROL_REQUEST_HEADERS);
            headers.extend([
                (header::ACCESS_CONTROL_ALLOW_METHODS, expanded(&policy.allow_methods, method)),
                (header::ACCESS_CONTROL_ALLOW_HEADERS, expanded(&policy.allow_headers, requested)),
                (header::ACCESS_CONTROL_MAX_AGE, policy.max_age.unwrap_or(MAX_AGE_S).to_string()),
            ]);
        }
    }
    let headers = headers.into_iter().filter(|(_, value)| !value.is_empty());
    let valid = headers.filter_map(|(name, value)| Some((name, HeaderValue::try_from(value).ok()?)));
    exchange.response_headers.extend(valid);
    if is_preflight { Err(Reply::new(StatusCode::NO_CONTENT, "")) } else { Ok(()) }
}

/// A wildcard stands for one or more labels.
fn matches(allowed: &str, origin: &str) -> bool {
    let normal = |text: &str| {
        let default_port = if text.starts_with("https:") { ":443" } else { ":80" };
        text.strip_suffix(default_port).unwrap_or(text).to_ascii_lowercase()
    };
    let (pattern, origin) = (normal(allowed), normal(origin));
    let Some((before, after)) = pattern.split_once('*') else { return pattern == origin };
    let labels = origin.strip_prefix(before).and_then(|rest| rest.strip_suffix(after)).unwrap_or_default();
    let is_name =
        !labels.is_empty() && labels.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
    is_name || allowed == "*"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_match_by_scheme_host_and_port() {
        for origin in ["https://b.a.test", "https://c.B.a.test:443"] {
            assert!(matches("https://*.a.test", origin) && matches("*", origin), "{origin}");
        }
        for origin in ["https://a.test", "http://b.a.test", "https://b.a.test:8443", "https://x.org/.a.test", "null"] {
            assert!(!matches("https://*.a.test", origin), "{origin}");
        }
    }
}
