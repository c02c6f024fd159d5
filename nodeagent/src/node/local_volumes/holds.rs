//! Ends the hold of a move whose controller has stopped, so that the volume's pods start again where they were.

use super::annotation;
use crate::api::{ApiFailure, NodeApi};
use k8s_openapi::api::core::v1::PersistentVolume;
use kubus_proto::local_data::{MOVE_HOLD_TIMEOUT, MOVING_TO};
use serde_json::json;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// Each held volume's annotation and since when the node has seen it, by the volume's name. No host's clock matters.
#[derive(Default)]
pub struct Holds(BTreeMap<String, (String, Instant)>);

impl Holds {
    /// Removes the volume's hold if it has expired. Returns whether the volume has none.
    pub async fn expire(&mut self, api: &dyn NodeApi, volume: &PersistentVolume) -> Result<bool, ApiFailure> {
        let name = volume.metadata.name.as_deref().unwrap_or_default();
        let seen = self.0.remove(name);
        let Some(hold) = annotation(&volume.metadata, MOVING_TO) else { return Ok(true) };
        let since = seen.filter(|(seen, _)| seen == hold).map_or_else(Instant::now, |(_, since)| since);
        self.0.insert(name.to_owned(), (hold.to_owned(), since));
        if since.elapsed() < MOVE_HOLD_TIMEOUT {
            return Ok(false);
        }
        // The move's last write has the same precondition, so only one of the two succeeds.
        let patch = json!({"metadata": {"resourceVersion": volume.metadata.resource_version, "annotations": {MOVING_TO: null}}});
        match api.patch_volume(name, patch).await {
            Err(failure @ ApiFailure::Unavailable(_)) => return Err(failure),
            Ok(()) => tracing::warn!(volume = name, "a move was interrupted; the volume stays on this node"),
            // It has changed. If it is on another node now, the watch reports nothing more.
            Err(_) => {}
        }
        self.0.remove(name);
        Ok(true)
    }
}
