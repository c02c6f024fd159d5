//! Places one workload, and takes it out of the clusters that its policy no longer selects.

use super::policies::Policy;
use super::replicas::{self, Count};
use super::status::{self, Share};
use super::{
    Blocked, Cluster, Operation, Plan, Progress, batch, copies, dependencies, history, on_hub, prerequisites, restore,
    shortfall, stateful,
};
use crate::api::{HUB, Replicas, Rollout};
use crate::body::Drift;
use crate::client::Propagation;
use crate::health::State;
use crate::kinds::Kind;
use crate::objects::{Key, Object};
use kubus_proto::json::items;
use serde_json::json;

/// One workload and its policy.
struct Placement<'p, 'a> {
    policy: &'p Policy<'a>,
    key: &'p Key,
    source: &'p Object,
    /// Why it gets no new copy, and loses none.
    obstacle: Option<String>,
    /// What a paused Deployment runs.
    before_pause: Option<Object>,
    /// Whether it runs in only some of the policy's clusters.
    is_chosen: bool,
    /// Whether its division may change when the hub has seen all clusters.
    is_provisional: bool,
}

pub fn place<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, key: &Key, source: &Object, owned: &[&'a Object]) {
    let view = plan.view;
    let mut selected = policy.clusters.clone();
    if source.is_finished_job() {
        return selected.iter().for_each(|cluster| plan.keep(cluster, copies::key_in(cluster.name, key)));
    }
    let choice = batch::choose(plan, policy, key, source);
    let is_chosen = choice.is_some();
    if let Some(choice) = choice {
        plan.report(policy).problems.extend(choice.as_ref().err().map(|why| format!("{key}: {why}")));
        selected = choice.unwrap_or_default();
    }
    let others = view.clusters.iter().filter(|cluster| selected.iter().all(|other| other.name != cluster.name));
    let mut leaving: Vec<_> = others.filter(|cluster| plan.may_hold(cluster, key, source)).collect();
    // Moving a Job would run it twice.
    if key.kind == Kind::Job && !leaving.is_empty() {
        selected.retain(|cluster| plan.may_hold(cluster, key, source));
        selected.append(&mut leaving);
    }
    let mut placement = Placement {
        policy,
        key,
        source,
        obstacle: stateful::obstacle(plan, policy, key, source, &leaving),
        before_pause: history::before_pause(source, owned),
        is_chosen,
        is_provisional: false,
    };
    if let Some(why) = &placement.obstacle {
        plan.report(policy).problems.insert(format!("{key}: {why}"));
    }
    // No copy is written before the mark, and with an obstacle the hub's own controllers go on running it.
    if source.placement() != Some(&policy.key.name) {
        plan.frozen.insert(key.clone());
        let may_mark = placement.obstacle.is_none() || source.placement().is_some();
        if let Some(why) = may_mark.then(|| on_hub::mark(plan, source, Some(&policy.key.name))).flatten() {
            plan.report(policy).problems.insert(format!("{key}: the hub refuses to mark it as placed: {why}"));
        }
        return;
    }
    let is_divided = key.kind.has_replicas() && policy.spec.replicas != Replicas::Duplicate;
    let counts =
        (is_divided && placement.obstacle.is_none()).then(|| replicas::divide(plan, policy, key, source)).flatten();
    let is_unknown = counts.is_none() || selected.iter().any(|cluster| cluster.state == State::Unreachable);
    placement.is_provisional = is_divided && placement.obstacle.is_none() && is_unknown;
    let mut shares = Vec::new();
    let mut has_turn = true;
    for (index, cluster) in selected.into_iter().enumerate() {
        let unchanged =
            Count { wanted: plan.copy_in(cluster, key).map_or(0, |old| old.workload.replicas()), parked: 0 };
        let count = is_divided.then(|| counts.as_ref().map_or(unchanged, |counts| counts[index]));
        let share = placement.apply(plan, cluster, count, has_turn);
        let is_gate = policy.spec.rollout == Rollout::Sequential && key.kind.has_rollouts() && !cluster.has_failed();
        has_turn &= !is_gate || share.is_complete(key.kind);
        shares.push(share);
    }
    if key.kind.has_replicas() {
        shortfall::report(plan, policy, source, &mut shares, counts.is_some());
    }
    let is_complete = status::is_complete(source, &shares, is_divided);
    let departures: Vec<_> =
        leaving.iter().map(|cluster| placement.leave(plan, cluster, &shares, is_complete)).collect();
    if on_hub::has_earlier_pods(owned) {
        match placement.awaited(plan, HUB, None, &shares, is_complete) {
            Some(what) => _ = plan.report(policy).problems.insert(format!("{key} stays on the hub until {what}")),
            None if plan.hand_over(key) => on_hub::delete_earlier_pods(plan, source, owned),
            None => {}
        }
    }
    shares.extend(departures);
    on_hub::placed(plan, source, &shares, is_divided, owned);
}

impl<'a> Placement<'_, 'a> {
    /// Writes the copy in a selected cluster. `count` is its part of divided replicas.
    fn apply(&self, plan: &mut Plan<'a>, cluster: &'a Cluster<'a>, count: Option<Count>, has_turn: bool) -> Share<'a> {
        let Self { policy, key, source, .. } = *self;
        plan.keep(cluster, copies::key_in(cluster.name, key));
        let old = plan.copy_in(cluster, key);
        let first = self.before_pause.as_ref().filter(|_| !old.is_some_and(Object::has_replica_set));
        let mut copy = copies::copy(plan, policy, cluster.name, key, first.unwrap_or(source));
        let whole = copy.as_ref().ok().and_then(|copy| copy.replicas).unwrap_or(source.workload.replicas());
        let Count { wanted: assigned, parked } = count.unwrap_or(Count { wanted: whole, parked: 0 });
        let mut share = Share { assigned, replicas: assigned, parked, ..Share::new(cluster, old) };
        if let Some(old) = old.filter(|old| assigned > 0 && replicas::is_autoscaled(cluster, old)) {
            share.replicas = old.workload.replicas();
            share.parked = 0;
            share.remark =
                (share.replicas < assigned).then(|| format!("its autoscaler runs fewer than its {assigned} replicas"));
        }
        let retains_claims =
            count.is_some() || old.is_some_and(|old| stateful::is_shrunk_by_policy(source, old, share.replicas));
        if retains_claims {
            copy = copy.map(|copy| stateful::retaining_claims(plan, policy, key, copy));
        }
        share.is_undecided = matches!(copy, Err(Blocked::Pending));
        if let Ok(copy) = &mut copy {
            copy.replicas = key.kind.has_replicas().then_some(share.replicas + share.parked);
            match old.filter(|old| !old.is_deleting()).and_then(|old| copy.drift(old)) {
                Some(Drift::None) => share.is_current = true,
                Some(Drift::Retained(path)) => {
                    share.is_current = true;
                    share.remark = Some(format!("a controller there has set {path}"));
                }
                Some(Drift::Edited(path)) => share.remark = Some(format!("{path} was changed there")),
                None => {}
            }
        }
        if share.parked > 0 {
            share.remark = Some(match old.filter(|old| shortfall::refused(plan, cluster, old) > 0) {
                Some(old) => format!("{} more cannot be created there: {}", share.parked, shortfall::cause(old)),
                None => format!("{} more cannot be scheduled there", share.parked),
            });
        }
        if let Some(why) = self.obstacle.as_ref().filter(|_| old.is_none()) {
            share.problem = Some(why.clone());
        } else if cluster.is_ready() {
            let mut dependencies = Ok(());
            let progress = copy.and_then(|copy| {
                restore::check_creation(plan, cluster, key, source)?;
                plan.namespace(cluster, &key.namespace)?;
                dependencies = dependencies::follow(plan, policy, cluster, key, &copy.body);
                if let Some(running) = &self.before_pause {
                    // Each dependency reports its own problem.
                    _ = dependencies::follow(plan, policy, cluster, key, running.body());
                }
                if cluster.name != HUB {
                    prerequisites::check(plan, policy, cluster, key, &copy.body);
                }
                self.check_hold(plan, cluster, &copy, count.is_some())?;
                let may_write = old.is_some() || stateful::is_recorded(plan, source, cluster, self.is_chosen);
                let is_configured = dependencies != Err(Blocked::Pending)
                    && !dependencies::lacks_configuration(plan, cluster, &copy.body);
                if has_turn && may_write && is_configured {
                    return plan.put(cluster, &copy);
                }
                // Until the whole copy is written, it has its earlier retention policy.
                let loses_claims = |old: &Object| {
                    retains_claims
                        && stateful::scaling_deletes_claims(old)
                        && copy.replicas < old.workload.spec.replicas
                };
                old.filter(|old| !loses_claims(old)).map_or(Ok(()), |old| plan.scale(cluster, old, copy.replicas))
            });
            share.is_settled =
                progress.is_ok() && !plan.view.queue.is_in_flight(cluster.name, &copies::key_in(cluster.name, key));
            let problem = progress.clone().err().and_then(Blocked::problem);
            let report = plan.report(policy);
            if let Err(blocked) = progress {
                report.add_copy_problem(key, cluster.name, blocked);
            }
            report.notes.extend(share.remark.iter().map(|remark| format!("{key} in {}: {remark}", cluster.name)));
            share.problem = problem.or(dependencies.err().and_then(Blocked::problem));
        }
        share
    }

    /// Fails while the copy is held after a restore. It still gets a failed member's replicas.
    fn check_hold(
        &self,
        plan: &mut Plan<'a>,
        cluster: &Cluster<'a>,
        copy: &copies::Copy,
        is_divided: bool,
    ) -> Progress {
        let progress = restore::check_update(plan, cluster, copy, !self.is_provisional);
        if progress.is_err()
            && is_divided
            && self.policy.has_failed_cluster()
            && let Some(old) = cluster.get(&copy.key)
            && let replicas = copy.replicas.min(old.stamp.replicas.or(copy.replicas))
            && replicas > old.workload.spec.replicas
        {
            let patch = json!({"metadata": {"uid": old.meta.uid}, "spec": {"replicas": replicas}});
            plan.request_despite_hold(cluster.name, &copy.key, Operation::Patch(patch));
        }
        progress
    }

    /// What the pods in the cluster `from` wait for before they go. `old` is their workload, unless that is the source.
    fn awaited(
        &self,
        plan: &Plan<'a>,
        from: &str,
        old: Option<&Object>,
        shares: &[Share<'a>],
        is_complete: bool,
    ) -> Option<String> {
        let kind = self.key.kind;
        let targets = || shares.iter().filter(|share| !share.cluster.has_failed());
        // A DaemonSet without nodes, or a copy that an override scales to zero, is complete without serving.
        let is_idle =
            self.source.workload.spec.replicas == Some(0) || old.is_some_and(|old| status::available(old) == 0);
        let has_pods = is_idle || targets().any(|share| share.copy.is_some_and(|copy| status::available(copy) > 0));
        if self.obstacle.is_some() || !is_complete || !targets().all(|share| share.is_settled) {
            return Some("its replacement is available".to_owned());
        }
        if kind.has_rollouts() && !has_pods {
            return Some("its replacement has pods".to_owned());
        }
        let origin = plan.view.clusters.iter().find(|cluster| cluster.name == from)?;
        let is_needed = |key: &Key| {
            let is_there = origin.get(key).is_some_and(|object| from == HUB || object.is_of_hub(plan.view.id));
            is_there && (key.namespace == self.key.namespace || key.namespace.is_empty())
        };
        let mut unapplied = plan.unapplied.iter();
        let (cluster, key) =
            unapplied.find(|(cluster, key)| targets().any(|share| share.cluster.name == *cluster) && is_needed(key))?;
        Some(format!("{key} is applied in {cluster}"))
    }

    /// Deletes the copy in a cluster that is no longer selected, once the `shares` serve.
    fn leave(
        &self,
        plan: &mut Plan<'a>,
        cluster: &'a Cluster<'a>,
        shares: &[Share<'a>],
        is_complete: bool,
    ) -> Share<'a> {
        let key = self.key;
        plan.keep(cluster, copies::key_in(cluster.name, key));
        let mut share = Share { is_leaving: true, ..Share::new(cluster, plan.copy_in(cluster, key)) };
        let Some(old) = share.copy else { return share };
        let progress = match self.awaited(plan, cluster.name, Some(old), shares, is_complete) {
            _ if old.is_deleting() => retire(plan, cluster, key, old),
            Some(what) => Err(Blocked::Leaving(format!("it stays until {what}"))),
            None => retire(plan, cluster, key, old),
        };
        let why = progress.clone().err().and_then(Blocked::problem);
        if let Err(blocked) = progress
            && self.obstacle.is_none()
        {
            plan.report(self.policy).add_copy_problem(key, cluster.name, blocked);
        }
        share.problem.clone_from(&self.obstacle);
        share.remark = Some(why.unwrap_or_else(|| "it is being removed".to_owned()));
        share
    }
}

/// Deletes the copy of a workload whose replacement serves. It stays visible until its pods are gone.
pub fn retire<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>, source: &Key, old: &Object) -> Progress {
    if plan.is_held(cluster.name, old) {
        return Err(Blocked::Held);
    }
    if stateful::deletes_claims(old) && !old.is_deleting() {
        return Err(Blocked::Problem(
            "its claims would be deleted with it; to accept that, delete it there".to_owned(),
        ));
    }
    plan.handing_over.insert((cluster.name, source.namespace.clone()));
    // Its replacement starts the next Job, and a running one may finish.
    if old.kind == Kind::CronJob && !old.workload.spec.suspend {
        let patch = json!({"metadata": {"uid": old.meta.uid}, "spec": {"suspend": true}});
        return Err(plan.request(cluster.name, &old.key(), Operation::Patch(patch)));
    }
    if !plan.hand_over(source) {
        return Err(Blocked::Pending);
    }
    if items(&old.workload.status.active).next().is_some() {
        return Err(Blocked::Leaving("it stays until its Jobs have finished".to_owned()));
    }
    Err(plan.delete(cluster.name, old, Propagation::Foreground))
}
