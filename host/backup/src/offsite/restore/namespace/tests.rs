//! The plan for one claim, in each state that a run can find it in.

use super::contents::{Contents, Item};
use super::marks::{DATA_REPLACED, RESTORED_FROM, RESTORING, STARTED};
use super::step::{Action, Step};
use super::target::{CLASSES, NODES, claims_path, pods_path};
use super::*;
use crate::mapping::Object;
use crate::mapping::hold::HELD;
use crate::offsite::catalog::{Backup, State};
use crate::offsite::manifest::{Manifest, Snapshot, fingerprint};
use crate::offsite::restore::choice::{Candidate, Proof};
use crate::offsite::survey::LocalVolume;
use kubus_proto::storage::{LOCAL_FINALIZER, LOCAL_PROVISIONER};
use serde_json::{Value, json};

/// `items` is an array, or null for none.
fn list(api_version: &str, kind: &str, items: Value) -> Value {
    json!({"apiVersion": api_version, "kind": format!("{kind}List"), "items": items})
}

fn claim(uid: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"namespace": "shop", "name": "data", "uid": uid},
        "spec": {"volumeName": uid, "storageClassName": "standard"}})
}

fn volume(uid: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": uid, "finalizers": [LOCAL_FINALIZER]},
        "spec": {"local": {"path": format!("/v/{uid}")}, "claimRef": claim(uid)["metadata"],
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"values": ["a"]}]}]}}}})
}

/// An incremental backup with the data of the volumes in `directories`.
fn incremental(second: i64, directories: &[&str]) -> Candidate {
    let time = Timestamp::constant(second, 0);
    let mut manifest = Manifest::default();
    for key in directories.iter().map(fingerprint) {
        manifest.volumes.insert(key.clone(), "a".to_owned());
        manifest.snapshots.insert(key, Snapshot { repository: String::new(), id: String::new(), time });
    }
    let backup = Backup { state: State::Partial, ..Backup::new(time, "") };
    Candidate { backup, proof: Proof::Signed { manifest, signer: "own".to_owned() } }
}

/// The claim's action and plan, or the refusals, in the situation that the words of `facts` describe.
fn outcome(facts: &str) -> String {
    let has = |fact: &str| facts.split(' ').any(|word| word == fact);
    let nodes = Vec::from_iter((!has("unsaved")).then(|| "a".to_owned()));
    let from = Candidate { backup: Backup { nodes, ..Backup::new(Timestamp::UNIX_EPOCH, "") }, proof: Proof::Unsigned };
    let from = if has("incremental") { incremental(10, &["old"]) } else { from };
    let origin = format!("{}/shop", from.backup.name());
    let mut namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    let exported = [namespace.clone(), claim("old"), volume("old")]
        .map(|object| Item { plural: String::new(), object: object.into() });
    let contents = Contents::new(&from, exported.into(), None);

    let uid = if has("original") { "old" } else { "new" };
    let mut existing = claim(uid);
    existing["metadata"]["annotations"][RESTORED_FROM] = json!(has("restored").then(|| format!("{origin}/data")));
    existing["metadata"]["annotations"][RESTORING] = json!(has("unfinished").then_some(STARTED));
    let pod = json!({"metadata": {"namespace": "shop"}, "spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}});
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "standard"}, "provisioner": LOCAL_PROVISIONER});
    let node = json!({"metadata": {"name": "a"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    if has("replaced") {
        namespace["metadata"]["annotations"] = json!({RESTORED_FROM: origin, RESTORING: DATA_REPLACED});
    }
    let mut target = Target { namespace: Some(namespace.into()), ..Target::default() };
    target.is_remote = has("remote");
    target.signer = (!has("foreign")).then(|| "own".to_owned());
    target.time = Timestamp::constant(40, 0);
    target.add(&claims_path("shop"), list("v1", "PersistentVolumeClaim", json!(has("claim").then_some([existing]))));
    target.add(&pods_path("shop"), list("v1", "Pod", json!(has("pod").then_some([pod]))));
    target.add(CLASSES, list("storage.k8s.io/v1", "StorageClass", json!([class])));
    target.add(NODES, list("v1", "Node", json!([node])));
    target.survey.volumes.extend(LocalVolume::from_object(&volume(uid), &[].into()).filter(|_| has("volume")));
    let kept = has("kept").then_some("old").or(has("successor-kept").then_some("shop_data_new"));
    let copy = json!({"path": "", "time_ms": 20_000, "moved_ms": 20_000, "name": "old", "expires": true});
    let listing = json!({"directory": "/v", "names": has("data").then_some(uid).as_slice(), "deleted": kept.as_slice(),
        "old_copies": has("old-copy").then_some(copy).as_slice()});
    target.survey.listings.insert("a".to_owned(), serde_json::from_value(listing).expect("a listing"));

    let args = NamespaceArgs {
        source: "shop".to_owned(),
        overwrite: has("--overwrite"),
        at: has("--at").then_some(Timestamp::MAX),
        empty_claim: Vec::from_iter(has("--empty-claim").then(|| "data".to_owned())),
        ..NamespaceArgs::default()
    };
    let plan = Plan::new(&contents, &target, &args);
    if !plan.refusals.is_empty() {
        return plan.refusals.concat();
    }
    format!("{:?} {}", plan.claims[0].action, plan.preview.lines.concat())
}

#[test]
fn interrupted_restore_continues_and_replaces_data_once() {
    for (facts, expected) in [
        ("", "Create("),
        ("claim restored unfinished", "Create("),
        ("claim restored unfinished volume pod", "Fill"),
        ("claim restored unfinished volume data pod --overwrite", "Fill"),
        ("claim restored volume data pod", "Done"),
        ("claim restored volume data --overwrite", "Replace"),
        ("claim restored volume data replaced pod --overwrite", "Done"),
    ] {
        assert!(outcome(facts).starts_with(expected), "{facts}: {}", outcome(facts));
    }
}

#[test]
fn empty_or_older_data_needs_a_flag() {
    for (facts, expected) in [
        ("unsaved", "pass --empty-claim data"),
        ("unsaved --empty-claim", "CreateEmpty"),
        ("kept", "which is newer"),
        ("successor-kept", "which may be newer"),
        ("kept --at", "Create("),
        ("claim", "has no local volume"),
        ("claim volume data", "has other data"),
        ("claim volume data original", "Keep"),
        ("claim volume original", "has no data on a"),
        ("claim volume data original pod --overwrite", "first stop the pods"),
    ] {
        assert!(outcome(facts).contains(expected), "{facts}: {}", outcome(facts));
    }
}

#[test]
fn only_data_that_the_cluster_cannot_read_needs_a_control_plane() {
    for (facts, expected) in [
        ("remote incremental", "Create("),
        ("remote", "run this on a control plane"),
        ("remote incremental foreign", "run this on a control plane"),
        ("incremental foreign", "Create("),
        ("remote claim volume data original", "Keep"),
    ] {
        assert!(outcome(facts).contains(expected), "{facts}: {}", outcome(facts));
    }
}

#[test]
fn plan_takes_the_newest_source_and_lists_the_ages() {
    for (facts, expected) in [
        ("incremental", "Its data is from 1970-01-01T00:00:10Z, 30s ago"),
        ("incremental old-copy", "on a, from the old copy on a"),
        ("incremental old-copy --at", "Not used: the old copy on a, with data from 1970-01-01T00:00:20Z, 20s ago"),
        ("incremental claim volume original", "Fill"),
        ("incremental claim volume original old-copy", "from the old copy on a"),
        ("incremental claim volume original --at", "has no data on a"),
    ] {
        assert!(outcome(facts).contains(expected), "{facts}: {}", outcome(facts));
    }
}

#[test]
fn claim_that_a_backup_lacks_makes_no_other_older() {
    let all = [incremental(10, &["x", "y", "z"]), incremental(20, &["y", "z"]), incremental(30, &["z"])];
    for (at, expected) in [(None, [10, 20, 30]), (Some(all[1].backup.time), [10, 20, 20])] {
        let objects = ["x", "y", "z"].into_iter().flat_map(|uid| [claim(uid), volume(uid)]);
        let exported = objects.map(|object| Item { plural: String::new(), object: object.into() }).collect();
        let mut contents = Contents::new(&all[1], exported, None);
        contents.choose_data(&all, &Target::default(), &NamespaceArgs { at, ..NamespaceArgs::default() });
        let seconds = contents.volumes.iter().map(|volume| contents.backup_of(volume).backup.time.as_second());
        assert_eq!(seconds.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn copy_is_held_unless_that_would_fail_or_cut_off_other_pods() {
    let from = Candidate { backup: Backup::new(Timestamp::UNIX_EPOCH, ""), proof: Proof::Unsigned };
    let namespace = |name: &str, held: Option<&str>| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "annotations": {HELD: held}}});
    for (into, was_held, has_pod, version, expected) in [
        ("trial", None, false, kubus_proto::VERSION, "true"),
        ("trial", None, true, kubus_proto::VERSION, "cut its present pods off"),
        ("trial", None, false, "v1.36.0+kubus.0.5.0", "first upgrade every host"),
        ("shop", Some("true"), false, kubus_proto::VERSION, "true"),
        ("shop", None, true, "v1.36.0+kubus.0.5.0", "null"),
    ] {
        let exported = vec![Item { plural: String::new(), object: namespace("shop", was_held).into() }];
        let contents = Contents::new(&from, exported, None);
        let mut target = Target { namespace: Some(namespace(into, None).into()), ..Target::default() };
        let status =
            json!({"conditions": [{"type": "Ready", "status": "True"}], "nodeInfo": {"kubeletVersion": version}});
        target.add(NODES, list("v1", "Node", json!([{"status": status}])));
        target.add(&pods_path(into), list("v1", "Pod", json!(has_pod.then_some([json!({})]))));
        let args = NamespaceArgs { source: "shop".to_owned(), into: Some(into.to_owned()), ..NamespaceArgs::default() };
        let plan = Plan::new(&contents, &target, &args);
        let outcome = plan.refusals.first().cloned().unwrap_or_else(|| plan.marks[HELD].to_string());
        assert!(outcome.contains(expected), "{into}: {outcome}");
    }
}

#[test]
fn job_that_is_gone_from_a_live_namespace_does_not_run_again() {
    let from = Candidate { backup: Backup::new(Timestamp::UNIX_EPOCH, ""), proof: Proof::Unsigned };
    let namespace =
        |uid: &str| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop", "uid": uid}});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"namespace": "shop", "name": "pay"}});
    for (uid, overwrite, created) in [("original", false, 0), ("original", true, 1), ("later", false, 1)] {
        let job = Item { plural: "jobs".to_owned(), object: job.clone().into() };
        let mut target = Target { namespace: Some(namespace(uid).into()), ..Target::default() };
        target.add(&job.collection("shop"), list("batch/v1", "Job", json!([])));
        let exported = vec![Item { plural: String::new(), object: namespace("original").into() }, job];
        let contents = Contents::new(&from, exported, None);
        let args = NamespaceArgs { source: "shop".to_owned(), overwrite, ..NamespaceArgs::default() };
        let plan = Plan::new(&contents, &target, &args);
        assert_eq!(
            (plan.steps.len(), plan.refusals.len()),
            (created, 0),
            "{uid} {overwrite}: {:?}",
            plan.preview.lines
        );
    }
}

#[test]
fn replaced_quota_is_only_raised_before_the_objects() {
    let quota =
        |hard: Value| Object::from(json!({"apiVersion": "v1", "kind": "ResourceQuota", "spec": {"hard": hard}}));
    let item = Item { plural: String::new(), object: quota(json!({"secrets": "10", "pods": "1", "memory": "1Gi"})) };
    let raised = |hard, action| {
        let existing = quota(hard);
        Step { item: &item, mapped: item.object.clone(), existing: Some(&existing), action }.raised_limits()
    };
    let mixed = json!({"secrets": "9", "pods": "5", "memory": "1024Mi", "services": "0"});
    let expected = json!({"spec": {"hard": {"secrets": "10", "services": null}}});
    assert_eq!(raised(mixed.clone(), Action::Replace), Some(expected));
    assert_eq!(raised(mixed, Action::Keep), None);
    assert_eq!(raised(json!({"pods": "5"}), Action::Replace), None);
}

#[test]
fn raised_quota_lifts_only_its_own_refusals_for_the_raised_resources() {
    let quota = |hard: Value| {
        Object::from(
            json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"}, "spec": {"hard": hard}}),
        )
    };
    let item =
        Item { plural: String::new(), object: quota(json!({"persistentvolumeclaims": "2", "requests.storage": "1"})) };
    let existing = quota(json!({"persistentvolumeclaims": "0", "requests.storage": "1"}));
    let step = Step { item: &item, mapped: item.object.clone(), existing: Some(&existing), action: Action::Replace };
    let lifts = |name, limits| step.lifts(&format!("exceeded quota: {name}, requested: …, used: …, limited: {limits}"));
    assert!(lifts("q", "persistentvolumeclaims=0"));
    assert!(!lifts("other", "persistentvolumeclaims=0"));
    assert!(!lifts("q", "persistentvolumeclaims=0,requests.storage=1"));
}

#[test]
fn limit_range_precedes_pods_only_if_it_replaces_another() {
    let item = Item { plural: String::new(), object: json!({"apiVersion": "v1", "kind": "LimitRange"}).into() };
    for (action, is_before_pods) in [(Action::Create, false), (Action::Replace, true)] {
        let step = Step { item: &item, mapped: item.object.clone(), existing: None, action };
        assert_eq!(step.stage() < crate::mapping::selection::Stage::Pods, is_before_pods, "{action:?}");
    }
}
