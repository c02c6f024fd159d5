//! Grows the sized volumes that the controller manager asks for, and reports the result on each.

use super::{RETRY_INTERVAL, Storage, outcome};
use crate::api::ApiFailure;
use k8s_openapi::api::core::v1::PersistentVolume;
use kubus_proto::sized_volumes::{EXPANSION, Expansion, Size, expand_to};
use kubus_proto::storage::directory_of;
use kubus_volumes::Volume;
use serde_json::json;
use std::path::Path;

pub(super) async fn serve(mut storage: Storage) {
    loop {
        let is_due = |volume: &&PersistentVolume| {
            expand_to(volume)
                .is_some_and(|bytes| Expansion::from_volume(volume) != Some(Expansion { bytes, error: None }))
        };
        let due: Vec<_> = storage.volumes.borrow_and_update().iter().flatten().filter(is_due).cloned().collect();
        let mut is_done = true;
        for volume in &due {
            is_done &= expand(&storage, volume).await;
        }
        if is_done {
            _ = storage.volumes.changed().await;
        } else {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Returns whether only a change of the volume can make more work.
async fn expand(storage: &Storage, volume: &PersistentVolume) -> bool {
    let directory = directory_of(volume).map(Path::new);
    let (Some(directory), Some(bytes), Some(size)) = (directory, expand_to(volume), Size::from_volume(volume)) else {
        return true;
    };
    let data = Volume::at(directory);
    let result = Expansion { bytes, error: outcome(move || data.grow(size)).await.err() };
    if Expansion::from_volume(volume).as_ref() == Some(&result) {
        return false;
    }
    let patch =
        json!({"metadata": {"uid": volume.metadata.uid, "annotations": {EXPANSION: json!(result).to_string()}}});
    match storage.api.patch_volume(volume.metadata.name.as_deref().unwrap_or_default(), patch).await {
        Ok(()) => result.error.is_none(),
        Err(failure) => !matches!(failure, ApiFailure::Unavailable(_)),
    }
}
