//! Tables of plans: what a job and its pods are, and what is done about it.

use super::*;
use crate::simulation::{Simulation, describe};
use jiff::Timestamp;
use kubus_proto::rng::HashSet;
use serde_json::Value;
use std::time::Duration;

/// When the tables happen, in seconds.
const NOW: i64 = 1_000;

fn at(second: i64) -> String {
    object::timestamp(Timestamp::from_second(second).expect("time"))
}

/// A job with these fields of its spec and status, beside the defaults.
fn job(spec: Value, status: Value) -> Job {
    let template = json!({"metadata": {"labels": {"j": "u"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let mut object = json!({
        "metadata": {"namespace": "ns", "name": "j", "uid": "u", "resourceVersion": "5"},
        "spec": {"parallelism": 1, "backoffLimit": 6, "selector": {"matchLabels": {"j": "u"}}, "template": template},
        "status": {"startTime": at(NOW - 50), "ready": 0, "terminating": 0, "uncountedTerminatedPods": {}},
    });
    for (part, fields) in [("spec", spec), ("status", status)] {
        object[part].as_object_mut().expect("object").extend(fields.as_object().expect("fields").clone());
    }
    serde_json::from_value(object).expect("job")
}

/// `name phase`, with `-` before it for one without the finalizer, `!` after it for one being deleted, `@7` for an index,
/// `#2` for failures of the index before it, `=3` for an exit code, `~90` for when it ended.
fn pod(text: &str) -> Arc<Pod> {
    let (name, rest) = text.split_once(' ').expect("name and phase");
    let part = |mark: char| {
        let text = rest.split_once(mark)?.1;
        Some(text.split(['@', '#', '=', '~', '!']).next().unwrap_or_default().to_owned())
    };
    let phase = rest.split(['@', '#', '=', '~', '!']).next().unwrap_or_default();
    let ended = part('~').map_or(NOW - 900, |s| s.parse().expect("seconds"));
    let code: i32 = part('=').map_or(0, |code| code.parse().expect("code"));
    let state = if matches!(phase, "Succeeded" | "Failed") {
        json!({"terminated": {"exitCode": code, "finishedAt": at(ended)}})
    } else {
        json!({"running": {}})
    };
    let owner = json!([{"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "u", "controller": true}]);
    let finalizers = if name.starts_with('-') { json!([]) } else { json!([tracking::FINALIZER]) };
    let value = json!({
        "metadata": {
            "namespace": "ns", "name": name.trim_start_matches('-'), "uid": name.trim_start_matches('-'),
            "resourceVersion": "3", "labels": {"j": "u"}, "ownerReferences": owner, "finalizers": finalizers,
            "deletionTimestamp": rest.contains('!').then(|| at(NOW)),
            "annotations": {indexes::INDEX: part('@'), summary::FAILURES: part('#')},
        },
        "spec": {"containers": [], "nodeName": "n"},
        "status": {"phase": phase, "containerStatuses": [
            {"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": state}]},
    });
    let mut value = value;
    value["metadata"]["annotations"].as_object_mut().expect("annotations").retain(|_, v| !v.is_null());
    Arc::new(serde_json::from_value(value).expect("pod"))
}

fn make(job: &Job, pods: &[&str], in_flight: &InFlight) -> Plan {
    let observed = Observed {
        owned: pods.iter().map(|text| pod(text)).collect(),
        orphans: Vec::new(),
        in_flight,
        live: &Live::default(),
        failure: None,
        namespace_terminating: false,
        seed: 1,
    };
    plan(Now { wall: Timestamp::from_second(NOW).expect("time"), monotonic: Duration::ZERO }, job, observed)
}

/// What a plan writes into the status, without times, and what it does besides.
fn summary(plan: &Plan) -> (Value, Vec<String>) {
    let (mut status, mut steps) = (json!({}), Vec::new());
    for step in &plan.steps {
        match &step.action {
            Action::Patch { subresource: "status", patch, .. } => {
                status = patch["status"].clone();
                let conditions = status["conditions"].as_array().cloned().unwrap_or_default();
                let reason = |c: &Value| {
                    format!("{}: {}", c["type"].as_str().expect("a text"), c["reason"].as_str().expect("a text"))
                };
                if !conditions.is_empty() {
                    status["conditions"] = json!(conditions.iter().map(reason).collect::<Vec<_>>());
                }
                for key in ["completionTime", "startTime"] {
                    status.as_object_mut().expect("object").remove(key);
                }
            }
            Action::Create { name, .. } => steps.push(format!("create {}", &name[..name.len() - 5])),
            action => steps.push(describe(action)),
        }
    }
    (status, steps)
}

#[test]
fn pods_are_made_counted_and_dismissed() {
    let two = || json!({"completions": 3, "parallelism": 2});
    let queue = || json!({"parallelism": 2});
    let done = |uids: &[&str]| json!({"uncountedTerminatedPods": {"succeeded": uids}, "active": 1});
    for (what, spec, status, pods, expected, steps) in [
        ("a new one", json!({"completions": 1}), json!({}), vec![], json!({"active": 1}), vec!["create j-"]),
        ("two at once", two(), json!({}), vec![], json!({"active": 2}), vec!["create j-", "create j-"]),
        ("not more than are left", two(), json!({"succeeded": 2}), vec![], json!({"active": 1}), vec!["create j-"]),
        (
            "an end is noted before the finalizer goes",
            two(),
            json!({"active": 1}),
            vec!["a Succeeded", "b Running"],
            json!({"active": 2, "uncountedTerminatedPods": {"succeeded": ["a"]}}),
            vec!["patch pod a", "create j-"],
        ),
        (
            "the finalizer did not go the last time",
            two(),
            done(&["a"]),
            vec!["a Succeeded", "b Running", "c Running"],
            json!({"active": 2}),
            vec!["patch pod a"],
        ),
        (
            "it is gone",
            two(),
            json!({"active": 2, "uncountedTerminatedPods": {"succeeded": ["a", "x"]}}),
            vec!["-a Succeeded", "b Running"],
            json!({"active": 1, "succeeded": 2, "uncountedTerminatedPods": {"succeeded": null}}),
            vec![],
        ),
        (
            "all is done",
            json!({"completions": 1}),
            done(&["a"]),
            vec!["-a Succeeded"],
            json!({"active": null, "succeeded": 1, "uncountedTerminatedPods": {"succeeded": null},
                "conditions": ["SuccessCriteriaMet: CompletionsReached", "Complete: CompletionsReached"]}),
            vec![],
        ),
        (
            "too many",
            json!({"completions": 3, "parallelism": 1}),
            json!({"active": 2}),
            vec!["a Running", "b Running"],
            json!({"active": 1, "terminating": 1}),
            vec!["patch pod a", "delete pod a"],
        ),
        (
            "a deleted one has failed",
            json!({"completions": 1}),
            json!({"active": 1}),
            vec!["a Running!"],
            json!({"terminating": 1, "uncountedTerminatedPods": {"failed": ["a"]}}),
            vec!["patch pod a", "create j-"],
        ),
        (
            "unless one waits to be sure",
            json!({"completions": 1, "podReplacementPolicy": "Failed"}),
            json!({"active": 1}),
            vec!["a Running!"],
            json!({"active": null, "terminating": 1}),
            vec![],
        ),
        ("a queue", queue(), json!({}), vec![], json!({"active": 2}), vec!["create j-", "create j-"]),
        (
            "a queue that is empty",
            queue(),
            json!({"succeeded": 1, "active": 2}),
            vec!["a Running"],
            json!({"active": 1}),
            vec![],
        ),
        (
            "suspended",
            json!({"completions": 1, "suspend": true}),
            json!({"active": 1}),
            vec!["a Running"],
            json!({"active": null, "terminating": 1, "conditions": ["Suspended: JobSuspended"]}),
            vec!["patch pod a", "delete pod a"],
        ),
        (
            "a finished job lets go of what is left",
            json!({"completions": 1}),
            json!({"conditions": [{"type": "Complete", "status": "True"}]}),
            vec!["a Failed", "-b Succeeded"],
            json!({}),
            vec!["patch pod a"],
        ),
        ("another's", json!({"managedBy": "example.com/x"}), json!({}), vec![], json!({}), vec![]),
    ] {
        let plan = make(&job(spec, status), &pods, &InFlight::default());
        let steps: Vec<String> = steps.into_iter().map(str::to_owned).collect();
        assert_eq!(summary(&plan), (expected, steps), "{what}");
    }
}

#[test]
fn jobs_fail_for_many_reasons() {
    let rules = |rule: Value| json!({"completions": 1, "podFailurePolicy": {"rules": [rule]}});
    let codes = |action: &str, operator: &str| {
        rules(json!({"action": action, "onExitCodes": {"operator": operator, "values": [42]}}))
    };
    let disrupted = rules(json!({"action": "FailJob", "onPodConditions": [{"type": "DisruptionTarget"}]}));
    for (what, spec, pods, failure) in [
        (
            "too many failures",
            json!({"completions": 1, "backoffLimit": 1}),
            vec!["a Failed", "b Failed"],
            "BackoffLimitExceeded",
        ),
        ("not yet", json!({"completions": 1, "backoffLimit": 2}), vec!["a Failed", "b Failed"], ""),
        ("too long", json!({"completions": 1, "activeDeadlineSeconds": 50}), vec!["a Running"], "DeadlineExceeded"),
        ("long", json!({"completions": 1, "activeDeadlineSeconds": 51}), vec!["a Running"], ""),
        ("a code that ends all", codes("FailJob", "In"), vec!["a Failed=42"], "PodFailurePolicy"),
        ("another code", codes("FailJob", "In"), vec!["a Failed=1"], ""),
        ("a code that is not the one", codes("FailJob", "NotIn"), vec!["a Failed=1"], "PodFailurePolicy"),
        ("a condition", disrupted, vec!["a Failed=1"], ""),
    ] {
        let plan = make(&job(spec, json!({"active": 1})), &pods, &InFlight::default());
        let (status, _) = summary(&plan);
        let target = status["conditions"][0].as_str().unwrap_or_default().trim_start_matches("FailureTarget: ");
        assert_eq!(target, failure, "{what}: {status}");
    }
    // What was announced is carried out: pods go and count, and when none is left the job has failed.
    let target = json!({"type": "FailureTarget", "status": "True", "reason": "DeadlineExceeded", "message": "m"});
    let failing = |status: Value| {
        let mut all = json!({"conditions": [target.clone()]});
        all.as_object_mut().expect("object").extend(status.as_object().expect("fields").clone());
        job(json!({"completions": 1}), all)
    };
    let plan = make(&failing(json!({"active": 1})), &["a Running"], &InFlight::default());
    assert_eq!(summary(&plan), (json!({"active": null, "terminating": 1}), vec!["delete pod a".to_owned()]));
    let plan = make(&failing(json!({"uncountedTerminatedPods": {"failed": ["a"]}})), &[], &InFlight::default());
    let (status, _) = summary(&plan);
    assert_eq!(status["conditions"], json!(["FailureTarget: DeadlineExceeded", "Failed: DeadlineExceeded"]));
    assert_eq!(status["failed"], 1);
    let event = plan.steps[0].then.clone().expect("it is said");
    assert_eq!((event.reason, event.message.as_str()), ("DeadlineExceeded", "m"));
}

#[test]
fn failures_hold_new_pods_back() {
    let one = || job(json!({"completions": 9}), json!({}));
    for (pods, wait) in [
        (vec!["a Failed~995"], Some(5)),
        (vec!["a Failed~990"], None),
        (vec!["a Failed~900", "b Failed~990"], Some(10)),
        (vec!["a Failed~900", "b Succeeded~950", "c Failed~995"], Some(5)),
    ] {
        let plan = make(&one(), &pods, &InFlight::default());
        let makes = summary(&plan).1.contains(&"create j-".to_owned());
        assert_eq!((plan.requeue_after.map(|d| d.as_secs()), makes), (wait, wait.is_none()), "{pods:?}");
    }
}

#[test]
fn indexed_jobs_have_one_success_an_index() {
    let four = |more: Value| {
        let mut spec = json!({"completionMode": "Indexed", "completions": 4, "parallelism": 2});
        spec.as_object_mut().expect("object").extend(more.as_object().expect("fields").clone());
        spec
    };
    let per_index = || four(json!({"backoffLimitPerIndex": 1, "backoffLimit": 99}));
    let policy = json!({"successPolicy": {"rules": [{"succeededIndexes": "2-3", "succeededCount": 1}]}});
    for (what, spec, status, pods, expected, steps) in [
        ("a new one", four(json!({})), json!({}), vec![], json!({"active": 2}), vec!["create j-0-", "create j-1-"]),
        (
            "the next",
            four(json!({})),
            json!({"active": 2}),
            vec!["a Succeeded@0", "b Running@1"],
            json!({"completedIndexes": "0", "succeeded": 1}),
            vec!["patch pod a", "create j-2-"],
        ),
        (
            "twice the same",
            four(json!({})),
            json!({"active": 2}),
            vec!["a Running@1", "b Running@1"],
            json!({"active": 1, "terminating": 1}),
            vec!["patch pod a", "delete pod a"],
        ),
        (
            "an index is tried again, and the failed pod kept until then",
            per_index(),
            json!({"active": 2, "failedIndexes": ""}),
            vec!["a Failed@0", "b Running@1"],
            json!({}),
            vec!["create j-0-"],
        ),
        (
            "now it can go",
            per_index(),
            json!({"active": 2, "failedIndexes": ""}),
            vec!["a Failed@0", "b Running@1", "c Running@0#1"],
            json!({"uncountedTerminatedPods": {"failed": ["a"]}}),
            vec!["patch pod a"],
        ),
        (
            "an index is given up",
            per_index(),
            json!({"active": 2, "failedIndexes": ""}),
            vec!["c Failed@0#1", "b Running@1"],
            json!({"failedIndexes": "0", "uncountedTerminatedPods": {"failed": ["c"]}}),
            vec!["patch pod c", "create j-2-"],
        ),
        (
            "enough of them",
            four(policy),
            json!({"active": 1}),
            vec!["a Succeeded@3", "b Running@1"],
            json!({"active": null, "terminating": 1, "completedIndexes": "3", "succeeded": 1,
                "conditions": ["SuccessCriteriaMet: SuccessPolicy"]}),
            vec!["patch pod a", "delete pod b"],
        ),
    ] {
        let plan = make(&job(spec, status), &pods, &InFlight::default());
        let steps: Vec<String> = steps.into_iter().map(str::to_owned).collect();
        assert_eq!(summary(&plan), (expected, steps), "{what}");
    }
    let plan = make(&job(per_index(), json!({})), &["a Failed@0", "b Running@1"], &InFlight::default());
    let made = plan.steps.iter().find_map(|step| match &step.action {
        Action::Create { object, .. } => Some(object.clone()),
        _ => None,
    });
    let made = made.expect("a pod is made");
    assert_eq!(
        (&made["metadata"]["annotations"][summary::FAILURES], &made["spec"]["hostname"]),
        (&json!("1"), &json!("j-0"))
    );
    assert_eq!(made["metadata"]["labels"][indexes::INDEX], "0");
    assert_eq!(made["spec"]["containers"][0]["env"][0]["name"], "JOB_COMPLETION_INDEX");
}

#[test]
fn own_writes_are_waited_for() {
    let one = job(json!({"completions": 2, "parallelism": 2}), json!({}));
    let written = InFlight { changed: HashSet::from_iter([Key::new("ns", "j")]), ..InFlight::default() };
    assert!(make(&one, &["a Succeeded"], &written).steps.is_empty(), "the status is older than the pods");
    let made = InFlight { created: HashSet::from_iter([Key::new("ns", "b")]), ..InFlight::default() };
    assert_eq!(summary(&make(&one, &["a Running"], &made)), (json!({"active": 2}), vec![]), "b is on its way");
}

#[test]
fn pods_outlive_no_job() {
    let mut simulation = Simulation::new(&["job", "job-orphans", "garbagecollector"]);
    let template = json!({"metadata": {"labels": {"j": "u"}}, "spec": {"containers": []}});
    let spec =
        json!({"completions": 1, "parallelism": 1, "selector": {"matchLabels": {"j": "u"}}, "template": template});
    simulation.create(&job::ROW, json!({"metadata": {"namespace": "ns", "name": "j"}, "spec": spec}));
    simulation.run_to_completion();
    assert_eq!(simulation.list(&pod::ROW).len(), 1);
    simulation.delete(&job::ROW, "ns", "j", None);
    simulation.run_to_completion();
    assert!(simulation.list(&pod::ROW).is_empty(), "the finalizer keeps no pod without its job");
}
