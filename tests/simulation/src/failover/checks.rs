//! The invariants. They see the true state of every host.

use super::host::{Data, Host};
use super::world::{TICK, VOLUMES, host_number};
use kubus_api::standby::{Cause, LAG_LIMIT, VolumeStandbySpec};
use kubus_failover::FENCE_WAIT;
use std::time::Duration;

/// A primary serves for the rest of its lease after its last word that it is not behind.
const AUTOMATIC_LOSS_LIMIT: Duration = LAG_LIMIT.saturating_add(FENCE_WAIT);

#[derive(Default)]
pub struct Checks {
    pub violations: Vec<String>,
    pub acknowledged: Data,
    /// Whether a tick without service is a violation.
    pub expects_service: bool,
    /// Whether a tick with service is one.
    pub forbids_service: bool,
    /// For each volume, the writes that some copy had in the last tick.
    existing: [Data; VOLUMES],
    /// The newest pod that has served.
    newest_pod: u64,
}

impl Checks {
    pub fn require(&mut self, holds: bool, now: Duration, violation: impl FnOnce() -> String) {
        // What follows from the first violation would only hide it.
        if !holds && self.violations.is_empty() {
            self.violations.push(format!("at {now:?}: {}", violation()));
        }
    }

    /// The pod on a host is about to acknowledge a write.
    pub fn serve(&mut self, hosts: &[Host], number: usize, pod: u64, now: Duration) {
        let host = &hosts[number];
        let data = Vec::from_iter(host.disks.iter().map(|disk| disk.volume.as_ref().map(|volume| &volume.data)));
        self.require(data.iter().all(|own| own.is_some() && *own == data[0]), now, || {
            format!("the volumes of the pod {pod} are not from one point in time: {data:?}")
        });
        self.require(!self.forbids_service, now, || format!("the pod {pod} serves older data than the standby has"));
        self.acknowledged.write(pod);
        self.newest_pod = self.newest_pod.max(pod);
        let newest = self.newest_pod;
        if pod == newest {
            return;
        }
        self.require(host.clock < host.stretched_until, now, || format!("the pod {pod} serves after the pod {newest}"));
        // No lease can fence a machine whose clock has stopped. A node that knows of the successor must do that.
        for (other, peer) in
            hosts.iter().enumerate().filter(|(other, peer)| *other != number && peer.known_pod >= newest)
        {
            self.require(peer.fenced_addresses.contains(&pod.to_string()), now, || {
                format!("the pod {pod} serves the clients on host {other} after the pod {newest}")
            });
        }
    }

    /// The API has just stored a spec with another primary.
    pub fn promote(&mut self, hosts: &[Host], volume: usize, spec: &VolumeStandbySpec, now: Duration) {
        let Some(promotion) = spec.promotion.as_ref().filter(|promotion| !promotion.is_complete) else {
            return self.require(false, now, || format!("the primary has changed without a promotion: {spec:?}"));
        };
        let Some((round, new)) = &hosts[host_number(&spec.primary)].disks[volume].round else {
            return self.require(false, now, || format!("a node without a round is promoted: {spec:?}"));
        };
        let old = hosts[host_number(&promotion.from)].disks[volume].volume.as_ref();
        let lost = TICK * old.map_or(0, |old| new.lacks(&old.data));
        let limit = match promotion.cause {
            Cause::Switchover => Duration::ZERO,
            Cause::Automatic => AUTOMATIC_LOSS_LIMIT,
            Cause::Declared => Duration::MAX,
        };
        self.require(lost <= limit, now, || format!("{lost:?} of writes are lost by {promotion:?}"));
        let is_announced = promotion.cause == Cause::Switchover || *round == promotion.round;
        self.require(is_announced, now, || format!("the standby has {round:?}, unlike {promotion:?}"));
    }

    /// Whatever a copy had in the last tick, one must still have.
    pub fn conserve(&mut self, hosts: &[Host], now: Duration) {
        for volume in 0..VOLUMES {
            let mut found = Data::default();
            hosts.iter().for_each(|host| found.merge(&host.disks[volume].all_data()));
            let lost = found.lacks(&self.existing[volume]);
            self.require(lost == 0, now, || format!("the last copy of {lost} writes to volume {volume} was deleted"));
            self.existing[volume] = found;
        }
    }

    /// A disk has lost writes, or a user has given them up for older data. Copies that expire may now have the rest.
    pub fn forget_acknowledged(&mut self) {
        self.acknowledged = Data::default();
    }

    /// A disk has lost writes. The next tick counts what is left.
    pub fn forget_existing(&mut self) {
        self.existing = Default::default();
    }

    /// Each acknowledged write must be in the serving copy, or in one that was kept aside.
    pub fn find_writes(&mut self, hosts: &[Host], serving: usize, now: Duration) {
        for volume in 0..VOLUMES {
            let mut found = hosts[serving].disks[volume].volume.clone().unwrap_or_default().data;
            hosts.iter().for_each(|host| found.merge(&host.disks[volume].kept));
            let lost = found.lacks(&self.acknowledged);
            self.require(lost == 0, now, || format!("no copy of volume {volume} has {lost} acknowledged writes"));
        }
    }
}
