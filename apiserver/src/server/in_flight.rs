//! Deduplicates concurrent attempts of one write. A client that retries during a slow webhook call must not start the
//! write again.

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use kubus_proto::ApiResponse;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use uuid::Uuid;

type SharedResponse = Shared<BoxFuture<'static, ApiResponse>>;

/// The writes in flight by sender and request id. Bounded by the dispatcher's limit.
#[derive(Clone, Default)]
pub struct InFlightWrites(Arc<Mutex<HashMap<(String, Uuid), SharedResponse>>>);

impl InFlightWrites {
    /// Starts a write, or joins an attempt that is already running.
    pub async fn run(
        &self,
        identity: &str,
        id: Uuid,
        begin: impl Future<Output = ApiResponse> + Send + 'static,
    ) -> ApiResponse {
        let key = (identity.to_owned(), id);
        let response = {
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            all.entry(key.clone()).or_insert_with(|| begin.boxed().shared()).clone()
        };
        // The entry is removed even if this attempt is cancelled.
        let _guard = RemoveOnDrop { all: self, key };
        response.await
    }
}

struct RemoveOnDrop<'a> {
    all: &'a InFlightWrites,
    key: (String, Uuid),
}

impl Drop for RemoveOnDrop<'_> {
    fn drop(&mut self) {
        self.all.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn a_repeated_attempt_waits_for_the_first() {
        let (writes, begun) = (InFlightWrites::default(), Arc::new(AtomicUsize::new(0)));
        let (finish, finished) = tokio::sync::watch::channel(false);
        let attempt = || {
            let (writes, begun, mut finished) = (writes.clone(), begun.clone(), finished.clone());
            tokio::spawn(async move {
                let work = async move {
                    begun.fetch_add(1, Ordering::Relaxed);
                    let _ = finished.wait_for(|done| *done).await;
                    ApiResponse {
                        code: 201,
                        warnings: Vec::new(),
                        content_type: String::new(),
                        body: Vec::new().into(),
                    }
                };
                writes.run("admin", Uuid::nil(), work).await.code
            })
        };
        let attempts: Vec<_> = (0..3).map(|_| attempt()).collect();
        // All three run on this thread, one after the other.
        for _ in 0..8 {
            tokio::task::yield_now().await;
        }
        assert_eq!(begun.load(Ordering::Relaxed), 1);
        finish.send(true).expect("attempts wait");
        for attempt in attempts {
            assert_eq!(attempt.await.expect("attempt"), 201);
        }
        assert!(writes.0.lock().expect("map").is_empty());
    }
}
