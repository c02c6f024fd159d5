//! Posts to a receiver, and tells whether a failed request is worth repeating.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use ureq::http::{HeaderName, HeaderValue, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A bulk response has an entry for each line.
const RESPONSE_LIMIT_BYTES: u64 = 8 << 20;
/// How much of a response goes into the agent's log.
const EXCERPT_CHARACTERS: usize = 300;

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

/// Why the same items are sent again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Retry {
    #[error(transparent)]
    Headers(#[from] HeadersError),
    #[error(transparent)]
    Http(#[from] ureq::Error),
    #[error("cannot use the node's store: {0}")]
    Store(#[from] std::io::Error),
    #[error("{0}")]
    Response(String),
}

pub(crate) fn excerpt(text: &str) -> String {
    text.trim().chars().take(EXCERPT_CHARACTERS).collect()
}

/// A receiver.
pub struct Destination {
    pub(crate) url: Uri,
    headers: Option<PathBuf>,
    agent: ureq::Agent,
}

impl Destination {
    pub(crate) fn new(url: &Uri, headers: Option<PathBuf>) -> Result<Self, HeadersError> {
        let trusted = rustls_native_certs::load_native_certs().certs;
        let trusted: Vec<Certificate> = trusted.iter().map(|one| Certificate::from_der(one).to_owned()).collect();
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .root_certs(RootCerts::new_with_certs(&trusted));
        // A redirect would turn the POST into a GET, whose success would count as delivery.
        let config = ureq::Agent::config_builder().tls_config(tls.build()).http_status_as_error(false).max_redirects(0);
        let own =
            Self { url: url.clone(), headers, agent: config.timeout_global(Some(REQUEST_TIMEOUT)).build().into() };
        own.headers().map(|_| own)
    }

    /// Reads the file for each request, so that a token can be replaced.
    fn headers(&self) -> Result<Vec<(HeaderName, HeaderValue)>, HeadersError> {
        let Some(path) = &self.headers else { return Ok(Vec::new()) };
        let error = |problem: String| HeadersError { path: path.clone(), problem };
        let text = std::fs::read_to_string(path).map_err(|cause| error(cause.to_string()))?;
        let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
        let header = |line: &str| {
            let (name, value) = line.split_once(':')?;
            Some((name.trim().parse().ok()?, value.trim().parse().ok()?))
        };
        lines
            .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
            .map(|(number, line)| header(line).ok_or_else(|| error(format!("line {number} is not `Name: value`"))))
            .collect()
    }

    /// Posts `count` items. `read` finds those that a successful response rejects.
    pub(crate) fn post(
        &self,
        headers: &[(&str, &str)],
        (body, count): (&[u8], usize),
        read: impl FnOnce(&[u8]) -> Result<Rejected, Retry>,
    ) -> Result<Rejected, Retry> {
        let request =
            headers.iter().fold(self.agent.post(&self.url), |request, (name, value)| request.header(*name, *value));
        let request = self.headers()?.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let mut response = request.send(body)?;
        let body = response.body_mut().with_config().limit(RESPONSE_LIMIT_BYTES).read_to_vec()?;
        let reason = || format!("{}: {}", response.status(), excerpt(&String::from_utf8_lossy(&body)));
        match response.status().as_u16() {
            200..300 => read(&body),
            400 | 409 | 413 | 422 => Ok(Rejected { count, reason: reason() }),
            // Wrong credentials or a wrong path must not cost any data.
            _ => Err(Retry::Response(reason())),
        }
    }
}
