//! Sums the members' states into the status of the hub's workload, such that clients which wait for a rollout work.

use super::Cluster;
use crate::health::State;
use crate::kinds::Kind;
use crate::objects::condition;
use kubus_proto::internal::json::{items, number};
use serde_json::{Value, json};

/// The condition that lists each cluster's part. `kubus why` reads it.
pub const PLACED: &str = "Placed";
const DEADLINE_EXCEEDED: &str = "ProgressDeadlineExceeded";

/// One cluster's part of a workload.
pub struct Share<'a> {
    pub cluster: &'a Cluster<'a>,
    pub copy: Option<&'a Value>,
    pub replicas: i64,
    /// Whether the copy has the hub's current template.
    pub is_current: bool,
    pub problem: Option<String>,
}

pub struct Summary {
    /// The fields of the status; null for a kind without one.
    pub status: Value,
    pub is_complete: bool,
}

pub fn is_reported(kind: Kind) -> bool {
    kind.has_replicas() || kind == Kind::DaemonSet
}

/// The status fields for all, updated, ready and available pods.
fn fields(kind: Kind) -> [&'static str; 4] {
    match kind {
        Kind::DaemonSet => ["currentNumberScheduled", "updatedNumberScheduled", "numberReady", "numberAvailable"],
        _ => ["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"],
    }
}

impl Share<'_> {
    fn copy(&self) -> &Value {
        self.copy.unwrap_or(&Value::Null)
    }

    /// Whether the copy's status is about the hub's current template.
    fn is_observed(&self) -> bool {
        self.is_current
            && number(&self.copy()["status"]["observedGeneration"]) >= number(&self.copy()["metadata"]["generation"])
    }

    fn wanted(&self, kind: Kind) -> i64 {
        if kind.has_replicas() { self.replicas } else { number(&self.copy()["status"]["desiredNumberScheduled"]) }
    }

    fn counts(&self, kind: Kind) -> [i64; 4] {
        let [all, updated, ready, available] = fields(kind).map(|field| number(&self.copy()["status"][field]));
        [all, if self.is_observed() { updated } else { 0 }, ready, available]
    }

    pub fn is_complete(&self, kind: Kind) -> bool {
        let ([all, updated, _, available], wanted) = (self.counts(kind), self.wanted(kind));
        let strategy = &self.copy()["spec"]["updateStrategy"];
        let exempt =
            if strategy["type"] == "OnDelete" { wanted } else { number(&strategy["rollingUpdate"]["partition"]) };
        self.is_observed() && all == wanted && updated + exempt >= wanted && available >= wanted
    }

    fn has_stalled(&self) -> bool {
        self.is_observed() && condition(self.copy(), "Progressing")["reason"] == DEADLINE_EXCEEDED
    }

    fn describe(&self, kind: Kind) -> String {
        let ([_, updated, _, available], Cluster { name, state, fault, .. }) = (self.counts(kind), self.cluster);
        match &self.problem {
            _ if *state != State::Ready => format!("{name} is {state:?}: {}", fault.replace(';', ",")),
            Some(problem) => format!("{name}: {}", problem.replace(';', ",")),
            None if self.has_stalled() => format!("{name}: the rollout exceeded its deadline with {updated} updated"),
            None => format!("{name}: {available} of {} available, {updated} updated", self.wanted(kind)),
        }
    }
}

/// `wanted`, with the time of the object's condition if that has the same status.
pub fn timed(mut wanted: Value, object: &Value, now: jiff::Timestamp) -> Value {
    let old = items(&object["status"]["conditions"])
        .find(|old| old["type"] == wanted["type"] && old["status"] == wanted["status"]);
    let now = || now.strftime("%FT%TZ").to_string().into();
    wanted["lastTransitionTime"] = old.map_or_else(now, |old| old["lastTransitionTime"].clone());
    wanted
}

/// Whether the object has these conditions. A server may add empty fields.
pub fn has_conditions(object: &Value, wanted: &Value) -> bool {
    let is_same = |(old, new): (&Value, &Value)| {
        ["type", "status", "reason", "message"].iter().all(|field| old[field] == new[field])
    };
    let old = items(&object["status"]["conditions"]);
    old.len() == items(wanted).len() && old.zip(items(wanted)).all(is_same)
}

pub fn summarize(kind: Kind, source: &Value, shares: &[Share<'_>], is_divided: bool, now: jiff::Timestamp) -> Summary {
    let live = || shares.iter().filter(|share| share.cluster.state != State::Failed);
    if !is_reported(kind) {
        return Summary { status: Value::Null, is_complete: live().all(|share| share.is_current) };
    }
    let desired = number(&source["spec"]["replicas"]);
    let is_covered = live().count() > 0 && (!is_divided || live().map(|share| share.replicas).sum::<i64>() == desired);
    let is_complete = is_covered && live().all(|share| share.is_complete(kind));
    let has_stalled = live().any(Share::has_stalled);
    let mut status = json!({"observedGeneration": source["metadata"]["generation"]});
    for (index, field) in fields(kind).into_iter().enumerate() {
        let differences = || live().map(|share| share.counts(kind)[index] - share.replicas);
        status[field] =
            match (is_divided || !kind.has_replicas(), differences().max().filter(|most| index == 0 && *most > 0)) {
                (true, _) => live().map(|share| share.counts(kind)[index]).sum::<i64>(),
                // Helm would take a sum of duplicates for surplus pods, so these are the counts of the cluster that lags most.
                (false, Some(surplus)) => desired + surplus,
                (false, None) => differences().min().map_or(0, |least| (desired + least.min(0)).max(0)),
            }
            .into();
    }
    if kind == Kind::DaemonSet {
        status["desiredNumberScheduled"] = live().map(|share| share.wanted(kind)).sum::<i64>().into();
        // Until then, the sum lacks some clusters' nodes.
        if !is_covered || !live().all(Share::is_observed) {
            status["observedGeneration"] = source["status"]["observedGeneration"].clone();
        }
    }
    let reason = match () {
        () if is_complete => "Complete",
        () if live().any(|share| share.problem.is_some()) => "Refused",
        () if has_stalled => DEADLINE_EXCEEDED,
        () if live().any(|share| !share.cluster.is_ready()) => "MemberUnreachable",
        () if live().count() == 0 => "NoCluster",
        () => "Progressing",
    };
    let parts: Vec<String> = shares.iter().map(|share| share.describe(kind)).collect();
    let mut conditions = vec![(PLACED, is_complete, reason, parts.join("; "))];
    if kind == Kind::Deployment {
        let is_available = is_covered && live().all(|share| condition(share.copy(), "Available")["status"] == "True");
        let available = if is_available { "MinimumReplicasAvailable" } else { "MinimumReplicasUnavailable" };
        let progress = if has_stalled {
            DEADLINE_EXCEEDED
        } else if is_complete {
            "NewReplicaSetAvailable"
        } else {
            "ReplicaSetUpdated"
        };
        conditions.extend([
            ("Available", is_available, available, String::new()),
            ("Progressing", !has_stalled, progress, String::new()),
        ]);
    }
    let conditions = conditions.into_iter().map(|(name, is_true, reason, message)| {
        let (status, message) = (if is_true { "True" } else { "False" }, Some(message).filter(|text| !text.is_empty()));
        timed(json!({"type": name, "status": status, "reason": reason, "message": message}), source, now)
    });
    status["conditions"] = conditions.collect();
    Summary { status, is_complete }
}
