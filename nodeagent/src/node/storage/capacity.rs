//! Reports on the Node how much room it has for sized volumes.

use super::Storage;
use crate::node::local_volumes;
use kubus_proto::sized_volumes::{CAPACITY, Capacity, capacity_bytes, is_reserved};
use kubus_proto::storage::directory_of;
use kubus_volumes::{Space, Volume, supported_formats};
use serde_json::json;
use std::path::Path;
use std::time::Duration;

/// How often the disk is measured.
const INTERVAL: Duration = Duration::from_secs(30);
/// A change of less than this part is not reported, since every node and controller receives each write of a Node.
const TOLERANCE_DIVISOR: u64 = 50;

pub(super) async fn report(mut storage: Storage) {
    loop {
        if let Some(patch) = patch(&storage)
            && let Err(error) = storage.api.patch_node(patch).await
        {
            tracing::debug!(%error, "cannot report the room for sized volumes");
        }
        tokio::select! {
            biased;
            _ = storage.volumes.changed() => {}
            // A purge shows there, and a Node that was registered again lacks the annotation.
            _ = storage.node.changed() => {}
            () = tokio::time::sleep(INTERVAL) => {}
        }
    }
}

fn patch(storage: &Storage) -> Option<serde_json::Value> {
    let reported = Capacity::from_node(storage.node.borrow().as_ref()?);
    let measured = measure(storage)?;
    let is_due = reported.is_none_or(|reported| differs(&reported, &measured));
    is_due.then(|| json!({"metadata": {"annotations": {CAPACITY: json!(measured).to_string()}}}))
}

fn measure(storage: &Storage) -> Option<Capacity> {
    let allocated = |volume| {
        let directory = Path::new(directory_of(volume)?);
        Some(Volume::at(directory).allocated_bytes().min(capacity_bytes(volume)))
    };
    let volumes = storage.volumes.borrow();
    let allocated_bytes = volumes.as_ref()?.iter().filter(|volume| is_reserved(volume)).filter_map(allocated).sum();
    std::fs::create_dir_all(&storage.root).ok()?;
    Some(Capacity {
        bytes: Space::measure(&storage.root).ok()?.offered_bytes(allocated_bytes),
        deleted_bytes: local_volumes::deleted_image_bytes(&storage.root),
        formats: supported_formats().into_iter().map(|format| format.name().to_owned()).collect(),
    })
}

fn differs(reported: &Capacity, measured: &Capacity) -> bool {
    reported.formats != measured.formats
        || reported.deleted_bytes != measured.deleted_bytes
        || reported.bytes.abs_diff(measured.bytes) > reported.bytes / TOLERANCE_DIVISOR
}
