//! Posts to a receiver, with its headers and through its proxy.

use jiff::Timestamp;
use kubus_http::client::{ClientBuilder, Redirects, Timeout, excerpt};
use kubus_http::retry_after;
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use std::path::PathBuf;
use std::time::Duration;
use ureq::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A bulk response has an entry for each line.
const RESPONSE_LIMIT_BYTES: u64 = 8 << 20;
/// The longest `Retry-After` that is honoured.
const RETRY_AFTER_LIMIT: Duration = Duration::from_secs(300);

/// A file of headers cannot be used. It never quotes the file, which holds credentials.
#[derive(Debug, thiserror::Error)]
#[error("cannot use the headers in {}: {problem}", path.display())]
pub struct HeadersError {
    path: PathBuf,
    problem: String,
}

/// Items that the receiver will never take.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Rejected {
    pub count: usize,
    pub reason: String,
}

/// Why a request has not delivered its items.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Headers(#[from] HeadersError),
    #[error(transparent)]
    Http(#[from] ureq::Error),
    #[error("cannot use the node's store: {0}")]
    Store(#[from] std::io::Error),
    #[error("{status}: {message}")]
    Status { status: StatusCode, message: String, retry_after: Duration },
    #[error("{0}")]
    Response(String),
}

fn retry_delay(headers: &HeaderMap, now: Timestamp) -> Duration {
    retry_after(headers, now).unwrap_or_default().min(RETRY_AFTER_LIMIT)
}

/// A receiver.
pub struct Destination {
    pub(crate) url: Uri,
    headers: Option<PathBuf>,
    agent: ureq::Agent,
}

impl Destination {
    pub(crate) fn new(url: &Uri, headers: Option<PathBuf>) -> Result<Self, HeadersError> {
        let agent = ClientBuilder::external().blocking(Timeout::Request(REQUEST_TIMEOUT), Redirects::Never);
        let destination = Self { url: url.clone(), headers, agent };
        destination.headers().map(|_| destination)
    }

    /// Reads the file for each request, so that a token can be replaced.
    fn headers(&self) -> Result<Vec<(HeaderName, HeaderValue)>, HeadersError> {
        let Some(path) = &self.headers else { return Ok(Vec::new()) };
        let error = |problem: String| HeadersError { path: path.clone(), problem };
        let text = kubus_manifest::read_text(path, SMALL_FILE_LIMIT_BYTES).map_err(|cause| error(cause.to_string()))?;
        let lines = (1..).zip(text.lines().map(str::trim));
        let header = |line: &str| {
            let (name, value) = line.split_once(':')?;
            Some((name.trim().parse().ok()?, value.trim().parse().ok()?))
        };
        lines
            .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
            .map(|(number, line)| header(line).ok_or_else(|| error(format!("line {number} is not `Name: value`"))))
            .collect()
    }

    /// Returns the body of a successful response.
    pub(crate) fn post(&self, headers: &[(&str, &str)], body: &[u8]) -> Result<Vec<u8>, Failure> {
        let request =
            headers.iter().fold(self.agent.post(&self.url), |request, (name, value)| request.header(*name, *value));
        let request = self.headers()?.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let mut response = request.send(body)?;
        let body = response.body_mut().with_config().limit(RESPONSE_LIMIT_BYTES).read_to_vec();
        if response.status().is_success() {
            return Ok(body?);
        }
        Err(Failure::Status {
            status: response.status(),
            message: excerpt(&String::from_utf8_lossy(&body.unwrap_or_default())),
            retry_after: retry_delay(response.headers(), Timestamp::now()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_takes_seconds_and_dates_within_a_limit() {
        let values = ["7", "Thu, 01 Jan 1970 00:01:00 GMT", "Wed, 31 Dec 1969 00:00:00 GMT", "99999", "soon"];
        let seconds = values.map(|value| {
            let headers = HeaderMap::from_iter([(ureq::http::header::RETRY_AFTER, HeaderValue::from_static(value))]);
            retry_delay(&headers, Timestamp::UNIX_EPOCH).as_secs()
        });
        assert_eq!(seconds, [7, 60, 0, 300, 0]);
    }
}
