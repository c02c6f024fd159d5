//! Graceful node shutdown: terminates ordinary pods first and critical pods last.
//! <https://kubernetes.io/docs/concepts/cluster-administration/node-shutdown/#graceful-node-shutdown>

use crate::eviction::rank::is_critical;
use crate::pod::message::Event;
use crate::pod::state::Verdict;
use crate::pod::task::{Notice, PodHandle};
use crate::sync::Pods;
use jiff::SignedDuration;
use kubus_proto::internal::pod::is_finished;
use std::time::Duration;
use tokio::time::Instant;

/// The status message of a terminated pod.
const MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";
/// That of a pod that arrives during the shutdown.
const REFUSAL: &str = "Pod was rejected as the node is shutting down.";
/// How often it is looked whether the pods have ended.
const POLL: Duration = Duration::from_millis(100);
/// Extra time for a killed process to exit, and for the status write.
const MOMENT: Duration = Duration::from_secs(2);

/// How long pods may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Periods {
    /// All of them together.
    pub total: SignedDuration,
    /// The part of that reserved for critical pods.
    pub critical: SignedDuration,
}

impl Default for Periods {
    fn default() -> Self {
        Self { total: SignedDuration::from_secs(30), critical: SignedDuration::from_secs(10) }
    }
}

/// The groups in termination order: whether they are critical, and their grace period in seconds.
fn groups(periods: Periods) -> [(bool, i64); 2] {
    let critical = periods.critical.as_secs().clamp(0, periods.total.as_secs().max(0));
    [(false, periods.total.as_secs() - critical), (true, critical)]
}

fn runs(handle: &PodHandle) -> bool {
    handle.view.borrow().containers.iter().any(|container| container.running)
}

/// Whether the pod's terminal phase is stored.
fn is_told(handle: &PodHandle) -> bool {
    is_finished(&handle.pod.borrow())
}

/// Why a pod is not taken that comes from now on: it would be killed with the host, and the API would take it to run.
pub fn refusal() -> Verdict {
    Verdict { reason: "NodeShutdown", message: REFUSAL.to_owned(), disrupted: false }
}

/// Why a pod was terminated.
pub(crate) fn verdict() -> Verdict {
    Verdict { reason: "Terminated", message: MESSAGE.to_owned(), disrupted: true }
}

/// Ends every pod and takes no others. Returns when nothing runs any more, or when the time is over.
pub async fn end(pods: &Pods, periods: Periods) {
    pods.refuse_others();
    for (critical, grace_s) in groups(periods) {
        let mine = || pods.all().into_iter().filter(|(_, handle)| critical || !is_critical(&handle.pod.borrow()));
        for (uid, _) in mine() {
            pods.tell(&uid, Notice::Event(Event::Condemned { verdict: verdict(), grace_s })).await;
        }
        // A moment more than they get, to see them die.
        let grace = Duration::from_secs(u64::try_from(grace_s).unwrap_or(0));
        wait(grace + MOMENT, || !mine().any(|(_, handle)| runs(&handle))).await;
        // The API may be gone already, as this node may be the one that it is on.
        wait(MOMENT, || mine().all(|(_, handle)| is_told(&handle))).await;
    }
}

async fn wait(limit: Duration, done: impl Fn() -> bool) {
    let deadline = Instant::now() + limit;
    while !done() && Instant::now() < deadline {
        tokio::time::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_cluster_needs_ends_last_and_within_the_whole_time() {
        let seconds = SignedDuration::from_secs;
        for (total, critical, expected) in
            [(30, 10, [(false, 20), (true, 10)]), (10, 10, [(false, 0), (true, 10)]), (5, 10, [(false, 0), (true, 5)])]
        {
            assert_eq!(groups(Periods { total: seconds(total), critical: seconds(critical) }), expected);
        }
    }
}
