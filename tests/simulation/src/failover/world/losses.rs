//! A disk that loses data, and the commands with which a user responds.

use super::{HOSTS, TICK, VOLUMES, World};
use crate::Report;
use crate::failover::disks::Loss;
use crate::failover::host::{Data, Directory, Disk};
use kubus_api::standby::{Cause, VolumeStandby};
use kubus_failover::Duty;

impl World {
    pub fn disks(&self, host: usize) -> [Disk; VOLUMES] {
        self.hosts[host].disks.clone()
    }

    /// The host without a role.
    pub fn spare_host(&self) -> usize {
        (0..HOSTS).find(|host| ![self.primary(), self.standby()].contains(host)).expect("three hosts")
    }

    /// The host must be off. A rollback goes back to `snapshot`.
    pub fn lose(&mut self, host: usize, loss: Loss, snapshot: &[Disk; VOLUMES]) {
        self.hosts[host].disks = match loss {
            Loss::Nothing => return,
            Loss::Destroyed => Default::default(),
            Loss::RolledBack => snapshot.clone(),
        };
        // Writes are counted by their pod, so those to older data need another.
        self.api.objects.pod = None;
        self.checks.forget_acknowledged();
        self.checks.forget_existing();
        self.checks.conserve(&self.hosts, self.now);
    }

    /// Deletes the pod, and returns once its processes have ended.
    fn stop_pod(&mut self) {
        let Some(pod) = &mut self.api.objects.pod else { return };
        pod.is_deleted = true;
        let uid = pod.uid;
        while self.api.objects.pod.is_some_and(|pod| pod.uid == uid) && self.checks.violations.is_empty() {
            self.run(TICK);
        }
    }

    /// `kubus volume adopt`, if the primary lacks data.
    pub fn adopt(&mut self, takes_standby: bool) {
        if !self.api.objects.standbys.iter().flatten().any(VolumeStandby::primary_lacks_data) {
            return;
        }
        self.stop_pod();
        for volume in 0..VOLUMES {
            if takes_standby {
                self.api.take_over(volume, Cause::Declared);
            } else {
                self.api.change(volume, |object| {
                    object.spec.abandoned_round = object.newer_round().expect("a newer round").id.clone();
                });
            }
        }
    }

    /// Replaces the volumes with a backup of `snapshot`, on `target`.
    pub fn restore(&mut self, target: usize, snapshot: &[Disk; VOLUMES]) {
        self.api.objects.are_pods_stopped = true;
        self.stop_pod();
        let source = self.primary();
        if let Some(agent) = &mut self.agents[source] {
            agent.abort_round();
        }
        for (volume, saved) in snapshot.iter().enumerate() {
            self.hosts[source].disks[volume].execute(Duty::KeepAside);
            let data = saved.volume.as_ref().expect("a volume").data.clone();
            self.hosts[target].disks[volume].volume = Some(Directory::new("restored".to_owned(), data));
            self.api.objects.volumes[volume].host = target;
            self.api.objects.volumes[volume].version = self.api.next_revision();
        }
        self.restored_to = Some(target);
        self.api.objects.are_pods_stopped = false;
        self.checks.forget_acknowledged();
    }

    pub fn delete_claims(&mut self) {
        self.api.objects.are_pods_stopped = true;
        self.stop_pod();
        self.api.objects.are_claims_deleted = true;
    }

    /// No replica may be left. With a primary that `is_intact`, no other host keeps anything.
    pub fn finish_deletion(mut self, is_intact: bool) -> Report {
        let primary = self.primary();
        let is_clean = |(number, disk): (usize, &Disk)| {
            !disk.has_replica && (number == primary || !is_intact || disk.all_data() == Data::default())
        };
        let disks = self.hosts.iter().enumerate();
        let is_clean = disks.flat_map(|(number, host)| host.disks.iter().map(move |disk| (number, disk))).all(is_clean);
        self.checks.require(is_clean, self.now, || format!("a deleted claim has left copies: {:?}", self.hosts));
        self.into_report()
    }

    /// While the primary has all data, a replica that is no longer needed is deleted, and not kept.
    pub fn require_no_old_copies(&mut self) {
        let has_none = self.hosts.iter().flat_map(|host| &host.disks).all(|disk| disk.expiring == Data::default());
        self.checks.require(has_none, self.now, || format!("a replica was kept without need: {:?}", self.hosts));
    }
}
