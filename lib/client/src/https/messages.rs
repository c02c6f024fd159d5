//! Converts requests and responses between HTTP with JSON, and the API's messages with MessagePack.

use super::malformed;
use crate::{BusError, transcode};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use kubus_http::Body;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason, codec};
use serde_json::Value;

/// How much of an error response that is not a `Status` is shown.
const ERROR_TEXT_CHARS: usize = 2_048;

/// Adds the headers of `defaults` whose names `headers` lacks.
pub fn add_missing(headers: &mut HeaderMap, defaults: &HeaderMap) {
    for name in defaults.keys().filter(|name| !headers.contains_key(*name)).cloned().collect::<Vec<_>>() {
        for value in defaults.get_all(&name) {
            headers.append(name.clone(), value.clone());
        }
    }
}

/// The request with a JSON body. Its URI is a path.
pub fn to_http(request: &ApiRequest) -> Result<Request<Body>, BusError> {
    // Without this, the request would run with the client's own rights.
    if request.on_behalf.is_some() {
        return Err(malformed("over HTTPS, the client's headers name the user to impersonate".to_owned()));
    }
    let or_json = |media_type: &str| match media_type {
        "" | codec::MSGPACK => codec::JSON.to_owned(),
        other => other.to_owned(),
    };
    let separator = if request.query.is_empty() { "" } else { "?" };
    let mut http = Request::builder()
        .method(request.method.verb().to_uppercase().as_str())
        .uri(escape(&format!("{}{separator}{}", request.path, request.query)))
        .header(header::ACCEPT, or_json(&request.accept));
    if !request.user_agent.is_empty() {
        http = http.header(header::USER_AGENT, request.user_agent.as_str());
    }
    if !request.body.is_empty() {
        http = http.header(header::CONTENT_TYPE, or_json(&request.content_type));
    }
    let body = transcode::msgpack_to_json(&request.body).map_err(|error| malformed(error.to_string()))?;
    let invalid = |error| malformed(format!("invalid request for {:?}: {error}", request.path));
    http.body(kubus_http::full(body)).map_err(invalid)
}

/// Percent-encodes what a URI cannot contain. `--raw` passes on whatever the user typed.
fn escape(uri: &str) -> String {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"#<>`".contains(&byte);
    uri.bytes().map(|byte| if is_allowed(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}

pub(super) fn from_http(code: StatusCode, headers: &HeaderMap, body: Bytes) -> Result<ApiResponse, BusError> {
    let warnings = headers.get_all(header::WARNING).iter().filter_map(warning).collect();
    let undecodable =
        |error: &dyn std::fmt::Display| malformed(format!("cannot decode the API server's response: {error}"));
    if !code.is_success() {
        let body = codec::encode(&status(code, &body)).map_err(|error| undecodable(&error))?.into();
        // A redirect is not followed, because it would carry the credentials to another server.
        let code = if code.as_u16() < 400 { StatusCode::BAD_GATEWAY } else { code };
        return Ok(ApiResponse { code: code.as_u16(), warnings, content_type: String::new(), body });
    }
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("text/plain");
    let (content_type, body) = match content_type.split(';').next().map(str::trim) {
        Some(codec::JSON) if body.is_empty() => (String::new(), body),
        Some(codec::JSON) => (String::new(), transcode::json_to_msgpack(&body).map_err(|error| undecodable(&error))?),
        _ => (content_type.to_owned(), body),
    };
    Ok(ApiResponse { code: code.as_u16(), warnings, content_type, body })
}

/// The `Status` in an error response. A proxy or a node may send plain text instead.
pub(super) fn status(code: StatusCode, body: &[u8]) -> Value {
    if let Some(status) = serde_json::from_slice::<Value>(body).ok().filter(|status| status["kind"] == "Status") {
        return status;
    }
    let known = [Reason::BadRequest, Reason::Unauthorized, Reason::Forbidden, Reason::NotFound];
    let known = known.into_iter().chain([Reason::TooManyRequests, Reason::ServiceUnavailable, Reason::Timeout]);
    let reason = known.into_iter().find(|reason| reason.code() == code.as_u16()).unwrap_or(Reason::Unknown);
    let text: String = String::from_utf8_lossy(body).trim().chars().take(ERROR_TEXT_CHARS).collect();
    let has_text = !text.is_empty() && !code.is_redirection();
    ApiError::new(reason, if has_text { text } else { format!("the server responded with {code}") }).to_status()
}

/// The text of a `Warning: 299 - "text"` header.
fn warning(value: &HeaderValue) -> Option<String> {
    let value = String::from_utf8_lossy(value.as_bytes());
    let mut letters = value.strip_prefix("299 ")?.split_once('"')?.1.chars();
    let mut text = String::new();
    loop {
        match letters.next()? {
            '"' => return Some(text),
            '\\' => text.push(letters.next()?),
            letter => text.push(letter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(header::HeaderName, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn json_becomes_messagepack_and_warnings_are_unquoted() {
        let sent = headers(&[
            (header::CONTENT_TYPE, "application/json; charset=utf-8"),
            (header::WARNING, r#"299 - "unknown field \"a\\b\"" "date""#),
            (header::WARNING, r#"110 - "stale""#),
        ]);
        let response = from_http(StatusCode::OK, &sent, Bytes::from_static(br#"{"a":[1]}"#)).expect("JSON");
        assert_eq!(codec::decode::<Value>(&response.body).expect("MessagePack"), serde_json::json!({"a": [1]}));
        assert_eq!(response.content_type, "");
        assert_eq!(response.warnings, [r#"unknown field "a\b""#]);
    }

    #[test]
    fn responses_of_proxies_become_errors() {
        for (code, body, expected) in [
            (502, "bad gateway\n", (Reason::Unknown, "bad gateway")),
            (403, "", (Reason::Forbidden, "the server responded with 403 Forbidden")),
            (302, "<html>", (Reason::Unknown, "the server responded with 302 Found")),
        ] {
            let code = StatusCode::from_u16(code).expect("a status code");
            let response = from_http(code, &HeaderMap::new(), body.into()).expect("a response");
            let error = ApiError::from_status(&codec::decode(&response.body).expect("a Status"));
            assert!(response.code >= 400);
            assert_eq!((error.reason, error.message.as_str()), expected);
        }
    }

    #[test]
    fn raw_paths_are_escaped() {
        assert_eq!(escape("/api?labelSelector=a in (b)&x=%20#ü"), "/api?labelSelector=a%20in%20(b)&x=%20%23%C3%BC");
    }
}
