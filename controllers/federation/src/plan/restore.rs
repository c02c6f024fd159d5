//! Holds what may be newer in a member than on a restored hub.
//!
//! Each restore begins an epoch, and the hub changes only copies with the current one in their stamp. A copy gets that
//! when it equals what the hub would write, or when the operator overwrites it. The others are listed as differences.

use super::copies::{self, Copy};
use super::{Blocked, Cluster, Operation, Plan, Progress, View, cleanup, fields, stateful};
use crate::api::{BUDGET, Change, Difference, HASH, HUB, NAMESPACE, POLICY, RELEASED, REWOUND, Replicas, SOURCE};
use crate::kinds::Kind;
use crate::objects::{Key, Object};
use crate::stamp::Stamp;
use jiff::Timestamp;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

pub const HELD: &str = "it is held, because the hub was restored and differs; see: kubus federation status";

/// What one plan has found in one member.
#[derive(Default)]
pub struct Comparison {
    pub differences: BTreeMap<Key, Difference>,
    /// Whether something could not be compared yet.
    pub is_partial: bool,
    visited: BTreeSet<Key>,
}

fn own_namespace() -> Key {
    Key::new(Kind::Namespace, "", NAMESPACE)
}

pub fn epoch(view: &View<'_>) -> u64 {
    let rewound = view.hub.get(&own_namespace()).and_then(|namespace| namespace.annotation(REWOUND)?.parse().ok());
    view.epoch.max(rewound.unwrap_or(0))
}

/// Begins an epoch if a copy is ahead of the hub's store, as after the rollback of a disk. Returns whether one is.
pub fn detect_rewind(plan: &mut Plan<'_>) -> bool {
    let view = plan.view;
    let is_ahead = |copy: &Object| {
        copy.stamp.epoch == plan.epoch && copy.stamp.revision > view.revision && copy.is_of_hub(view.id)
    };
    let mut members = view.clusters.iter().filter(|cluster| cluster.name != HUB && cluster.is_ready());
    let is_rewound = members.any(|cluster| cluster.mirror.objects.values().any(|copy| is_ahead(copy)));
    if is_rewound {
        let epoch = view.now.as_second().unsigned_abs().max(plan.epoch + 1);
        let patch = json!({"metadata": {"annotations": {REWOUND: epoch.to_string()}}});
        plan.write(HUB, &own_namespace(), Operation::Patch(patch));
    }
    is_rewound
}

impl<'a> Plan<'a> {
    /// The stamp for a write of this plan, with the other fields of `content`.
    pub fn stamp(&self, content: Stamp) -> Stamp {
        Stamp { epoch: self.epoch, revision: self.view.revision, ..content }
    }

    /// Whether it is a copy from before the hub's last restore, which no write may change.
    pub fn is_held(&self, cluster: &str, copy: &Object) -> bool {
        let has = |name| copy.annotation(name).is_some();
        copy.stamp.epoch != self.epoch
            && cluster != HUB
            && copy.is_of_hub(self.view.id)
            && (has(SOURCE) || (has(POLICY) && has(HASH)))
    }

    pub fn comparison(&mut self, cluster: &Cluster<'a>) -> &mut Comparison {
        self.comparisons.entry(cluster.name).or_default()
    }

    pub fn may_overwrite(&self, cluster: &Cluster<'a>, key: &Key) -> bool {
        let consent = cluster.spec.overwrite.as_ref();
        consent.is_some_and(|consent| consent.epoch == self.epoch && consent.objects.contains(&key.id()))
    }

    /// Ends the hold of a copy, which then belongs to the source with this UID.
    fn accept(&mut self, cluster: &Cluster<'a>, old: &Object, source_uid: Option<&str>) -> Blocked {
        let patch = json!({"metadata": {"uid": old.meta.uid, "annotations": {SOURCE: source_uid}}});
        let patch = self.stamp(old.stamp.clone()).added_to(patch);
        self.request_despite_hold(cluster.name, &old.key(), Operation::Patch(patch))
    }

    fn hold(&mut self, cluster: &Cluster<'a>, old: &Object, difference: Difference) -> Blocked {
        let key = old.key();
        if self.may_overwrite(cluster, &key) {
            return self.accept(cluster, old, old.annotation(SOURCE));
        }
        let difference = Difference { replicas: whole_replicas(self, old), ..difference };
        self.comparison(cluster).differences.insert(key, difference);
        Blocked::Held
    }
}

/// The replicas that a copy's source had.
fn whole_replicas(plan: &Plan<'_>, old: &Object) -> Option<i64> {
    let own = old.body().replicas?;
    let is_divided = plan.policies.of_copy(old).is_some_and(|policy| policy.spec.replicas != Replicas::Duplicate);
    let copies = plan.view.clusters.iter().filter_map(|cluster| plan.copy_in(cluster, &old.key()));
    old.stamp.replicas.or(Some(if is_divided { copies.map(|copy| copy.workload.replicas()).sum() } else { own }))
}

/// Fails if a member lacks an object of the backup, which may have been deleted or moved since.
pub fn check_creation<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>, key: &Key, source: &Object) -> Progress {
    let epoch = plan.epoch;
    if epoch == 0 || cluster.get(key).is_some() {
        return Ok(());
    }
    let is_restored = |object: &Object| {
        object.meta.creation_timestamp.parse::<Timestamp>().unwrap_or_default().as_second().unsigned_abs() < epoch
    };
    let member = plan.view.hub.get(&Key::new(Kind::MemberCluster, "", cluster.name));
    let is_open = member.is_some_and(|member| member.json["status"]["completeEpoch"] != epoch && is_restored(member));
    if !is_open || !is_restored(source) || plan.may_overwrite(cluster, key) {
        return Ok(());
    }
    let listed = plan.mirror_kind(cluster, key.kind);
    plan.comparison(cluster).is_partial |= listed == Err(Blocked::Pending);
    listed?;
    let holder = plan.view.clusters.iter().find(|other| other.name != HUB && plan.copy_in(other, key).is_some());
    let (detail, obstacle) = match (holder, plan.view.clusters.iter().find(|other| !other.is_ready())) {
        (Some(other), _) => {
            (format!("it is missing, and {} has it", other.name), "apply the latest version of its policy")
        }
        (None, Some(other)) => {
            (format!("it is missing, and {} may have it", other.name), "wait until that member is Ready")
        }
        (None, None) => ("only the hub has it".to_owned(), "delete it on the hub, or apply its latest policy"),
    };
    let difference = Difference { obstacle: obstacle.to_owned(), ..Difference::new(key, Change::Create, &detail) };
    plan.comparison(cluster).differences.insert(key.clone(), difference);
    Err(Blocked::Held)
}

/// Fails while the member's object is held. `is_final` means that the copy's replica count is not provisional.
pub fn check_update<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>, copy: &Copy, is_final: bool) -> Progress {
    let Some(old) = cluster.get(&copy.key).filter(|old| plan.is_held(cluster.name, old)) else { return Ok(()) };
    let Some(origin) = &copy.origin else { return Ok(()) };
    plan.comparison(cluster).visited.insert(copy.key.clone());
    let has_same_body = old.stamp.digest == origin.digest
        || old.annotation(HASH) == Some(&copy.hash)
        || old.body().digest == origin.digest;
    let here = old.workload.replicas();
    let wanted = copy.replicas.unwrap_or(here);
    let mut obstacle = adoption_obstacle(plan, cluster, old);
    let field = || match fields::first_difference(&copy.body.json, &old.body().json) {
        path if path.ends_with(BUDGET) => "minAvailable or maxUnavailable differs".to_owned(),
        path => format!("{path} differs"),
    };
    let detail = match old.stamp.replicas.zip(origin.replicas) {
        Some((was, is)) if was != is && has_same_body => format!("it was scaled to {was}, and the hub has {is}"),
        Some((was, is)) if was != is => format!("{}; it was also scaled to {was}, and the hub has {is}", field()),
        _ if !has_same_body => field(),
        _ if !is_final => return Err(Blocked::Pending),
        whole if wanted != here => {
            if whole.is_some() {
                obstacle = "apply the latest version of its policy".to_owned();
            }
            format!("it has {here} replicas there, and the hub would run {wanted}")
        }
        _ => return Err(plan.accept(cluster, old, Some(&origin.source_uid))),
    };
    let is_replaced = old.annotation(SOURCE).is_some_and(|uid| uid != origin.source_uid);
    let retention = &copy.body.json["spec"]["persistentVolumeClaimRetentionPolicy"];
    let is_shrunk = wanted < here || origin.replicas < old.stamp.replicas;
    let deletes_data = (is_replaced && has_data(old)) || (is_shrunk && retention["whenScaled"] == "Delete");
    let difference = Difference { obstacle, deletes_data, ..Difference::new(&copy.key, Change::Revert, &detail) };
    Err(plan.hold(cluster, old, difference))
}

/// An operator may delete data with a custom resource.
fn has_data(copy: &Object) -> bool {
    stateful::deletes_claims(copy) || (matches!(copy.kind, Kind::Other(_)) && !copy.json["status"].is_null())
}

/// What the operator must do instead of adopting a copy, or before that. Empty if it can be adopted.
fn adoption_obstacle<'a>(plan: &Plan<'a>, cluster: &Cluster<'a>, old: &Object) -> String {
    let key = old.key();
    let labels = &old.meta.labels;
    let mut policies = plan.policies.reaching(&key.namespace);
    // The hub would run a workload that no policy selects.
    policies.retain(|policy| {
        policy.selects_cluster(cluster.name) && (!key.kind.is_workload() || policy.selects(&key, labels))
    });
    if policies.is_empty() {
        missing_policy(old)
    } else if policies.iter().any(|policy| !policy.patches(cluster.name, &key, labels).is_empty()) {
        "apply its latest manifest and policy, because this copy has overrides".to_owned()
    } else {
        String::new()
    }
}

fn missing_policy(old: &Object) -> String {
    let name = old.annotation(POLICY).or(old.annotation(RELEASED)).unwrap_or("that placed it");
    format!("first apply the latest version of the policy {name}")
}

/// Lists the held copies that the hub has no reason to write.
pub fn compare_unwanted<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>) {
    let is_pending = plan.reports.values().any(|report| report.is_pending);
    plan.comparison(cluster).is_partial |= is_pending;
    let member = plan.view.hub.get(&Key::new(Kind::MemberCluster, "", cluster.name));
    if plan.epoch != 0 && member.is_some_and(|member| member.json["status"]["epoch"] != plan.epoch) {
        // The backup does not name the kinds that were first placed after it.
        let policies = plan.policies.all().filter(|policy| policy.selects_cluster(cluster.name));
        for kind in policies.flat_map(|policy| policy.kinds()).chain(Kind::GRANTED) {
            let listed = plan.mirror_kind(cluster, kind);
            plan.comparison(cluster).is_partial |= listed == Err(Blocked::Pending);
        }
    }
    for (key, old) in &cluster.mirror.objects {
        if !plan.is_held(cluster.name, old)
            || old.is_deleting()
            || !plan.is_shared(cluster, &key.namespace)
            || plan.comparison(cluster).visited.contains(key)
            || !cleanup::knows_sources(plan, key.kind)
        {
            continue;
        }
        let is_released = old.annotation(POLICY).is_none();
        let difference = match plan.view.hub.get(key) {
            _ if is_pending || plan.frozen.contains(key) => continue,
            // Nothing would be written to these.
            Some(source)
                if !copies::has_other_source(old, source)
                    && (source.is_finished_job()
                        || ((is_released || key.kind.holds_data()) && old.stamp.digest == source.body().digest)) =>
            {
                plan.accept(cluster, old, old.annotation(SOURCE));
                continue;
            }
            _ if is_released => continue,
            Some(_) => Difference {
                obstacle: missing_policy(old),
                ..Difference::new(key, Change::Withdraw, "the hub does not place it there")
            },
            None => Difference {
                obstacle: adoption_obstacle(plan, cluster, old),
                deletes_data: has_data(old),
                ..Difference::new(key, Change::Delete, "the hub does not have it")
            },
        };
        let change = if key.kind.holds_data() { Change::Release } else { difference.change };
        plan.hold(cluster, old, Difference { change, ..difference });
    }
}
