//! Follows the node's NodeSnapshotSet, and creates it if it is missing.
//!
//! A watch would show a node the sets of the others, so the agent reads its own after each invalidation.

use super::RETRY_INTERVAL;
use crate::api::{ApiFailure, NodeApi};
use futures::future::OptionFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::Node;
use kubus_api::node_snapshots::{NodeSnapshotSet, NodeSnapshots};
use kubus_proto::local_snapshots::State;
use kubus_proto::request::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How soon the set is read after a write has met a newer version.
const CONFLICT_DELAY: Duration = Duration::from_millis(200);

pub(super) struct Follower {
    api: Arc<dyn NodeApi>,
    /// `None` until it has been read or created.
    pub set: Option<NodeSnapshotSet>,
    /// `None` while `set` is up to date.
    read_at: Option<Instant>,
    /// The object that `invalidations` are about.
    uid: String,
    invalidations: BoxStream<'static, ()>,
}

fn decode(object: Value) -> Result<NodeSnapshotSet, ApiFailure> {
    serde_json::from_value(object).map_err(|error| ApiFailure::Refused(error.to_string()))
}

impl Follower {
    pub(super) fn new(api: Arc<dyn NodeApi>) -> Self {
        let invalidations = stream::pending().boxed();
        Self { api, set: None, read_at: Some(Instant::now()), uid: String::new(), invalidations }
    }

    /// Returns when [`Self::refresh`] has work.
    pub(super) async fn outdated(&mut self) {
        tokio::select! {
            biased;
            Some(()) = self.invalidations.next() => {}
            Some(()) = OptionFuture::from(self.read_at.map(tokio::time::sleep_until)) => {}
            else => std::future::pending().await,
        }
        self.invalidate();
    }

    fn invalidate(&mut self) {
        self.read_at = Some(Instant::now());
    }

    /// Reads the set if that is due. `snapshots` returns what a new set lists.
    pub(super) async fn refresh(&mut self, node: &Node, snapshots: impl FnOnce() -> BTreeMap<String, State>) {
        if self.read_at.is_none_or(|time| time > Instant::now()) {
            return;
        }
        self.set = read(self.api.as_ref(), node, snapshots).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read or create the NodeSnapshotSet; retrying");
            None
        });
        if let Some(set) = &self.set
            && self.uid != set.uid()
        {
            self.uid = set.uid().to_owned();
            self.invalidations = self.api.touches(&self.uid).fuse().boxed();
        }
        self.read_at = self.set.is_none().then(|| Instant::now() + RETRY_INTERVAL);
    }

    /// Replaces the status, unless the set has changed. A request that was replaced meanwhile must not be removed.
    pub(super) async fn write(&mut self, wanted: &NodeSnapshots) -> Result<(), ApiFailure> {
        let Some(set) = &mut self.set else { return Err(ApiFailure::Gone) };
        let mut patch = set.status.patch_to(wanted);
        patch["metadata"] = json!({"resourceVersion": set.metadata.resource_version});
        let written = self.api.request(Method::Patch, set.status_path(), patch).await.and_then(decode);
        if let Err(error) = &written {
            let delay = if *error == ApiFailure::Gone { CONFLICT_DELAY } else { RETRY_INTERVAL };
            self.read_at = Some(Instant::now() + delay);
        }
        *set = written?;
        Ok(())
    }
}

/// `None` while the set is that of an earlier Node, which the garbage collector deletes.
async fn read(
    api: &dyn NodeApi,
    node: &Node,
    snapshots: impl FnOnce() -> BTreeMap<String, State>,
) -> Result<Option<NodeSnapshotSet>, ApiFailure> {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let object = match api.request(Method::Get, NodeSnapshotSet::path_of("", name), Value::Null).await {
        Err(ApiFailure::Gone) => {
            let set = json!(NodeSnapshotSet::for_node(node, snapshots()));
            api.request(Method::Post, NodeSnapshotSet::collection_path(""), set).await?
        }
        result => result?,
    };
    let set = decode(object)?;
    Ok(set.belongs_to(node).then_some(set))
}
