//! Decides whether a pod may have a claim's volume on this node now, whatever the scheduler has decided, and records the use.

use super::error::Cause;
use super::{VolumeError, claim};
use crate::node::local_volumes::annotation;
use crate::pod::context::Context;
use crate::pod::state::uid;
use crate::standby::Hold;
use k8s_openapi::api::core::v1::{Container, PersistentVolume, Pod};
use kubus_api::outage::{adopt_command, outdated_predicate};
use kubus_proto::local_data::{MOVING_TO, move_target, reaches};
use kubus_proto::marker::{NEXT_STEP, claim_data};
use kubus_proto::storage::directory_of;
use kubus_volumes::Users;
use std::path::Path;

/// The pod may not have the volume. The messages are the kubelet's, where it has the check.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("MountVolume.NodeAffinity check failed for volume {0:?} : no matching NodeSelectorTerms")]
    OtherNode(String),
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

/// Refuses a pod's volume that one of `containers` uses in the other mode.
pub fn check_mode(containers: &[&Container], in_pod: &str, volume: &PersistentVolume) -> Result<(), VolumeError> {
    let mut containers = containers.iter();
    let conflict = if claim::is_block(volume) {
        let is_mounted = containers.any(|one| one.volume_mounts.iter().flatten().any(|mount| mount.name == in_pod));
        is_mounted.then_some("Block, but is specified in volumeMounts")
    } else {
        let is_device = containers.any(|one| one.volume_devices.iter().flatten().any(|device| device.name == in_pod));
        is_device.then_some("Filesystem, but is specified in volumeDevices")
    };
    let Some(conflict) = conflict else { return Ok(()) };
    Err(VolumeError::Claim { volume: in_pod.to_owned(), reason: format!("volume {in_pod} has volumeMode {conflict}") })
}

fn held(hold: Hold, node: &str) -> Cause {
    match hold {
        Hold::TakenOver(successor) => Cause::Moving(successor),
        Hold::Outdated { claim, standby, time } => Cause::Lost(format!(
            "{}{}{NEXT_STEP}{}",
            claim_data(&claim.namespace, &claim.name),
            outdated_predicate(node, &standby, time),
            adopt_command(&claim, node, &standby)
        )),
    }
}

/// Gives the volume to the pod, until its containers have exited for good. It may be repeated.
pub async fn grant(context: &Context, pod: &Pod, volume: &PersistentVolume) -> Result<(), Refusal> {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let Some(spec) = &volume.spec else { return Ok(()) };
    // A node that was down may still have the old copy of a volume that is now elsewhere.
    if spec.node_affinity.is_some() {
        let node = context.api.node().await.map_err(|failure| Cause::Api(failure).of(name))?;
        if node.is_some_and(|node| !reaches(volume, &node)) {
            return Err(Refusal::OtherNode(name.to_owned()));
        }
    }
    if let Some(hold) = annotation(&volume.metadata, MOVING_TO) {
        return Err(Cause::Moving(move_target(hold).to_owned()).of(name).into());
    }
    let is_exclusive = spec.access_modes.iter().flatten().any(|mode| mode == "ReadWriteOncePod");
    let directory = directory_of(volume).map(Path::new);
    let enter = || Users::new(&context.node.data_dir).enter(uid(pod), name, directory, is_exclusive);
    let entered = context.standbys.unless_held(name, enter).await;
    match entered.map_err(|hold| held(hold, &context.node.name).of(name))? {
        Ok(true) => Ok(()),
        Ok(false) => Err(Cause::Exclusive.of(name).into()),
        Err(error) => Err(Cause::Io(error).of(name).into()),
    }
}
