//! Keeps webhook I/O out of admission and conversion. Code that needs a response which is not cached stops with
//! [`Stop::Ask`]; the pipeline makes the calls, caches the responses and runs the code again.

use crate::webhook::{WebhookRequest, WebhookResult};
use kubus_proto::ApiError;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

/// How often one request may stop for webhook calls: once for each mutating webhook, plus a margin for concurrent
/// changes of the object.
pub const ROUNDS_LIMIT: usize = 256;
/// Maximum number of cached responses for one request. The oldest is evicted first.
const RESPONSES_LIMIT: usize = 512;

/// Why a step stopped without a result.
#[derive(Debug)]
pub enum Stop {
    /// The request fails with this error.
    Refused(ApiError),
    /// Webhooks must be called first.
    Ask(PendingCalls),
}

/// Webhook calls to make concurrently.
#[derive(Debug)]
pub struct PendingCalls {
    /// The requests to send.
    pub questions: Vec<WebhookRequest>,
    /// The cache for their responses.
    pub memo: ResponseCache,
}

/// The webhook responses of one API request. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ResponseCache(Arc<Mutex<VecDeque<(WebhookRequest, WebhookResult)>>>);

impl From<ApiError> for Stop {
    fn from(error: ApiError) -> Self {
        Stop::Refused(error)
    }
}

impl ResponseCache {
    /// The cached responses to `questions` in order, or a stop with the calls that are missing.
    pub fn responses(&self, questions: Vec<WebhookRequest>) -> Result<Vec<WebhookResult>, Stop> {
        let cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let find =
            |request: &WebhookRequest| cache.iter().find(|(sent, _)| sent == request).map(|(_, response)| response);
        let found: Vec<Option<WebhookResult>> = questions.iter().map(|request| find(request).cloned()).collect();
        if found.iter().all(Option::is_some) {
            return Ok(found.into_iter().flatten().collect());
        }
        let missing = questions.into_iter().zip(found).filter(|(_, response)| response.is_none());
        Err(Stop::Ask(PendingCalls { questions: missing.map(|(request, _)| request).collect(), memo: self.clone() }))
    }

    /// Caches a response.
    pub fn insert(&self, request: WebhookRequest, response: WebhookResult) {
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.len() >= RESPONSES_LIMIT {
            cache.pop_front();
        }
        cache.push_back((request, response));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::webhook::{Address, Endpoint};
    use serde_json::json;
    use std::time::Duration;

    fn request(body: &str) -> WebhookRequest {
        let endpoint = Endpoint { place: Address::Url("https://h".into()), ca_bundle: Vec::new() };
        WebhookRequest { endpoint, body: json!(body), timeout: Duration::from_secs(1) }
    }

    #[test]
    fn only_what_is_not_known_is_asked() {
        let memo = ResponseCache::default();
        memo.insert(request("a"), Ok(json!(1)));
        let Err(Stop::Ask(inquiry)) = memo.responses(vec![request("a"), request("b")]) else { panic!("asks") };
        assert_eq!(inquiry.questions, [request("b")]);
        inquiry.memo.insert(request("b"), Ok(json!(2)));
        let responses = memo.responses(vec![request("b"), request("a")]).expect("both are known");
        assert_eq!(responses, [Ok(json!(2)), Ok(json!(1))]);
    }
}
