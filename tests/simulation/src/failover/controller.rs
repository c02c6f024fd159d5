//! Runs the controller's rules on caches that lag, each by its own amount.

use super::api::{Objects, Write, version};
use super::world::{HOSTS, VOLUMES, host_number, node_name};
use jiff::Timestamp;
use kubus_failover::{Group, Member, NodeState, Step, Volume, plan, retire};
use rand::RngExt;
use rand::rngs::StdRng;

/// The chance that a cached object is brought up to date in one tick.
const USUAL_FRESHNESS: f64 = 0.7;
const LAGGING_FRESHNESS: f64 = 0.04;

#[derive(Default)]
pub struct Controller {
    cache: Objects,
    pub is_lagging: bool,
}

impl Controller {
    pub fn new(objects: &Objects) -> Self {
        Self { cache: objects.clone(), is_lagging: false }
    }

    pub fn refresh(&mut self, stored: &Objects, random: &mut StdRng) {
        let mut is_due = || random.random_bool(if self.is_lagging { LAGGING_FRESHNESS } else { USUAL_FRESHNESS });
        // One watch shows the changes of one kind in their order.
        if is_due() {
            self.cache.standbys.clone_from(&stored.standbys);
        }
        if is_due() {
            self.cache.volumes = stored.volumes;
        }
        if is_due() {
            self.cache.nodes = stored.nodes;
        }
        if is_due() {
            self.cache.pod = stored.pod;
        }
        if is_due() {
            self.cache.failover = stored.failover;
            self.cache.are_claims_deleted = stored.are_claims_deleted;
        }
    }

    pub fn plan(&self, wall_time: Timestamp) -> Vec<Write> {
        let cache = &self.cache;
        let state = |host: usize| NodeState {
            down_since: cache.nodes[host].down_since,
            is_out_of_service: cache.nodes[host].is_out_of_service,
            cordoned_since: None,
            is_suitable: true,
            is_excluded: false,
        };
        let can_be_standby = |host: &usize| cache.nodes[*host].down_since.is_none() && !state(*host).is_out_of_service;
        let group = Group {
            name: "group".to_owned(),
            members: (0..VOLUMES).map(|volume| self.member(volume)).collect(),
            failover: cache.failover,
            candidates: (0..HOSTS).filter(can_be_standby).map(node_name).collect(),
            nodes: (0..HOSTS).map(|host| (node_name(host), state(host))).collect(),
            ..Group::default()
        };
        let write = |(volume, step): (usize, Option<_>)| {
            Some(Write {
                volume,
                step: step?,
                standby_version: version(&cache.standbys[volume]),
                volume_version: cache.volumes[volume].version,
                primary: cache.standbys[volume].as_ref().map_or(0, |object| host_number(&object.spec.primary)),
                pod: cache.pod.map(|pod| pod.uid),
            })
        };
        let steps = match cache.are_claims_deleted {
            true => (0..VOLUMES).map(|volume| self.retirement(volume)).collect(),
            false => plan(&group, wall_time),
        };
        steps.into_iter().enumerate().filter_map(write).collect()
    }

    fn retirement(&self, volume: usize) -> Option<Step> {
        let spec = &self.cache.standbys[volume].as_ref()?.spec;
        let is_due = !spec.is_claim_deleted && self.cache.nodes[host_number(&spec.primary)].down_since.is_none();
        is_due.then(|| Step::Write(Box::new(retire(spec))))
    }

    fn member(&self, volume: usize) -> Member {
        let stored = self.cache.volumes[volume];
        let local_pod = self.cache.pod.filter(|pod| pod.host == stored.host);
        Member {
            object: self.cache.standbys[volume].clone(),
            volume: Volume {
                node: node_name(stored.host),
                is_held: stored.is_held,
                has_stranded_pods: self.cache.pod != local_pod,
                pod_addresses: local_pod.iter().map(|pod| pod.uid.to_string()).collect(),
                ..Volume::default()
            },
        }
    }
}
