//! Puts restored files into their volume's image while the restore waits. Otherwise only the first pod would find that
//! they do not fit.

use super::{RETRY_INTERVAL, Storage, outcome};
use crate::api::ApiFailure;
use crate::node::local_volumes::annotation;
use k8s_openapi::api::core::v1::PersistentVolume;
use kubus_proto::sized_volumes::{Size, UNPACK, UNPACK_PENDING};
use kubus_proto::storage::directory_of;
use kubus_volumes::Volume;
use serde_json::json;
use std::io;
use std::path::Path;

/// A full Btrfs volume can have a little more than its size. Its backup must fit into a volume like it.
const EXCESS_DIVISOR: u64 = 4;

pub(super) async fn serve(mut storage: Storage) {
    loop {
        let is_due = |volume: &&PersistentVolume| annotation(&volume.metadata, UNPACK) == Some(UNPACK_PENDING);
        let due: Vec<_> = storage.volumes.borrow_and_update().iter().flatten().filter(is_due).cloned().collect();
        let mut is_done = true;
        for volume in due {
            is_done &= unpack(&storage, volume).await;
        }
        if is_done {
            _ = storage.volumes.changed().await;
        } else {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Returns whether only a change of the volume can make more work.
async fn unpack(storage: &Storage, volume: PersistentVolume) -> bool {
    let metadata = volume.metadata.clone();
    let error = outcome(move || prepare(&volume)).await.err();
    // With the version, the result for an earlier size cannot pass for that of a later one.
    let patch = json!({"metadata": {"uid": metadata.uid, "resourceVersion": metadata.resource_version,
        "annotations": {UNPACK: error}}});
    let reported = storage.api.patch_volume(metadata.name.as_deref().unwrap_or_default(), patch).await;
    !matches!(reported, Err(ApiFailure::Unavailable(_)))
}

fn prepare(volume: &PersistentVolume) -> io::Result<()> {
    let found = directory_of(volume).zip(Size::from_volume(volume));
    let (directory, size) = found.ok_or_else(|| io::Error::other("the node does not know the volume's format"))?;
    let data = Volume::at(Path::new(directory));
    data.prepare(size)?;
    data.check_fit(size.bytes.saturating_add(size.bytes / EXCESS_DIVISOR))
}
