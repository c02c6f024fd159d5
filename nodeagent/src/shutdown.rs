//! Graceful node shutdown: terminates ordinary pods first and critical pods last. Unlike the kubelet, it fails only
//! the pods that never restart their containers.
//! <https://kubernetes.io/docs/concepts/cluster-administration/node-shutdown/#graceful-node-shutdown>

use crate::eviction::rank::is_critical;
use crate::pod::message::Event;
use crate::pod::planned_stop;
use crate::pod::state::{DEFAULT_GRACE_S, Verdict};
use crate::pod::task::{Notice, PodHandle};
use crate::pod::volumes::{pod_directory, secrets};
use crate::sync::Pods;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::pod::is_finished;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// The status message of a terminated pod.
const MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";
/// How often it is looked whether the pods have ended.
const POLL: Duration = Duration::from_millis(100);
/// Extra time for a killed process to exit, and for the status write.
const MOMENT: Duration = Duration::from_secs(2);
/// How long after the pods' own grace periods a slow Docker daemon is waited for.
const RUNTIME_MARGIN_S: i64 = 20;
/// The part of a limited total that critical pods get, unless it is set.
const CRITICAL_S: i64 = 10;
/// The file in the data directory with the pods that still run. `kubus down` and the supervisor wait while it is rewritten.
const STOPPING_FILE: &str = "stopping-pods";
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The limits of how long pods may take. Without them, each pod has its own grace period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Periods {
    /// All of them together.
    pub total: Option<SignedDuration>,
    /// The part of that reserved for critical pods.
    pub critical: Option<SignedDuration>,
}

/// The groups in termination order: whether they are critical, and the limit of their grace period in seconds.
fn groups(periods: Periods) -> [(bool, i64); 2] {
    let critical = periods.critical.map(|period| period.as_secs());
    let Some(total) = periods.total.map(|period| period.as_secs()) else {
        return [(false, i64::MAX), (true, critical.unwrap_or(i64::MAX))];
    };
    let critical = critical.unwrap_or(CRITICAL_S).clamp(0, total.max(0));
    [(false, total - critical), (true, critical)]
}

/// The longest time that the pod may ask for, in seconds.
fn own_grace_s(pod: &Pod) -> i64 {
    let of_spec = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds).unwrap_or(DEFAULT_GRACE_S);
    of_spec.max(pod.metadata.deletion_grace_period_seconds.unwrap_or(0))
}

fn runs(handle: &PodHandle) -> bool {
    handle.view.borrow().containers.iter().any(|container| container.running)
}

/// Whether the pod's volumes are unmounted, and the API has its last status.
fn is_settled(handle: &PodHandle) -> bool {
    let pod = handle.pod.borrow();
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_suspended = conditions.any(|condition| condition.reason.as_deref() == Some(planned_stop::REASON));
    (is_finished(&pod) || is_suspended) && handle.view.borrow().is_torn_down
}

/// Why a pod was terminated.
pub(crate) fn verdict() -> Verdict {
    Verdict { reason: "Terminated", message: MESSAGE.to_owned(), disrupted: true }
}

/// Ends every pod and starts no others. Returns when nothing runs any more, or when the time is over.
pub async fn end(pods: &Pods, periods: Periods, data_dir: &Path) {
    pods.refuse_others();
    let file = data_dir.join(STOPPING_FILE);
    tokio::select! {
        () = terminate(pods, periods) => {}
        () = report(pods, &file) => {}
    }
    // A pod that never got a sandbox has no teardown.
    for (uid, _) in pods.all().into_iter().filter(|(_, handle)| !runs(handle)) {
        if let Err(error) = secrets::remove(&pod_directory(data_dir, &uid)) {
            tracing::warn!(%error, "a pod's secrets stay on the disk");
        }
    }
    _ = std::fs::remove_file(file);
}

async fn report(pods: &Pods, file: &Path) {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let mut text = String::new();
        for (_, handle) in pods.all().into_iter().filter(|(_, handle)| runs(handle)) {
            let pod = handle.pod.borrow();
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            text += &format!("{namespace}/{name} (asks for {} s)\n", own_grace_s(&pod));
        }
        // On a full disk, the attempt still changes the file's time.
        _ = std::fs::write(file, text);
    }
}

async fn terminate(pods: &Pods, periods: Periods) {
    for (critical, grace_s) in groups(periods) {
        let mine = || pods.all().into_iter().filter(|(_, handle)| critical || !is_critical(&handle.pod.borrow()));
        for (uid, _) in mine() {
            pods.tell(&uid, Notice::Event(Event::Condemned { verdict: verdict(), grace_s })).await;
        }
        let longest_s = mine().map(|(_, handle)| own_grace_s(&handle.pod.borrow())).max().unwrap_or(0);
        let limit_s = grace_s.min(longest_s.saturating_add(RUNTIME_MARGIN_S));
        // A moment more than they get, to see them die.
        let grace = Duration::from_secs(u64::try_from(limit_s).unwrap_or(0));
        wait(grace + MOMENT, || !mine().any(|(_, handle)| runs(&handle))).await;
        // The API may be gone already, as this node may be the one that it is on.
        wait(MOMENT, || mine().all(|(_, handle)| is_settled(&handle))).await;
    }
}

async fn wait(limit: Duration, done: impl Fn() -> bool) {
    let started = Instant::now();
    while !done() && started.elapsed() < limit {
        tokio::time::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_cluster_needs_ends_last_and_within_the_whole_time() {
        let seconds = |count| Some(SignedDuration::from_secs(count));
        for (total, critical, expected) in
            [(30, 10, [(false, 20), (true, 10)]), (10, 10, [(false, 0), (true, 10)]), (5, 10, [(false, 0), (true, 5)])]
        {
            assert_eq!(groups(Periods { total: seconds(total), critical: seconds(critical) }), expected);
        }
        assert_eq!(groups(Periods { total: seconds(60), critical: None }), [(false, 50), (true, 10)]);
    }

    #[test]
    fn grace_periods_are_not_limited_by_default() {
        assert_eq!(groups(Periods::default()), [(false, i64::MAX), (true, i64::MAX)]);
    }
}
