//! Sums the members' states into the status of the hub's workload, such that clients which wait for a rollout work.

use super::summary::Summary;
use super::{Cluster, copies, history, policies};
use crate::failures;
use crate::kinds::Kind;
use crate::objects::Object;
use crate::views::{Condition, WorkloadStatus};
use jiff::Timestamp;
use kubus_proto::json::number;
use kubus_proto::rollout::DEADLINE_EXCEEDED;
use kubus_proto::time::timestamp;
use kubus_why::rollout::{MEMBER_FAILED, MEMBER_UNREACHABLE, PODS_FAILING, PodFailure};
use serde_json::{Value, json};

/// The condition that describes each cluster's part. `kubus why` and the dashboard show it.
pub const PLACED: &str = "Placed";
/// The condition whose message is only the names of those clusters, separated by commas. A built-in kind's status has no
/// field for them, and an annotation would not survive `kubectl replace`.
const CLUSTERS: &str = "PlacedClusters";
pub const REFUSED: &str = "Refused";

/// One cluster's part of a workload.
pub struct Share<'a> {
    pub cluster: &'a Cluster<'a>,
    pub copy: Option<&'a Object>,
    /// The replicas that the policy gives it.
    pub assigned: i64,
    /// The same, unless an autoscaler in the cluster decides.
    pub replicas: i64,
    /// The replicas beyond those, which it cannot create or schedule.
    pub parked: i64,
    /// Whether the copy has the hub's current template.
    pub is_current: bool,
    /// Whether no write to the copy is planned or under way.
    pub is_settled: bool,
    /// Whether its override is still being reviewed.
    pub is_undecided: bool,
    /// Whether the policy no longer selects the cluster.
    pub is_leaving: bool,
    /// Whether replicas are missing, and waiting will not start them.
    pub is_short: bool,
    pub problem: Option<String>,
    pub remark: Option<String>,
}

/// The clusters that the hub last reported a workload in. `message_of` returns the message of one of its conditions.
pub fn locations<'a>(message_of: impl Fn(&str) -> Option<&'a str>) -> Vec<&'a str> {
    let mut names: Vec<&str> = match message_of(CLUSTERS) {
        Some(names) => names.split(',').collect(),
        // A status that release 0.5.0 stored may be the only record of a failed member's Job or data.
        None => {
            let parts = message_of(PLACED).unwrap_or_default().split("; ");
            parts.filter_map(|part| part.split([':', ' ']).next()).collect()
        }
    };
    names.retain(|name| !name.is_empty());
    names
}

/// Whether the hub last reported a workload in a cluster.
pub fn was_in(source: &Object, cluster: &str) -> bool {
    locations(|name| source.condition(name).map(|condition| condition.message.as_str())).contains(&cluster)
}

/// The status fields for all, updated, ready and available pods.
fn fields(kind: Kind) -> [&'static str; 4] {
    match kind {
        Kind::DaemonSet => ["currentNumberScheduled", "updatedNumberScheduled", "numberReady", "numberAvailable"],
        _ => ["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"],
    }
}

fn pod_counts(workload: &Object) -> [i64; 4] {
    let status = &workload.workload.status;
    match workload.kind {
        Kind::DaemonSet => [
            status.current_number_scheduled,
            status.updated_number_scheduled,
            status.number_ready,
            status.number_available,
        ],
        _ => [status.replicas, status.updated_replicas, status.ready_replicas, status.available_replicas],
    }
}

pub fn available(workload: &Object) -> i64 {
    pod_counts(workload)[3]
}

/// Whether a workload may have pods of an earlier template.
pub fn has_old_pods(workload: &Object) -> bool {
    let [all, updated, ..] = pod_counts(workload);
    workload.kind.has_rollouts() && (!workload.is_observed() || updated < all)
}

impl<'a> Share<'a> {
    pub fn new(cluster: &'a Cluster<'a>, copy: Option<&'a Object>) -> Self {
        let replicas = copy.map_or(0, |copy| copy.workload.replicas());
        Self {
            cluster,
            copy,
            assigned: replicas,
            replicas,
            parked: 0,
            is_current: false,
            is_settled: false,
            is_undecided: false,
            is_leaving: false,
            is_short: false,
            problem: None,
            remark: None,
        }
    }

    /// Whether the hub's status includes it.
    fn is_counted(&self) -> bool {
        !self.is_leaving && !self.cluster.has_failed()
    }

    /// Whether the copy's status is about the hub's current template.
    fn is_observed(&self) -> bool {
        self.is_current && self.copy.is_some_and(Object::is_observed)
    }

    fn wanted(&self, kind: Kind) -> i64 {
        let nodes = self.copy.map_or(0, |copy| copy.workload.status.desired_number_scheduled);
        if kind.has_replicas() { self.replicas } else { nodes }
    }

    fn counts(&self) -> [i64; 4] {
        let [all, updated, ready, available] = self.copy.map(pod_counts).unwrap_or_default();
        // A replica that was refused has no pod to subtract.
        let uncreated = self.copy.map_or(0, |copy| copy.workload.replicas() - all);
        let parked = self.parked - uncreated.clamp(0, self.parked);
        let all = (all - parked).max(ready);
        [all, if self.is_observed() { (updated - parked).max(0) } else { 0 }, ready, available]
    }

    pub fn is_complete(&self, kind: Kind) -> bool {
        let Some(copy) = self.copy.filter(|_| kind.has_rollouts()) else { return self.is_current };
        let [all, updated, _, available] = self.counts();
        let wanted = self.wanted(kind);
        let strategy = &copy.workload.spec.update_strategy;
        let keeps_old_pods = strategy.r#type == "OnDelete" || copy.workload.spec.paused;
        let exempt = if keeps_old_pods { wanted } else { strategy.rolling_update.partition };
        self.is_observed() && all == wanted && updated + exempt >= wanted && available >= wanted
    }

    fn has_stalled(&self, kind: Kind) -> bool {
        let progress = self.copy.and_then(|copy| copy.condition("Progressing")).filter(|_| self.is_observed());
        progress.is_some_and(|progress| progress.reason == DEADLINE_EXCEEDED) && !self.is_complete(kind)
    }

    /// Why its pods fail. Those that cannot start there, and run elsewhere instead, are no failure.
    fn pod_failure(&self, kind: Kind) -> Option<&'a PodFailure> {
        let copy = self.copy.filter(|_| self.is_current && self.cluster.is_ready())?;
        let is_missed = self.parked == 0 && !self.is_complete(kind);
        failures::of_copy(self.cluster.mirror, copy).filter(|failure| failure.is_of_started_pod() || is_missed)
    }

    fn describe(&self, kind: Kind) -> String {
        let Cluster { name, state, fault, .. } = self.cluster;
        let [_, updated, _, available] = self.counts();
        let job =
            |copy: &Object| ["Complete", "Failed"].into_iter().find(|end| copy.has_condition(end)).unwrap_or("Running");
        let mut text = match &self.problem {
            _ if !self.cluster.is_ready() => format!("{name} is {state:?}: {fault}"),
            Some(problem) => format!("{name}: {problem}"),
            None if kind == Kind::Job => {
                format!("{name}: {}", self.copy.filter(|_| self.is_current).map_or("Pending", job))
            }
            None if self.is_leaving => format!("{name}: {available} available"),
            None if self.has_stalled(kind) => {
                format!("{name}: the rollout exceeded its deadline with {updated} updated")
            }
            None => format!("{name}: {available} of {} available, {updated} updated", self.wanted(kind)),
        };
        text.extend(self.remark.iter().filter(|_| self.problem.is_none()).map(|remark| format!(", and {remark}")));
        policies::shortened(&text).replace(';', ",")
    }
}

/// A condition, with the time of the object's condition if that has the same status.
pub fn condition(object: &Object, name: &str, is_true: bool, reason: &str, message: &str, now: Timestamp) -> Condition {
    let status = if is_true { "True" } else { "False" };
    let old = object.condition(name).filter(|old| old.status == status && !old.last_transition_time.is_empty());
    let time = old.map_or_else(|| timestamp(now), |old| old.last_transition_time.clone());
    Condition {
        r#type: name.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: time,
    }
}

/// Whether the object has these conditions, apart from their times.
pub fn has_conditions(object: &Object, wanted: &[Condition]) -> bool {
    fn content(condition: &Condition) -> [&String; 4] {
        [&condition.r#type, &condition.status, &condition.reason, &condition.message]
    }
    object.conditions.iter().map(content).eq(wanted.iter().map(content))
}

fn is_covered(source: &Object, shares: &[Share<'_>], is_divided: bool) -> bool {
    let counted = || shares.iter().filter(|share| share.is_counted());
    let surplus = counted().map(|share| share.assigned).sum::<i64>() - source.workload.replicas();
    // The others keep what an autoscaler does not run.
    let is_scaled_down = counted().any(|share| share.replicas < share.assigned);
    counted().count() > 0 && (!is_divided || surplus == 0 || (surplus > 0 && is_scaled_down))
}

/// Whether the selected clusters run all that they should.
pub fn is_complete(source: &Object, shares: &[Share<'_>], is_divided: bool) -> bool {
    is_covered(source, shares, is_divided)
        && shares.iter().filter(|share| share.is_counted()).all(|share| share.is_complete(source.kind))
}

/// Whether the other clusters run their parts, and a failed one has replicas that cannot move.
fn waits_only_for_failed_member(kind: Kind, shares: &[Share<'_>]) -> bool {
    shares.iter().any(|share| share.cluster.has_failed() && !share.is_leaving && share.assigned > 0)
        && shares.iter().filter(|share| share.is_counted()).all(|share| share.is_complete(kind))
}

/// Whether a cluster is unreachable, and no other has a rollout of its own to finish. A guard keeps such a release.
fn waits_only_for_unreachable_member(kind: Kind, counted: &[&Share<'_>]) -> bool {
    let is_rolling_out = |share: &&Share<'_>| share.cluster.is_ready() && share.is_current && !share.is_complete(kind);
    counted.iter().any(|share| !share.cluster.is_ready()) && !counted.iter().any(is_rolling_out)
}

/// The status of a workload that the hub's own controllers have not seen yet.
pub fn empty(kind: Kind) -> Value {
    let mut status = json!({"conditions": []});
    if kind.has_rollouts() {
        fields(kind).into_iter().chain(["observedGeneration"]).for_each(|field| status[field] = 0.into());
    }
    let others: &[&str] = match kind {
        Kind::StatefulSet => &["currentReplicas", "currentRevision", "updateRevision"],
        Kind::Job => &["active", "succeeded", "failed"],
        _ => &[],
    };
    others.iter().for_each(|field| status[field] = Value::Null);
    status
}

pub fn summarize(source: &Object, shares: &[Share<'_>], is_divided: bool, now: Timestamp) -> Summary {
    let kind = source.kind;
    let counted: Vec<&Share<'_>> = shares.iter().filter(|share| share.is_counted()).collect();
    let is_complete = is_complete(source, shares, is_divided);
    let has_stalled = counted.iter().any(|share| share.has_stalled(kind));
    let reason = match () {
        () if shares.iter().any(|share| share.problem.is_some()) => REFUSED,
        () if has_stalled => DEADLINE_EXCEEDED,
        () if waits_only_for_unreachable_member(kind, &counted) => MEMBER_UNREACHABLE,
        () if counted.is_empty() => "NoCluster",
        () if !is_complete && waits_only_for_failed_member(kind, shares) => MEMBER_FAILED,
        () if counted.iter().any(|share| share.is_short) => "ReplicasMissing",
        () if is_complete && !shares.iter().any(|share| share.is_leaving && share.copy.is_some()) => "Complete",
        () => "Progressing",
    };
    let parts: Vec<String> = shares.iter().map(|share| share.describe(kind)).collect();
    let mut conditions = vec![condition(source, PLACED, reason == "Complete", reason, &parts.join("; "), now)];
    let mut status = match kind {
        Kind::CronJob => return cron_job(source, shares),
        Kind::Job => job(source, &counted, &mut conditions, now),
        _ => pods(source, &counted, is_divided),
    };
    if kind == Kind::Deployment {
        // A member counts its parked replicas as missing.
        let has_minimum = |share: &&Share<'_>| {
            share.copy.is_some_and(|copy| copy.has_condition("Available"))
                || share.parked > 0 && share.is_complete(kind)
        };
        let is_available = is_covered(source, shares, is_divided) && counted.iter().all(has_minimum);
        let available = if is_available { "MinimumReplicasAvailable" } else { "MinimumReplicasUnavailable" };
        let progress = match () {
            () if has_stalled => DEADLINE_EXCEEDED,
            () if is_complete => "NewReplicaSetAvailable",
            () => "ReplicaSetUpdated",
        };
        conditions.push(condition(source, "Available", is_available, available, "", now));
        conditions.push(condition(source, "Progressing", !has_stalled, progress, "", now));
    }
    let failures = counted.iter().filter_map(|share| Some((share.pod_failure(kind)?, share.cluster.name)));
    if let Some((failure, cluster)) = failures.min_by_key(|(failure, _)| failure.kind) {
        let message = policies::shortened(&format!("in {cluster}, {}", failure.message));
        conditions.push(condition(source, PODS_FAILING, true, failure.kind.reason(), &message, now));
    }
    let names: Vec<&str> = shares.iter().map(|share| share.cluster.name).collect();
    conditions.push(condition(source, CLUSTERS, true, "Recorded", &names.join(","), now));
    status.conditions = Some(conditions);
    status
}

fn pods(source: &Object, shares: &[&Share<'_>], is_divided: bool) -> Summary {
    let kind = source.kind;
    let desired = source.workload.replicas();
    let counts = [0, 1, 2, 3].map(|index| {
        let differences = shares.iter().map(|share| share.counts()[index] - share.replicas);
        let count: i64 = match differences.clone().max().filter(|most| index == 0 && *most > 0) {
            // What a member's autoscaler adds or removes is no progress of a rollout.
            _ if is_divided || !kind.has_replicas() => {
                shares.iter().zip(differences).map(|(share, difference)| (share.assigned + difference).max(0)).sum()
            }
            // Helm would take a sum of duplicates for surplus pods, so these are the counts of the cluster that lags most.
            Some(surplus) => desired + surplus,
            None => differences.min().map_or(0, |least| (desired + least.min(0)).max(0)),
        };
        count.min(shares.iter().map(|share| share.counts()[index]).sum())
    });
    let [all, updated, ready, available] = counts;
    let are_observed = shares.iter().all(|share| share.is_observed());
    if kind == Kind::DaemonSet {
        // Until then, the sum lacks some clusters' nodes.
        let is_whole = !shares.is_empty() && are_observed;
        let generation = if is_whole { source.meta.generation } else { source.workload.status.observed_generation };
        return Summary {
            observed_generation: Some(generation),
            desired_number_scheduled: Some(shares.iter().map(|share| share.wanted(kind)).sum()),
            current_number_scheduled: Some(all),
            updated_number_scheduled: Some(updated),
            number_ready: Some(ready),
            number_available: Some(available),
            ..Summary::default()
        };
    }
    let mut status = Summary {
        observed_generation: Some(source.meta.generation),
        replicas: Some(all),
        updated_replicas: Some(updated),
        ready_replicas: Some(ready),
        available_replicas: Some(available),
        ..Summary::default()
    };
    if kind == Kind::StatefulSet {
        let update = history::revision_name(source, history::template_of(source));
        // Clients take equal revisions for the end of a rollout.
        let is_updated = updated >= desired && all == updated && are_observed;
        let earlier =
            Some(&source.workload.status.current_revision).filter(|name| !name.is_empty() && **name != update);
        let earlier = earlier.cloned().unwrap_or_else(|| format!("{}-earlier", source.meta.name));
        status.current_revision = Some(if is_updated { update.clone() } else { earlier });
        status.current_replicas = Some(if is_updated { updated } else { (all - updated).max(0) });
        status.update_revision = Some(update);
    }
    status
}

/// A Job is complete when all copies are, and has failed when one has.
fn job(source: &Object, shares: &[&Share<'_>], conditions: &mut Vec<Condition>, now: Timestamp) -> Summary {
    let of_source = |share: &&Share<'_>| share.copy.is_some_and(|copy| !copies::has_other_source(copy, source));
    let copies: Vec<_> =
        shares.iter().copied().filter(of_source).filter_map(|share| Some((share.cluster.name, share.copy?))).collect();
    let statuses = || copies.iter().map(|(_, copy)| &copy.workload.status);
    let is_everywhere = !copies.is_empty() && copies.len() == shares.len();
    let mut status = Summary {
        active: Some(statuses().map(|status| number(&status.active)).sum()),
        failed: Some(statuses().map(|status| status.failed).sum()),
        succeeded: Some(statuses().map(|status| status.succeeded).min().filter(|_| is_everywhere).unwrap_or(0)),
        start_time: statuses().chain([&source.workload.status]).filter_map(|status| status.start_time.clone()).min(),
        ..Summary::default()
    };
    let failed = copies.iter().find(|(_, copy)| copy.has_condition("Failed"));
    if let Some((cluster, failure)) = failed.and_then(|(cluster, copy)| Some((cluster, copy.condition("Failed")?))) {
        let message = format!("in {cluster}: {}", failure.message);
        conditions.push(condition(source, "Failed", true, &failure.reason, &message, now));
        status.active = Some(0);
    } else if is_everywhere && copies.iter().all(|(_, copy)| copy.has_condition("Complete")) {
        conditions.push(condition(source, "Complete", true, "CompletionsReached", "", now));
        status.completion_time = statuses().filter_map(|status| status.completion_time.clone()).max();
    }
    status
}

fn cron_job(source: &Object, shares: &[Share<'_>]) -> Summary {
    let latest = |time: fn(&WorkloadStatus) -> &Option<String>| {
        let all = shares.iter().filter_map(|share| share.copy).chain([source]);
        all.filter_map(|object| time(&object.workload.status).clone()).max()
    };
    Summary {
        last_schedule_time: latest(|status| &status.last_schedule_time),
        last_successful_time: latest(|status| &status.last_successful_time),
        ..Summary::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_read_from_the_record_or_a_status_of_release_0_5() {
        let placed = "east: 1 of 1 available, 1 updated; west is Failed: no response";
        for (record, expected) in
            [(Some("north,hub"), &["north", "hub"][..]), (Some(""), &[]), (None, &["east", "west"])]
        {
            assert_eq!(locations(|name| if name == PLACED { Some(placed) } else { record }), expected);
        }
    }
}
