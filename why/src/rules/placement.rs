//! Diagnoses a workload that a federation runs in its members, by the condition that the hub gives it.

use crate::cache::Filter;
use crate::finding::Finding;
use crate::object::Object;
use crate::phrase::{Name, Quote, phrase};
use crate::pod_failure::{FailureKind, PodFailure};
use crate::view::{Kind, Lookup, View};
use kubus_proto::PLACEMENT;
use kubus_proto::json::{items, text};

/// How many further problems are quoted.
const PROBLEMS_LIMIT: usize = 5;
const POLICY: Kind = ("federation.kubus.io/v1alpha1", "PlacementPolicy");
/// The reason of [`refusal_by_member`].
pub const REFUSED_BY_MEMBER: &str = "RefusedByMember";

/// Whether the ordinary rule for this kind would misjudge a placed object.
pub fn applies_to(object: &Object) -> bool {
    is_idle_here(object) || matches!(object.kind(), "Deployment" | "StatefulSet" | "DaemonSet" | "Job")
}

fn is_idle_here(object: &Object) -> bool {
    matches!(object.kind(), "HorizontalPodAutoscaler" | "PersistentVolumeClaim")
}

/// The finding of a Service or a disruption budget that selects no pod here, if that is because its workload is placed.
pub fn backend(view: &View, workload: &Object) -> Option<Finding> {
    workload.annotation(PLACEMENT)?;
    let problem = super::follow(view, Lookup::Found(workload), "has its pods in the federation's members");
    Some(
        problem.unwrap_or_else(|| {
            Finding::healthy(format!("selects {}, which runs in the members", workload.reference()))
        }),
    )
}

/// What the hub reports on a MemberCluster or a PlacementPolicy.
pub fn problems(object: &Object) -> Option<Finding> {
    let status = &object.json["status"];
    let mut problems = items(&status["problems"]).map(text);
    let first = problems.next().filter(|_| status["state"] != "Failed")?;
    let finding = Finding::unhealthy("NotAsPlaced", format!("reports: {first}"));
    Some(finding.evidence(problems.take(PROBLEMS_LIMIT)).next("kubus federation status"))
}

/// Why a member lacks an object that has no status to say so. Its policy has that problem, so a diagnosis of everything
/// need not repeat it; a release may not include the policy.
pub fn refusal_by_member(view: &View, object: &Object) -> Option<Finding> {
    if object.annotation(PLACEMENT).is_some() || object.namespace().is_empty() {
        return None;
    }
    let policies = view.optional(|| view.list(POLICY, object.namespace(), Filter::All))?;
    let mut problems = policies.into_iter().flat_map(|policy| items(&policy.json["status"]["copyProblems"]));
    // A leaving copy is applied, and waits to be removed.
    let problem = problems.find(|problem| {
        problem["kind"] == object.kind() && problem["name"] == object.name() && problem["reason"] != "Leaving"
    })?;
    let member = text(&problem["cluster"]);
    let why = text(&problem["message"]);
    let finding = Finding::unhealthy(REFUSED_BY_MEMBER, phrase!("is not applied in {}{}", Name(member), Quote(why)));
    Some(finding.next("kubus federation status").about(object.reference()))
}

pub fn diagnose(object: &Object) -> Finding {
    if is_idle_here(object) {
        return Finding::healthy(phrase!("is in use in the federation's members, and idle here"));
    }
    let mut conditions = items(&object.json["status"]["conditions"]);
    let Some(placed) = conditions.find(|condition| condition["type"] == "Placed") else {
        let summary = phrase!("is selected by a placement policy that the hub has not acted on");
        return Finding::progressing("NotPlaced", summary).next("kubus federation status");
    };
    let (reason, members) = (text(&placed["reason"]), text(&placed["message"]).split("; "));
    let next = format!("{} --all-clusters", object.reference().command("why"));
    let has_failed = conditions.any(|condition| condition["type"] == "Failed" && condition["status"] == "True");
    let failure = PodFailure::from_condition(object);
    let finding = match (reason, &failure) {
        _ if has_failed => Finding::unhealthy("Failed", phrase!("has failed in a member of the federation")).next(next),
        (_, Some(PodFailure { kind: kind @ FailureKind::Misconfigured, message })) => {
            let summary = phrase!("cannot start in a member of the federation{}", Quote(message));
            return Finding::unhealthy(kind.reason(), summary).next(next).evidence(members);
        }
        (_, Some(PodFailure { kind: kind @ FailureKind::Blocked, message })) => {
            let summary =
                phrase!("waits until an unready pod of an earlier template is deleted in a member{}", Quote(message));
            return Finding::unhealthy(kind.reason(), summary).next(next).evidence(members);
        }
        (_, Some(PodFailure { kind: kind @ FailureKind::CrashLoop, .. })) => {
            Finding::unhealthy(kind.reason(), phrase!("keeps crashing in a member of the federation")).next(next)
        }
        // The message would name a member that is selected, but has failed.
        ("NoCluster", _) if text(&placed["message"]).is_empty() => {
            let summary = phrase!("is not placed, because its placement policy selects no cluster");
            return Finding::unhealthy(reason, summary).next("kubus federation status");
        }
        ("Complete", _) => Finding::healthy(phrase!("runs in the federation's members")),
        ("Progressing", _) => {
            Finding::progressing(reason, phrase!("is rolling out to the federation's members")).next(next)
        }
        _ => Finding::unhealthy(reason, phrase!("does not run as placed in the federation's members")).next(next),
    };
    finding.evidence(members).evidence(failure.map(|failure| failure.message))
}
