//! Repeats the requests that fail for a temporary reason.

use anyhow::anyhow;
use kubus_os::retry::Backoff;
use std::time::{Duration, Instant};

/// How long a request of a transfer is retried. Giving up would discard hours of work.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// The same for other requests, whose failure should be reported soon.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(15);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(15));

/// A failed attempt.
pub struct Failure {
    pub error: anyhow::Error,
    /// The shortest pause before the next attempt; `None` if that would fail too.
    pub retry_after: Option<Duration>,
}

impl Failure {
    pub fn permanent(error: impl Into<anyhow::Error>) -> Self {
        Self { error: error.into(), retry_after: None }
    }

    pub fn temporary(error: impl Into<anyhow::Error>) -> Self {
        Self { error: error.into(), retry_after: Some(Duration::ZERO) }
    }

    pub fn of_connection(server: &str, error: ureq::Error) -> Self {
        let tls_error = match &error {
            ureq::Error::Rustls(error) => Some(error),
            ureq::Error::Io(error) => error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()),
            _ => None,
        };
        if let Some(rustls::Error::InvalidCertificate(_)) = tls_error {
            let advice = "for a private CA, pass --backup-ca-file, or --bucket-ca-file with --bucket";
            return Self::permanent(anyhow!("cannot verify {server}: {error}; {advice}"));
        }
        Self::temporary(anyhow::Error::new(error).context(format!("cannot reach {server}")))
    }
}

/// Calls `attempt` with exponential backoff, until it succeeds, fails for good or `timeout` has passed. backon's
/// blocking loop cannot wait for a server's `Retry-After`.
pub fn retry<T>(timeout: Duration, mut attempt: impl FnMut() -> Result<T, Failure>) -> anyhow::Result<T> {
    let mut first_failure = None;
    let mut backoff = BACKOFF.first;
    loop {
        let Failure { error, retry_after } = match attempt() {
            Ok(value) => return Ok(value),
            Err(failure) => failure,
        };
        let left = timeout.saturating_sub(first_failure.get_or_insert_with(Instant::now).elapsed());
        let Some(retry_after) = retry_after.filter(|pause| *pause < left) else { return Err(error) };
        if backoff == BACKOFF.delay(2) {
            eprintln!("Retrying for up to {} s: {error:#}", left.as_secs());
        }
        std::thread::sleep(backoff.max(retry_after).min(left));
        backoff = BACKOFF.after(backoff);
    }
}
