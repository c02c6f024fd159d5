//! Follows the node's NodeSnapshotSet, and creates it once every host is upgraded.
//!
//! A watch would show a node the sets of the others, so the agent reads its own after each invalidation.

use super::RETRY_INTERVAL;
use crate::api::{ApiFailure, NodeApi};
use futures::future::OptionFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::Node;
use kubus_api::gate;
use kubus_api::node_snapshots::{NodeSnapshotSet, NodeSnapshots};
use kubus_proto::local_snapshots::State;
use kubus_proto::request::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often the agent checks whether the other hosts have been upgraded.
const GATE_INTERVAL: Duration = Duration::from_secs(30);
/// How soon the set is read after a write has met a newer version.
const CONFLICT_DELAY: Duration = Duration::from_millis(200);

/// Where the node lists its snapshots.
pub(super) enum Listing {
    Unknown,
    /// In 0.4.0's annotations.
    Legacy,
    Set(Box<NodeSnapshotSet>),
}

pub(super) struct Follower {
    api: Arc<dyn NodeApi>,
    pub listing: Listing,
    /// Whether no host runs 0.4.0. A rollback makes it false again.
    pub is_upgraded: bool,
    /// `None` while `listing` is a set that is up to date.
    read_at: Option<Instant>,
    /// The object that `invalidations` are about.
    uid: String,
    invalidations: BoxStream<'static, ()>,
}

fn decode(object: Value) -> Result<Box<NodeSnapshotSet>, ApiFailure> {
    serde_json::from_value(object).map_err(|error| ApiFailure::Refused(error.to_string()))
}

impl Follower {
    pub(super) fn new(api: Arc<dyn NodeApi>) -> Self {
        let invalidations = stream::pending().boxed();
        Self {
            api,
            listing: Listing::Unknown,
            is_upgraded: false,
            read_at: Some(Instant::now()),
            uid: String::new(),
            invalidations,
        }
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

    pub(super) fn invalidate(&mut self) {
        self.read_at = Some(Instant::now());
    }

    /// Reads the set if that is due. `snapshots` returns what a new set lists.
    pub(super) async fn refresh(&mut self, node: &Node, snapshots: impl FnOnce() -> BTreeMap<String, State>) {
        if self.read_at.is_none_or(|time| time > Instant::now()) {
            return;
        }
        self.listing = self.read(node, snapshots).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read or create the NodeSnapshotSet; retrying");
            Listing::Unknown
        });
        if let Listing::Set(set) = &self.listing
            && self.uid != set.uid()
        {
            self.uid = set.uid().to_owned();
            self.invalidations = self.api.touches(&self.uid).fuse().boxed();
        }
        self.read_at = match self.listing {
            Listing::Unknown => Some(Instant::now() + RETRY_INTERVAL),
            _ if self.is_upgraded => None,
            _ => Some(Instant::now() + GATE_INTERVAL),
        };
    }

    async fn read(
        &mut self,
        node: &Node,
        snapshots: impl FnOnce() -> BTreeMap<String, State>,
    ) -> Result<Listing, ApiFailure> {
        let api = self.api.as_ref();
        self.is_upgraded = get(api, gate::PATH.to_owned()).await?.is_some_and(|definition| gate::is_open(&definition));
        let name = node.metadata.name.as_deref().unwrap_or_default();
        if let Some(object) = get(api, NodeSnapshotSet::path_of("", name)).await? {
            // The garbage collector deletes the set of an earlier Node.
            let set = decode(object)?;
            return Ok(if set.belongs_to(node) { Listing::Set(set) } else { Listing::Unknown });
        }
        if !self.is_upgraded {
            return Ok(Listing::Legacy);
        }
        let set = json!(NodeSnapshotSet::for_node(node, snapshots()));
        api.request(Method::Post, NodeSnapshotSet::collection_path(""), set).await.and_then(decode).map(Listing::Set)
    }

    /// Replaces the status, unless the set has changed. A request that was replaced meanwhile must not be removed.
    pub(super) async fn write(&mut self, wanted: &NodeSnapshots) -> Result<(), ApiFailure> {
        let Listing::Set(set) = &mut self.listing else { return Err(ApiFailure::Gone) };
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

async fn get(api: &dyn NodeApi, path: String) -> Result<Option<Value>, ApiFailure> {
    match api.request(Method::Get, path, Value::Null).await {
        // An API server of 0.4.0 refuses these reads.
        Err(ApiFailure::Gone | ApiFailure::Refused(_)) => Ok(None),
        result => result.map(Some),
    }
}
