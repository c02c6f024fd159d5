//! The API's objects, and what the other controllers and a move do with them.

use super::network::View;
use super::world::{HOSTS, VOLUMES, node_name};
use jiff::Timestamp;
use kubus_api::standby::{Cause, Failover, VolumeStandby, VolumeStandbyStatus};
use kubus_failover::Step;
use std::time::Duration;

const NODE_GRACE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pod {
    /// A later pod has a higher one. It is its address too.
    pub uid: u64,
    pub host: usize,
    pub is_deleted: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct PersistentVolume {
    pub host: usize,
    pub is_held: bool,
    pub version: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Node {
    pub down_since: Option<Timestamp>,
    pub is_out_of_service: bool,
}

/// What is stored, or a cache of it.
#[derive(Clone, Debug, Default)]
pub struct Objects {
    pub standbys: [Option<VolumeStandby>; VOLUMES],
    pub volumes: [PersistentVolume; VOLUMES],
    pub nodes: [Node; HOSTS],
    pub pod: Option<Pod>,
    /// The claims' annotation.
    pub failover: Failover,
    /// Whether a user has scaled the workload to zero.
    pub are_pods_stopped: bool,
    pub are_claims_deleted: bool,
}

/// A step of the controller, with the versions from which it was planned.
#[derive(Clone, Debug)]
pub struct Write {
    pub volume: usize,
    pub step: Step,
    pub standby_version: Option<String>,
    pub volume_version: u64,
    pub primary: usize,
    pub pod: Option<u64>,
}

#[derive(Default)]
pub struct Api {
    pub objects: Objects,
    pub heartbeats: [Duration; HOSTS],
    revision: u64,
}

pub fn version(object: &Option<VolumeStandby>) -> Option<String> {
    object.as_ref()?.metadata.resource_version.clone()
}

impl Api {
    pub fn next_revision(&mut self) -> u64 {
        self.revision += 1;
        self.revision
    }

    pub fn change(&mut self, volume: usize, change: impl FnOnce(&mut VolumeStandby)) {
        let revision = self.next_revision();
        let object = self.objects.standbys[volume].get_or_insert_default();
        change(object);
        object.metadata.resource_version = Some(revision.to_string());
    }

    pub fn write_status(&mut self, volume: usize, read: Option<String>, status: VolumeStandbyStatus) {
        if read == version(&self.objects.standbys[volume]) {
            tracing::debug!(volume, ?status);
            self.change(volume, |object| object.status = status);
        }
    }

    /// Returns false after a conflict.
    pub fn apply(&mut self, write: &Write) -> bool {
        let volume = write.volume;
        match &write.step {
            Step::Write(spec) if write.standby_version == version(&self.objects.standbys[volume]) => {
                self.change(volume, |object| object.spec = (**spec).clone());
            }
            Step::Repoint if write.volume_version == self.objects.volumes[volume].version => {
                self.objects.volumes[volume].host = write.primary;
                self.objects.volumes[volume].version = self.next_revision();
            }
            Step::ReleasePods if self.objects.pod.map(|pod| pod.uid) == write.pod => self.objects.pod = None,
            _ => return false,
        }
        true
    }

    pub fn view(&self, now: Duration) -> View {
        let objects = &self.objects;
        let formers = objects.standbys.iter().flatten().flat_map(|object| &object.spec.former_primaries);
        View {
            time: now,
            versions: objects.standbys.iter().map(version).collect(),
            pod: objects.pod,
            down_nodes: (0..HOSTS).filter(|host| objects.nodes[*host].down_since.is_some()).map(node_name).collect(),
            fenced_addresses: formers.flat_map(|former| former.pod_addresses.clone()).collect(),
            are_claims_deleted: objects.are_claims_deleted,
        }
    }

    /// The node controller, the StatefulSet controller and the scheduler.
    pub fn reconcile(&mut self, now: Duration, wall_time: Timestamp) {
        for (node, heartbeat) in self.objects.nodes.iter_mut().zip(self.heartbeats) {
            node.down_since = (now >= heartbeat + NODE_GRACE).then(|| node.down_since.unwrap_or(wall_time));
        }
        let nodes = self.objects.nodes;
        self.objects.pod.take_if(|pod| nodes[pod.host].is_out_of_service && nodes[pod.host].down_since.is_some());
        let host = self.objects.volumes[0].host;
        let fits = self.objects.volumes.iter().all(|volume| volume.host == host && !volume.is_held)
            && !self.objects.are_pods_stopped;
        if self.objects.pod.is_none() && fits && nodes[host].down_since.is_none() && !nodes[host].is_out_of_service {
            self.objects.pod = Some(Pod { uid: self.next_revision(), host, is_deleted: false });
        }
    }

    /// One step of a move to the standby `target`. Without a target, it releases the volumes.
    pub fn continue_move(&mut self, volume: usize, target: Option<usize>) {
        let target = target.filter(|target| self.objects.volumes.iter().any(|volume| volume.host != *target));
        if self.objects.volumes[volume].is_held != target.is_some() {
            self.objects.volumes[volume].is_held = target.is_some();
            self.objects.volumes[volume].version = self.next_revision();
            return;
        }
        let Some((target, object)) = target.zip(self.objects.standbys[volume].as_ref()) else { return };
        let spec = &object.spec;
        let is_promoting = spec.promotion.as_ref().is_some_and(|promotion| !promotion.is_complete);
        if spec.standby == node_name(target) && spec.takeover.is_none() && !is_promoting {
            self.take_over(volume, Cause::Switchover);
        } else if let Some(pod) = &mut self.objects.pod {
            pod.is_deleted = true;
        }
    }

    /// What `VolumeStandby::takeover_patch` does.
    pub fn take_over(&mut self, volume: usize, cause: Cause) {
        tracing::info!(volume, ?cause, "takeover requested");
        self.change(volume, |object| {
            object.spec.takeover = Some(cause);
            object.spec.epoch += 1;
            object.spec.obstacle = None;
        });
    }
}
