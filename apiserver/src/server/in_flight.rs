//! Deduplicates concurrent attempts of one request. A client that retries during a slow webhook call or a long list
//! must not start that work again.

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use kubus_proto::{ApiRequest, ApiResponse};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};
use uuid::Uuid;

type SharedResponse = Shared<BoxFuture<'static, ApiResponse>>;

/// What all attempts of one request have in common.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Key {
    identity: Arc<str>,
    id: Uuid,
    /// A hash of what a read asks for. Only writes need unique ids.
    read: Option<u64>,
}

impl Key {
    /// The key of a request from `identity`.
    pub fn of(identity: &str, request: &ApiRequest) -> Self {
        let read = (!request.method.is_write()).then(|| {
            let mut hasher = DefaultHasher::new();
            (&request.path, &request.query, &request.accept).hash(&mut hasher);
            hasher.finish()
        });
        Self { identity: identity.into(), id: request.id, read }
    }
}

/// The requests in flight. Bounded by the limits of the dispatcher and of open responses.
#[derive(Clone, Default)]
pub struct InFlight(Arc<Mutex<HashMap<Key, SharedResponse>>>);

impl InFlight {
    /// Starts a request, or joins an attempt that is already running. Only the first attempt gets a [`Claim`].
    pub fn start(
        &self,
        key: Key,
        work: impl Future<Output = ApiResponse> + Send + 'static,
    ) -> (SharedResponse, Option<Claim>) {
        match self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(key.clone()) {
            Entry::Occupied(running) => (running.get().clone(), None),
            Entry::Vacant(free) => (free.insert(work.boxed().shared()).clone(), Some(Claim { all: self.clone(), key })),
        }
    }
}

/// Until this is dropped, further attempts get the response of the first.
pub struct Claim {
    all: InFlight,
    key: Key,
}

impl Drop for Claim {
    fn drop(&mut self) {
        // Unfinished work is dropped after the lock is released.
        let _removed = self.all.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::request::Method;

    #[tokio::test]
    async fn retry_gets_the_response_of_the_first_attempt_until_its_claim_ends() {
        for method in [Method::Get, Method::Post] {
            let (requests, request) = (InFlight::default(), ApiRequest::new(method, "/a"));
            let attempt = |identity, request: &ApiRequest, code| {
                requests.start(Key::of(identity, request), async move { ApiResponse { code, ..Default::default() } })
            };
            let (first, claim) = attempt("admin", &request, 1);
            let (retry, no_claim) = attempt("admin", &request, 2);
            assert!(claim.is_some() && no_claim.is_none());
            assert_eq!((retry.await.code, first.await.code), (1, 1));
            assert_eq!(attempt("admin", &request, 3).0.await.code, 1);
            assert_eq!(attempt("other", &request, 4).0.await.code, 4);
            let other_path = ApiRequest { path: "/b".to_owned(), ..request.clone() };
            assert_eq!(attempt("admin", &other_path, 5).0.await.code, if method.is_write() { 1 } else { 5 });
            drop(claim);
            assert!(requests.0.lock().expect("map").is_empty());
        }
    }
}
