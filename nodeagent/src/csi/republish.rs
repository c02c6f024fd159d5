//! Repeats NodePublishVolume for drivers with `requiresRepublish`, so that they get new tokens and secrets.

use super::Csi;
use super::error::CsiError;
use super::publish::boot_id;
use super::records::{self, Mounted, Publication};
use crate::event::{About, News, Recorder};
use futures::StreamExt;
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use std::time::Duration;

/// The pause between two rounds. A token lives for at least ten minutes.
pub const INTERVAL: Duration = Duration::from_secs(30);
/// The most concurrent calls for one driver. One that hangs must not delay all others.
const CALLS_IN_FLIGHT: usize = 8;

impl Csi {
    /// A failure only leaves an event. The volume stays mounted, with its earlier content.
    pub(super) async fn republish_all(&self, recorder: &Recorder) {
        let boot = Some(boot_id());
        let is_live = |mounted: &Mounted| mounted.record.published_in_boot == boot && self.directory.owns(&mounted.uid);
        let drivers: Vec<String> = self.drivers.borrow().keys().cloned().collect();
        for driver in drivers {
            let mut volumes: Vec<Mounted> = records::all(&self.directory).filter(is_live).collect();
            volumes.retain(|mounted| mounted.record.driver_name == driver);
            if volumes.is_empty() {
                continue;
            }
            // The field can change, so it is read in each round.
            let policy = match self.policy(&driver).await {
                Ok(policy) if policy.requires_republish == Some(true) => policy,
                Ok(_) => continue,
                Err(error) => return tracing::debug!(%error, "cannot republish CSI volumes; will retry"),
            };
            let calls: Vec<_> = volumes.iter().map(|mounted| self.republish(mounted, &policy, recorder)).collect();
            futures::stream::iter(calls).buffer_unordered(CALLS_IN_FLIGHT).collect::<()>().await;
        }
    }

    async fn republish(&self, mounted: &Mounted, policy: &CSIDriverSpec, recorder: &Recorder) {
        let Ok(driver) = self.driver(&mounted.record.driver_name).await else { return };
        let lock = self.operations.get(&mounted.record.unique_name(), Default::default);
        let _operation = lock.lock().await;
        // A teardown may have begun meanwhile, and the call would mount the volume again.
        let current = records::read(&mounted.directory).ok().flatten();
        let Some(publication) = current.and_then(|record| record.publication) else { return };
        if let Err(error) = self.publish(&driver, policy, &publication).await {
            recorder.record(failure(publication, &error));
        }
    }
}

fn failure(publication: Publication, error: &CsiError) -> News {
    let Publication { pod, volume_name, request, .. } = publication;
    let is_block = request.volume_capability.is_some_and(|capability| capability.block.is_some());
    let (reason, step) =
        if is_block { ("FailedMapVolume", "MapVolume.MapPodDevice") } else { ("FailedMount", "MountVolume.SetUp") };
    let about =
        About { kind: "Pod".to_owned(), namespace: pod.namespace, name: pod.name, uid: pod.uid, ..About::default() };
    let message = format!("{step} failed for volume {volume_name:?} : {error}");
    News { about, warning: true, reason: reason.to_owned(), message }
}
