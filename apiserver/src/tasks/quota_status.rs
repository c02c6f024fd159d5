//! Recounts the status of ResourceQuotas on the leader when objects change or are deleted.
//!
//! The status is for users and clients; admission counts usage itself.
//! <https://kubernetes.io/docs/concepts/policy/resource-quotas/>

use crate::admission::plugins::resource_quota::recount;
use crate::objects;
use crate::pipeline::Api;
use kubus_proto::kinds::resource_quota;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use serde_json::Value;
use std::time::Duration;
use tokio::sync::watch;

/// The identity of this task's requests.
const IDENTITY: &str = "admin";
/// Interval between recounts. A recount is skipped if the state has not changed.
const COUNT_INTERVAL_MS: u64 = 1_000;
/// Interval between recounts of an unchanged state, in which the grace period of a deleted pod can end.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// Runs while this API server leads. Returns when the store shuts down.
pub async fn run(api: Api, mut leadership: watch::Receiver<bool>) {
    let mut counted_at = 0;
    while leadership.wait_for(|leads| *leads).await.is_ok() {
        counted_at = count(&api, counted_at).await;
        let changed = api.changed_since(counted_at, Duration::from_millis(COUNT_INTERVAL_MS));
        if tokio::time::timeout(IDLE_INTERVAL, changed).await.is_err() {
            counted_at = 0;
        }
    }
}

/// Recounts once, unless the state is still at revision `counted_at`. Returns the revision that was counted.
pub async fn count(api: &Api, counted_at: u64) -> u64 {
    if api.revision() == counted_at {
        return counted_at;
    }
    let (revision, stale) = api.stale_quotas();
    for quota in stale {
        let text = |key: &str| quota["metadata"][key].as_str().unwrap_or_default();
        let path = ResourcePath::of(&resource_quota::ROW, text("namespace"), text("name"), "status");
        let mut request = ApiRequest::new(Method::Put, path);
        request.user_agent = "kube-controller-manager".to_owned();
        request.body = codec::encode::<Value>(&quota).unwrap_or_default().into();
        let code = api.handle(IDENTITY, request).await.code;
        // 404, 409: the quota changed concurrently, which causes another recount.
        if !matches!(code, 200 | 404 | 409) {
            tracing::warn!(code, quota = text("name"), "failed to update the status of a ResourceQuota");
        }
    }
    revision
}

impl Api {
    /// The revision of this replica's state.
    pub fn revision(&self) -> u64 {
        self.current().revision()
    }

    /// The revision of this replica's state, and the quotas in it whose status is out of date, recounted.
    pub fn stale_quotas(&self) -> (u64, Vec<Value>) {
        let state = self.current();
        let quotas = objects::list(&kubus_proto::kinds::resource_quota::ROW, "", &state);
        (state.revision(), quotas.iter().filter_map(|quota| recount(quota, &state)).collect())
    }
}
