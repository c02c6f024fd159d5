//! Interprets the XML responses of S3 and of the services that imitate it. Pure.

use super::retry::Failure;
use http::{Response, StatusCode};
use kubus_http::client::excerpt;
use std::time::Duration;

const S3_NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
/// How much of a server's text is shown.
const TEXT_LIMIT_CHARS: usize = 400;
/// The codes of temporary failures that can come with a status of 200 or 400.
const TEMPORARY_CODES: [&str; 6] =
    ["BadDigest", "IncompleteBody", "InternalError", "RequestTimeout", "ServiceUnavailable", "SlowDown"];

/// An error that the server reported.
#[derive(Debug, thiserror::Error)]
#[error("{server} responded with {status}: {explanation}")]
pub struct Refusal {
    server: String,
    status: StatusCode,
    pub code: String,
    explanation: String,
    retry_after: Duration,
}

impl Refusal {
    pub fn new<T>(server: &str, response: &Response<T>, body: &str) -> Self {
        let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        let code = element(body, "Code").unwrap_or_default();
        // Google Cloud Storage explains in `Details`.
        let texts: Vec<String> = ["Code", "Message", "Details"].iter().filter_map(|name| element(body, name)).collect();
        let mut explanation = if texts.is_empty() { plain_reason(body) } else { texts.join(": ") };
        let region = element(body, "Region").or(header("x-amz-bucket-region").map(printable));
        match (code.as_str(), region) {
            ("NoSuchBucket", _) => explanation += "; create the bucket, or check its URL",
            ("RequestTimeTooSkewed", _) => explanation += "; check this host's clock",
            (_, Some(region)) if matches!(response.status().as_u16(), 301 | 307 | 400) => {
                explanation += &format!("; the bucket's region is {region}");
            }
            _ if response.status() == 403 => explanation += "; check the credentials, the region and this host's clock",
            _ => {}
        }
        let retry_after = Duration::from_secs(header("retry-after").and_then(|text| text.parse().ok()).unwrap_or(0));
        Self { server: server.to_owned(), status: response.status(), code, explanation, retry_after }
    }

    /// Whether the object, or the requested part of it, does not exist.
    pub fn is_missing(&self) -> bool {
        matches!(self.status.as_u16(), 404 | 416) && self.code != "NoSuchBucket"
    }

    fn is_temporary(&self) -> bool {
        matches!(self.status.as_u16(), 408 | 429 | 500 | 502..) || TEMPORARY_CODES.contains(&self.code.as_str())
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self { retry_after: refusal.is_temporary().then_some(refusal.retry_after), error: refusal.into() }
    }
}

/// The text of a server or a gateway that sends no S3 error, unless it repeats the signed URL.
fn plain_reason(body: &str) -> String {
    let reason = excerpt(body);
    if reason.is_empty() || reason.contains("X-Amz-") { "no reason".to_owned() } else { reason }
}

/// The text of the first element with this name, unless it is empty.
fn element(xml: &str, name: &str) -> Option<String> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    let (escaped, _) = rest.split_once(&format!("</{name}>"))?;
    let entities = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&#34;", "\""),
        ("&apos;", "'"),
        ("&#39;", "'"),
        ("&amp;", "&"),
    ];
    let text = entities.iter().fold(escaped.to_owned(), |text, (entity, character)| text.replace(entity, character));
    Some(printable(text.trim().trim_end_matches('.'))).filter(|text| !text.is_empty())
}

fn printable(text: &str) -> String {
    text.chars().map(|character| if character.is_control() { ' ' } else { character }).take(TEXT_LIMIT_CHARS).collect()
}

/// The document with S3's namespace on its root, which the parser requires. Google Cloud Storage has another one.
pub fn with_s3_namespace(xml: &str) -> String {
    let is_element = |start: &usize| xml[start + 1..].starts_with(char::is_alphabetic);
    let Some(start) = xml.match_indices('<').map(|(start, _)| start).find(is_element) else { return xml.to_owned() };
    let Some((tag, content)) = xml[start..].split_once('>') else { return xml.to_owned() };
    let name = tag.split_whitespace().next().unwrap_or_default();
    format!("{name} xmlns=\"{S3_NAMESPACE}\">{content}")
}
