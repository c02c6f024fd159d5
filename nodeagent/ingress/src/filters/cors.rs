//! Cross-origin resource sharing. Pure.
//! <https://fetch.spec.whatwg.org/#http-cors-protocol>

use super::{Exchange, Reply};
use http::{HeaderValue, Method, StatusCode, header};
use kubus_proto::ingress_annotations::Cors;

/// Adds the response headers for an allowed origin, and responds to a preflight request.
pub fn apply(cors: &Cors, exchange: &mut Exchange<'_>) -> Result<(), Reply> {
    let origin = exchange.head.headers.get(header::ORIGIN).and_then(|origin| origin.to_str().ok());
    let mut headers = Vec::new();
    // Echoing every origin instead would let any site send credentials.
    let allowed = if cors.origins.iter().any(|allowed| allowed == "*") {
        Some("*")
    } else {
        headers.push((header::VARY, "Origin"));
        origin.filter(|origin| cors.origins.iter().any(|allowed| matches(allowed, &origin.to_ascii_lowercase())))
    };
    let max_age = cors.max_age_s.to_string();
    if let Some(allowed) = allowed {
        headers.extend([
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, allowed),
            (header::ACCESS_CONTROL_ALLOW_METHODS, cors.methods.as_str()),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, cors.headers.as_str()),
            (header::ACCESS_CONTROL_MAX_AGE, max_age.as_str()),
        ]);
        headers.extend(cors.exposed.as_deref().map(|names| (header::ACCESS_CONTROL_EXPOSE_HEADERS, names)));
        headers.extend(cors.allows_credentials.then_some((header::ACCESS_CONTROL_ALLOW_CREDENTIALS, "true")));
    }
    let valid = headers.into_iter().filter_map(|(name, value)| Some((name, HeaderValue::from_str(value).ok()?)));
    exchange.response_headers.extend(valid);
    if exchange.head.method == Method::OPTIONS { Err(Reply::new(StatusCode::NO_CONTENT, "")) } else { Ok(()) }
}

fn matches(allowed: &str, origin: &str) -> bool {
    let Some((before, after)) = allowed.split_once('*') else { return allowed == origin };
    let label = origin.strip_prefix(before).and_then(|rest| rest.strip_suffix(after)).unwrap_or_default();
    !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_one_label() {
        assert!(matches("https://*.a.example", "https://b.a.example"));
        for origin in ["https://a.example", "https://c.b.a.example", "http://b.a.example", "https://b.a.example.org"] {
            assert!(!matches("https://*.a.example", origin), "{origin}");
        }
    }
}
