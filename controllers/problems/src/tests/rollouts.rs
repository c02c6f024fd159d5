//! An hour of rollouts and Jobs that are slow but succeed, diagnosed by the real rules.

use super::*;
use futures::FutureExt;
use futures::future::BoxFuture;
use kubus_client::BusError;
use kubus_proto::path::ResourcePath;
use kubus_proto::{ApiRequest, ApiResponse, codec};
use kubus_why::Health;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

const WATCH_INTERVAL_S: u64 = 30;

/// A cluster with one pod, on a node that may not be read.
struct OnePod(Value);

impl kubus_why::Source for OnePod {
    fn request(&self, request: ApiRequest) -> BoxFuture<'_, Result<ApiResponse, BusError>> {
        let is_pod =
            ResourcePath::parse(&request.path).is_some_and(|path| path.row.kind == "Pod" && path.name.is_empty());
        let body = codec::encode(&json!({"items": [self.0]})).expect("a list").into();
        Box::pin(
            async move { Ok(ApiResponse { code: if is_pod { 200 } else { 403 }, body, ..ApiResponse::default() }) },
        )
    }
}

/// A workload whose pod `number` has been starting, or has failed and waited for its retry, for `age_s`.
fn diagnose(subject: &Subject, number: u64, age_s: u64) -> Verdict {
    let is_job = subject.kind == "Job";
    let since = Timestamp::now() - Duration::from_secs(age_s);
    let (owner, phase, state) = match is_job {
        true => ("Job", "Failed", json!({"terminated": {"exitCode": 1}})),
        false => ("ReplicaSet", "Running", json!({"running": {"startedAt": since}})),
    };
    let pod = json!({"metadata": {"name": format!("pod-{number}"), "namespace": "shop", "creationTimestamp": since,
            "ownerReferences": [{"apiVersion": subject.api_version, "kind": owner, "name": "w", "uid": "u", "controller": true}]},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "readinessProbe": {}}]},
        "status": {"phase": phase, "containerStatuses": [{"name": "c", "state": state}]}});
    let workload = json!({"apiVersion": subject.api_version, "kind": subject.kind,
        "metadata": {"name": "w", "namespace": "shop", "uid": "u"}, "spec": {"replicas": 3, "selector": {}},
        "status": {"replicas": 4, "updatedReplicas": 1, "readyReplicas": 3, "failed": 1, "startTime": since}});
    let report = kubus_why::explain(&OnePod(pod), &workload).now_or_never().expect("no request waits");
    let circumstances = Circumstances { is_retrying: is_job, is_down: false };
    match report.cause.as_ref().filter(|_| report.health == Health::Unhealthy) {
        Some(cause) => Verdict::Failing(Symptom::from_report(&report, cause, subject.clone(), circumstances).into()),
        None => Verdict::Progressing,
    }
}

#[test]
fn hour_of_slow_rollouts_and_retried_jobs_sends_nothing_until_one_is_stuck() {
    for seed in seeds(1) {
        let mut random = StdRng::seed_from_u64(seed);
        for subject in [deployment("shop", "w"), Subject::new("batch/v1", "Job", "shop", "w")] {
            let mut world = World::new([("hook", receiver(Format::Webhook))]);
            let mut failures = 0;
            let mut run_pod = |world: &mut World, number: u64, seconds: u64| {
                for step in 0..seconds / WATCH_INTERVAL_S {
                    let verdict = diagnose(&subject, number, step * WATCH_INTERVAL_S);
                    failures += usize::from(matches!(verdict, Verdict::Failing(_)));
                    world.tracker.observe(&subject, verdict, world.now);
                    world.now += Duration::from_secs(WATCH_INTERVAL_S - STEP_S);
                    world.plan().into_iter().for_each(|message| world.deliver(message));
                }
                failures
            };
            let failures = (0..40).map(|number| run_pod(&mut world, number, random.random_range(90..200))).max();
            assert!(failures > Some(40), "seed {seed}: `why` alone would have raised alarms");
            assert_eq!(world.tracker.problems, [], "seed {seed}");
            run_pod(&mut world, 60, 330);
            assert_eq!(world.log("hook"), "w warning", "seed {seed}");
        }
    }
}
