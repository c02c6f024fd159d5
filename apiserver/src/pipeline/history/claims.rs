//! The part of an undo that concerns the volume of a claim, or the content of a snapshot.

use super::UNREADABLE;
use crate::history::snapshots::is_snapshot;
use crate::history::volumes::{self, Rebinding};
use crate::pipeline::Api;
use crate::pipeline::blocking::run_blocking;
use kubus_proto::kinds::persistent_volume_claim;
use kubus_proto::{ApiError, KindRow};
use serde_json::{Value, json};

/// The annotation of a claim that replaced another, with the volume that an undo could not give it.
const EARLIER_VOLUME: &str = "kubus.io/earlier-volume";

impl Api {
    /// Makes `wanted`, if it is a claim that is restored from `earlier`, name the volume that it had.
    pub(super) async fn rebinding(
        &self,
        row: &KindRow,
        wanted: &mut Value,
        earlier: &Value,
        current: &Value,
    ) -> Result<Rebinding, ApiError> {
        if is_snapshot(row)
            && current.is_null()
            && let Some(name) = wanted["spec"]["source"]["volumeSnapshotContentName"].as_str().map(str::to_owned)
        {
            let snapshot = earlier.clone();
            let state = self.current();
            let reader = self.store.history();
            return run_blocking(UNREADABLE, move || Rebinding::find_content(&name, &snapshot, &state, &reader))
                .await?;
        }
        let mut rebinding = Rebinding::default();
        if row.resource_key() != persistent_volume_claim::ROW.resource_key() {
            return Ok(rebinding);
        }
        if !current.is_null() {
            rebinding.warning = volumes::recreated_warning(earlier, current);
            if rebinding.warning.is_some() {
                // Without a change, a set would leave the claim and its warning out of the result.
                wanted["metadata"]["annotations"][EARLIER_VOLUME] = earlier["spec"]["volumeName"].clone();
            }
            return Ok(rebinding);
        }
        let claim = earlier.clone();
        let state = self.current();
        let reader = self.store.history();
        let rebinding = run_blocking(UNREADABLE, move || Rebinding::find(&claim, &state, &reader)).await??;
        if !rebinding.name.is_empty() {
            wanted["spec"]["volumeName"] = json!(rebinding.name);
        }
        Ok(rebinding)
    }
}
