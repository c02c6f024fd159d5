//! Reads the `Strict-Transport-Security` of a `headers` middleware. Pure.

use serde_json::{Map, Value};

const HEADER: &str = "strict-transport-security";
const CUSTOM: &str = "customResponseHeaders";
/// With `forceSTSHeader`, Traefik sends it over HTTP too, where browsers ignore it.
const FIELDS: [&str; 5] = ["stsSeconds", "stsIncludeSubdomains", "stsPreload", "forceSTSHeader", "isDevelopment"];

fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flat_map(Map::iter)
}

/// An empty custom header removes the pod's, which Kubus cannot do.
fn is_hsts(name: &str, value: &Value) -> bool {
    name.eq_ignore_ascii_case(HEADER) && value.as_str().is_some_and(|text| text.contains("max-age="))
}

/// The header that it sets.
pub fn hsts(headers: &Value) -> Option<String> {
    if let Some((_, value)) = fields(&headers[CUSTOM]).find(|(name, value)| is_hsts(name, value)) {
        return value.as_str().map(str::to_owned);
    }
    let seconds = headers["stsSeconds"].as_u64()?;
    if seconds == 0 || headers["isDevelopment"] == true {
        return None;
    }
    let mut value = format!("max-age={seconds}");
    for (field, directive) in [("stsIncludeSubdomains", "; includeSubDomains"), ("stsPreload", "; preload")] {
        if headers[field] == true {
            value.push_str(directive);
        }
    }
    Some(value)
}

/// Whether the spec of a middleware does nothing besides [`hsts`].
pub fn is_only_hsts(spec: &Value) -> bool {
    let is_covered = |(field, value): (&String, &Value)| match field.as_str() {
        CUSTOM => fields(value).all(|(name, value)| is_hsts(name, value)),
        field => FIELDS.contains(&field) || value.is_null() || *value == false,
    };
    fields(spec).all(|(kind, _)| kind == "headers") && fields(&spec["headers"]).all(is_covered)
}
