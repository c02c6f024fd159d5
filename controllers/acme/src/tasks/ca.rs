//! The CA's directory, its errors, and renewal information.

use super::Attempt;
use super::transport::TransportError;
use crate::plan::{Outcome, Window};
use instant_acme::{Error, Problem};
use kubus_api::acme::{Reason, Report};
use serde::Deserialize;
use std::fmt::Display;

/// The fields that instant-acme does not expose.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Directory {
    renewal_info: Option<String>,
    pub meta: Meta,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Meta {
    pub caa_identities: Vec<String>,
    pub external_account_required: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RenewalInfo {
    suggested_window: Window,
}

pub fn request_failed(error: impl Display) -> Report {
    Report::new(Reason::OrderFailed, format!("a request to the CA failed: {error}"))
}

pub fn explain(error: Error) -> Report {
    if let Error::Other(cause) = &error
        && let Some(TransportError::NotAcme { status: http::StatusCode::TOO_MANY_REQUESTS, .. }) = cause.downcast_ref()
    {
        return Report::new(Reason::RateLimited, format!("the CA's rate limit is reached: {cause}"));
    }
    let Error::Api(problem) = error else { return request_failed(error) };
    let (reason, summary) = classify(problem_kind(&problem));
    Report::new(reason, format!("{summary}{}", problem.to_string().trim_start_matches("API error")))
}

/// The last part of its type's URN.
pub fn problem_kind(problem: &Problem) -> &str {
    problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()).unwrap_or_default()
}

pub fn classify(kind: &str) -> (Reason, &'static str) {
    match kind {
        "rateLimited" => (Reason::RateLimited, "the CA's rate limit is reached"),
        "caa" => (Reason::CaaForbids, "a CAA record forbids this CA"),
        "dns" => (Reason::DnsLookupFailed, "the CA's DNS lookup failed"),
        "connection" => (Reason::HttpPortClosed, "the CA cannot reach port 80"),
        _ => (Reason::OrderFailed, "the CA refused"),
    }
}

/// Let's Encrypt sends subproblems only for several names. A single name is just in the text.
fn is_blamed(error: &str, name: &str) -> bool {
    let mut words = error.split(|letter: char| !letter.is_ascii_alphanumeric() && !"*.-_/".contains(letter));
    // That limit names the registered domain, which may also be one of the names.
    !error.contains("too many certificates") && words.any(|word| word.trim_end_matches('.') == name)
}

impl Attempt<'_> {
    pub async fn directory(&self) -> Result<Directory, TransportError> {
        Ok(self.transport.get(self.settings.directory()).await?.0)
    }

    pub fn blame_mentioned(&mut self, error: &str, report: &Report) {
        let names = self.task.names.keys().filter(|name| is_blamed(error, name));
        self.problems.extend(names.map(|name| (name.clone(), report.clone())));
    }

    /// Explains the refusal of an order, and notes the names that caused it.
    pub fn refusal(&mut self, error: Error) -> Report {
        let text = if let Error::Api(problem) = &error { problem.to_string() } else { String::new() };
        let report = explain(error);
        self.blame_mentioned(&text, &report);
        report
    }

    /// Never fails, because a certificate must be renewed without this information too. instant-acme's own request would
    /// need an account, and a response with `Retry-After`.
    pub async fn poll_renewal(&self) -> Outcome {
        let id = self.task.current.as_ref().and_then(|current| current.id.as_ref());
        let poll = async {
            let Some((url, id)) = self.directory().await?.renewal_info.zip(id) else { return Ok(None) };
            self.transport.get::<RenewalInfo>(&format!("{}/{id}", url.trim_end_matches('/'))).await.map(Some)
        };
        match poll.await.inspect_err(|error| tracing::warn!(%error, "cannot get the CA's renewal information")) {
            Ok(Some((info, retry_at))) => Outcome::Polled { window: Some(info.suggested_window), retry_at },
            Ok(None) | Err(_) => Outcome::Polled { window: None, retry_at: self.transport.retry_at() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_blames_only_the_name_that_it_is_about() {
        for (error, expected) in [
            (r#"Cannot issue for "www.a.test": see https://a.test/policy"#, "www.a.test"),
            (r#"Cannot issue for "*.a.test""#, "*.a.test"),
            ("policy forbids a.test.", "a.test"),
            (r#"too many certificates (50) already issued for "a.test""#, ""),
        ] {
            let blamed = ["a.test", "*.a.test", "www.a.test"].into_iter().filter(|name| is_blamed(error, name));
            assert_eq!(String::from_iter(blamed), expected);
        }
    }
}
