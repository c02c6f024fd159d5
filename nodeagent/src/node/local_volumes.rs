//! Reclaims local PersistentVolumes: once a deleted one is unbound, removes its directory and then its finalizer.

use crate::api::{ApiFailure, Change, NodeApi};
use crate::runtime::Runtime;
use crate::runtime::sim::{SimConfig, SimRuntime};
use futures::StreamExt;
use k8s_openapi::api::core::v1::PersistentVolume;
use kubus_proto::storage::{LOCAL_FINALIZER, VOLUME_PROTECTION, directory_of};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Delay before a failed removal is retried.
const RETRY: Duration = Duration::from_secs(5);

/// The directory that holds the local volumes.
pub fn directory(data_dir: &Path) -> PathBuf {
    crate::runtime::internal::local_volumes(data_dir)
}

/// Watches local volumes and removes the directories of deleted ones.
pub async fn clean(api: Arc<dyn NodeApi>, directory: PathBuf) {
    clean_with(api, Arc::new(SimRuntime::new(SimConfig::default())), directory).await;
}

/// The same with a runtime, whose helper removes the files of other users.
pub(crate) async fn clean_with(api: Arc<dyn NodeApi>, runtime: Arc<dyn Runtime>, directory: PathBuf) {
    let mut changes = api.watch_volumes();
    let mut left: Vec<PersistentVolume> = Vec::new();
    loop {
        tokio::select! {
            change = changes.next() => match change {
                Some(Change::All(all)) => left = all,
                Some(Change::Applied(volume)) => {
                    left.retain(|known| known.metadata.name != volume.metadata.name);
                    left.push(volume);
                }
                Some(Change::Deleted(volume)) => left.retain(|known| known.metadata.name != volume.metadata.name),
                None => return,
            },
            () = tokio::time::sleep(RETRY), if !left.is_empty() => {}
        }
        // Only failed removals are kept for a retry.
        left.retain(is_removable);
        let mut failed = Vec::new();
        for volume in left {
            if let Err(error) = remove(api.as_ref(), runtime.as_ref(), &volume, &directory).await {
                let name = volume.metadata.name.as_deref().unwrap_or_default();
                tracing::warn!(volume = name, %error, "cannot remove a volume; retrying");
                failed.push(volume);
            }
        }
        left = failed;
    }
}

fn is_removable(volume: &PersistentVolume) -> bool {
    let has = |name: &str| volume.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == name);
    volume.metadata.deletion_timestamp.is_some() && has(LOCAL_FINALIZER) && !has(VOLUME_PROTECTION)
}

/// The directory to remove with a volume: `None` unless Kubus provisioned it and its reclaim policy is `Delete`.
fn volume_path(volume: &PersistentVolume, directory: &Path) -> Option<PathBuf> {
    let spec = volume.spec.as_ref()?;
    let path = PathBuf::from(directory_of(volume)?);
    let own = path.parent() == Some(directory) && path.file_name().is_some_and(|name| name != "..");
    (own && spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete")).then_some(path)
}

async fn remove(
    api: &dyn NodeApi,
    runtime: &dyn Runtime,
    volume: &PersistentVolume,
    directory: &Path,
) -> Result<(), String> {
    if let Some(volume_path) = volume_path(volume, directory) {
        crate::pod::volumes::helper::remove(runtime, &volume_path).await.map_err(|error| error.to_string())?;
    }
    let others = volume.metadata.finalizers.iter().flatten().filter(|finalizer| *finalizer != LOCAL_FINALIZER);
    let patch = json!({"metadata": {"uid": volume.metadata.uid, "resourceVersion": volume.metadata.resource_version,
        "finalizers": others.collect::<Vec<_>>()}});
    match api.patch_volume(volume.metadata.name.as_deref().unwrap_or_default(), patch).await {
        // It was deleted or modified meanwhile; the watch reports which.
        Ok(()) | Err(ApiFailure::Gone) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_folders_of_ours_are_removed() {
        for (path, own) in [
            ("/data/local-volumes/default_data_1", true),
            ("/data/local-volumes", false),
            ("/data/local-volumes/..", false),
            ("/data/local-volumes/a/../..", false),
            ("/data/local-volumes/a/b", false),
            ("/etc", false),
        ] {
            let goes = |source: &str, policy: &str| {
                let spec = json!({source: {"path": path}, "persistentVolumeReclaimPolicy": policy});
                let volume = serde_json::from_value(json!({"spec": spec})).expect("a volume");
                volume_path(&volume, &directory(Path::new("/data"))).is_some()
            };
            for source in ["hostPath", "local"] {
                assert_eq!((goes(source, "Delete"), goes(source, "Retain")), (own, false), "{path}");
            }
        }
    }

    #[test]
    fn a_volume_stays_while_a_claim_has_it() {
        for (deleted, finalizers, expected) in [
            (false, vec![LOCAL_FINALIZER], false),
            (true, vec![LOCAL_FINALIZER], true),
            (true, vec![VOLUME_PROTECTION, LOCAL_FINALIZER], false),
            (true, vec![], false),
        ] {
            let at = deleted.then_some("2026-01-01T00:00:00Z");
            let metadata = json!({"deletionTimestamp": at, "finalizers": finalizers});
            let volume = serde_json::from_value(json!({"metadata": metadata})).expect("a volume");
            assert_eq!(is_removable(&volume), expected, "{finalizers:?}");
        }
    }
}
