//! Carries the standing of a workload in a federation's member to the hub, which has no pods of it, as a condition.

use crate::Health;
use crate::object::Object;
use crate::rollout::{CRASHES_LIMIT, Crashes, Stage, Standing};
use jiff::{SignedDuration, Timestamp};

/// The type of that condition.
pub const PODS_FAILING: &str = "PodsFailing";
/// The reason of the condition `Placed` while a member does not respond.
pub const MEMBER_UNREACHABLE: &str = "MemberUnreachable";
/// The same if all that is missing are a failed member's replicas.
pub const MEMBER_FAILED: &str = "MemberFailed";
/// An older crash of a container that runs again is not what keeps a workload from being done.
const CRASH_AGE_LIMIT: SignedDuration = SignedDuration::from_secs(120);

/// How pods fail, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// A container has crashed so often that its release has failed.
    CrashLoop,
    /// A StatefulSet does not replace an unready pod of an earlier template.
    Blocked,
    /// No retry cures it.
    Misconfigured,
    /// A container has crashed, and has not yet shown that it stays up.
    Crashed,
    /// A pod was ready, and now fails its readiness probe.
    ReadinessLost,
    /// Any other problem, which may still end by itself.
    NotStarted,
}

impl FailureKind {
    const ALL: [Self; 6] =
        [Self::CrashLoop, Self::Blocked, Self::Misconfigured, Self::Crashed, Self::ReadinessLost, Self::NotStarted];

    /// The reason of the condition.
    pub fn reason(self) -> &'static str {
        match self {
            Self::CrashLoop => "CrashLoop",
            Self::Blocked => "Blocked",
            Self::Misconfigured => "Misconfigured",
            Self::Crashed => "Crashed",
            Self::ReadinessLost => "ReadinessLost",
            Self::NotStarted => "NotStarted",
        }
    }
}

/// The worst failure of a workload's pods of the current template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodFailure {
    /// How they fail.
    pub kind: FailureKind,
    /// A sentence that names a pod or the cause. It changes with each crash.
    pub message: String,
}

impl PodFailure {
    /// Summarizes the standing of a workload in the cluster that runs it.
    pub fn from_standing(standing: &Standing, now: Timestamp) -> Option<Self> {
        if standing.stage == Stage::Done {
            return None;
        }
        if let Some(pod) = standing.blocking_pods.first().filter(|_| standing.stage == Stage::Stuck) {
            let message = format!("run: kubus delete pod {} -n {}", pod.name, standing.report.object.namespace);
            return Some(Self { kind: FailureKind::Blocked, message });
        }
        let is_current = |crashes: &&Crashes| {
            crashes.count > 0 && (crashes.is_down || crashes.at.is_some_and(|at| at + CRASH_AGE_LIMIT > now))
        };
        let worst = standing.crashes.iter().filter(is_current).max_by_key(|crashes| (crashes.count, &crashes.key));
        let describe = |crashes: &Crashes| format!("{}{} (crash {})", crashes.last, crashes.last_words, crashes.count);
        let cause = standing.report.cause.as_ref().filter(|_| standing.report.health == Health::Unhealthy);
        let (kind, message) = match (worst, &standing.lost_pod, cause) {
            (Some(crashes), ..) if crashes.count >= CRASHES_LIMIT => (FailureKind::CrashLoop, describe(crashes)),
            // The hub moves the replicas that a member's quota refuses.
            (.., Some(cause)) if standing.stage == Stage::Stuck && cause.reason != "FailedCreate" => {
                (FailureKind::Misconfigured, cause.message.clone())
            }
            (Some(crashes), ..) => (FailureKind::Crashed, describe(crashes)),
            (_, Some(pod), _) => {
                (FailureKind::ReadinessLost, format!("{pod} was ready, and now fails its readiness probe"))
            }
            (.., cause) => (FailureKind::NotStarted, cause?.message.clone()),
        };
        Some(Self { kind, message })
    }

    /// Reads the condition of the hub's workload.
    pub(crate) fn from_condition(workload: &Object) -> Option<Self> {
        let condition = workload.condition(PODS_FAILING, "True")?;
        let kind = FailureKind::ALL.into_iter().find(|kind| kind.reason() == condition.reason)?;
        Some(Self { kind, message: condition.message.to_owned() })
    }

    /// Whether it is about a pod that has run, and may therefore count as available.
    pub fn is_of_started_pod(&self) -> bool {
        matches!(self.kind, FailureKind::CrashLoop | FailureKind::Crashed | FailureKind::ReadinessLost)
    }

    /// What stands for it in the standing of the hub's workload.
    pub(crate) fn to_crashes(&self) -> Option<Crashes> {
        let is_loop = self.kind == FailureKind::CrashLoop;
        self.is_of_started_pod().then(|| Crashes {
            key: self.message.clone(),
            count: if is_loop { CRASHES_LIMIT } else { 1 },
            is_down: is_loop,
            last: self.message.clone(),
            ..Crashes::default()
        })
    }
}
