//! The plan for a small export, whole and damaged.

use super::*;
use crate::offsite::restore::namespace::marks::{RESTORED_FROM, RESTORING, STARTED};
use crate::offsite::restore::namespace::target::{NODES, Target, claims_path};
use clap::{Args, FromArgMatches};
use kubus_proto::internal::json::text;
use serde_json::json;
use std::collections::BTreeSet;

const EXPORT: &str = include_str!("export.yaml");
const OFFLINE: &str = "-f export --allow-unsupported";

fn exported() -> Vec<Value> {
    export::objects_in(EXPORT.as_bytes()).expect("a valid export")
}

/// The preview and the refusals, for a cluster with one node and these claims.
fn planned(objects: Vec<Value>, flags: &str, claims: &[Value]) -> (String, String) {
    let words = ["import", "shop"].into_iter().chain(flags.split(' '));
    let matches =
        ImportArgs::augment_args(clap::Command::new("import")).try_get_matches_from(words).expect("valid flags");
    let args = ImportArgs::from_arg_matches(&matches).expect("valid flags");
    let mut target = Target::default();
    let node = json!({"metadata": {"name": "a"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    target.add(NODES, json!({"items": [node]}));
    target.add(&claims_path("shop"), json!({"items": claims}));
    let listing = serde_json::from_value(json!({"directory": "/v", "names": [], "deleted": []}));
    target.survey.listings.insert("a".to_owned(), listing.ok());
    let selection = Selection::new(objects, &[], &args);
    let plan = Plan::new(&selection, &target, &["/storage/pvc-1_shop_data-db-0".into()], &args);
    (plan.preview().join("\n"), plan.refusals.join("\n"))
}

#[test]
fn preview_has_needed_cluster_objects_replacements_and_remedies() {
    let (preview, refusals) = planned(exported(), OFFLINE, &[]);
    assert_eq!(refusals, "");
    for expected in [
        "create    clusterrole/reader",
        "create    customresourcedefinition/middlewares.traefik.io",
        "without the subject \"jane\"",
        "on a, with the data of /storage/pvc-1_shop_data-db-0",
        "storageclass/local-path: local volumes",
        "auth-type and auth-secret",
    ] {
        assert!(preview.contains(expected), "{expected}: {preview}");
    }
    assert!(!preview.contains("unrelated") && !preview.contains("pod/"), "{preview}");
}

#[test]
fn quota_precedes_workloads_unless_it_counts_them() {
    for (resource, is_first) in [("pods", true), ("limits.cpu", true), ("count/statefulsets.apps", false)] {
        let quota = json!({"apiVersion": "v1", "kind": "ResourceQuota", "spec": {"hard": {resource: "1"}},
            "metadata": {"name": "q", "namespace": "shop", "uid": "q"}});
        let workload = exported().into_iter().find(|object| object["kind"] == "StatefulSet").expect("a workload");
        assert_eq!(plan::phase(&quota) < plan::phase(&workload), is_first, "{resource}");
    }
}

#[test]
fn limit_range_follows_the_pods_that_it_would_change_and_precedes_workloads() {
    let phase = |api_version, kind| plan::phase(&json!({"apiVersion": api_version, "kind": kind}));
    assert!(phase("v1", "Pod") < phase("v1", "LimitRange"));
    let workload = exported().into_iter().find(|object| object["kind"] == "StatefulSet").expect("a workload");
    assert!(phase("v1", "LimitRange") < plan::phase(&workload));
}

#[test]
fn kind_of_two_groups_is_read_from_its_current_one() {
    let listed = [
        ("extensions/v1beta1", "Deployment"),
        ("extensions/v1beta1", "Ingress"),
        ("apps/v1", "Deployment"),
        ("example.com/v1", "Deployment"),
    ];
    let expected = BTreeSet::from_iter(listed[1..].iter().copied());

    let served = listed.map(|(api_version, kind)| source::ServedKind {
        api_version: api_version.to_owned(),
        kind: kind.to_owned(),
        plural: String::new(),
        is_namespaced: true,
    });
    let served = source::without_aliases(served.into());
    assert_eq!(BTreeSet::from_iter(served.iter().map(|kind| (&*kind.api_version, &*kind.kind))), expected);

    let objects = listed.map(|(api_version, kind)| {
        json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "web", "namespace": "shop"}})
    });
    let objects = export::without_duplicates(objects.into()).expect("no conflict");
    let kinds = objects.iter().map(|object| (text(&object["apiVersion"]), text(&object["kind"])));
    assert_eq!(BTreeSet::from_iter(kinds), expected);
}

#[test]
fn partial_export_is_refused_with_the_missing_object() {
    for missing in
        ["namespace/shop", "secret/password", "statefulset/db", "persistentvolumeclaim/data-db-0", "clusterrole/reader"]
    {
        let rest = exported().into_iter().filter(|object| label(object) != missing).collect();
        let (_, refusals) = planned(rest, OFFLINE, &[]);
        assert!(refusals.contains(missing), "{missing}: {refusals}");
    }
}

#[test]
fn list_that_is_cut_at_any_byte_is_refused() {
    for length in 0..EXPORT.trim_end().len() {
        assert!(export::objects_in(&EXPORT.as_bytes()[..length]).is_err(), "{length}");
    }
}

#[test]
fn damaged_export_is_refused_with_the_object() {
    for (original, damaged) in [
        ("type: Opaque", "type: a: b"),
        ("type: Opaque", "kind: Secret"),
        ("kind: Secret", "data: {}"),
        ("    namespace: shop", "    labels: {}"),
        ("    namespace: shop", "    namespace: shop\n    annotations: text"),
    ] {
        let error = export::objects_in(EXPORT.replace(original, damaged).as_bytes()).expect_err(damaged);
        assert!(format!("{error:#}").contains("password"), "{damaged}: {error:#}");
    }
}

#[test]
fn missing_or_misspelled_flags_are_refused() {
    for (flags, expected) in [
        ("--from k3s", "pod/db-0 in shop uses it in the source; pass --stop-source"),
        ("--from k3s --stop-source --exclude statefulsets", "stop that pod yourself"),
        ("-f export", "--allow-unsupported"),
        ("-f export --exclude persistentvolumeclaim", "statefulset/db in shop uses it"),
        ("-f export --exclude secret/pasword", "matches nothing"),
        ("-f export --empty-claim data-db-0", "matches no claim"),
        ("-f export --storage-class local-path=fast", "no class \"fast\""),
        ("-f export --to-node b", "no host with the node b"),
    ] {
        let (_, refusals) = planned(exported(), flags, &[]);
        assert!(refusals.contains(expected), "{flags}: {refusals}");
    }
}

#[test]
fn repeated_import_fills_only_its_own_unfinished_claim() {
    for (annotations, flags, expected) in [
        (json!({}), OFFLINE, "has other data here"),
        (json!({RESTORED_FROM: "import/other", RESTORING: STARTED}), OFFLINE, "has other data here"),
        (json!({RESTORED_FROM: "import/data", RESTORING: STARTED}), OFFLINE, "fill "),
        (json!({RESTORED_FROM: "import/data"}), OFFLINE, "keeps its present data"),
        (json!({RESTORED_FROM: "import/data"}), "--from k3s --stop-source", "has used it since its import"),
    ] {
        let mut claim = exported().into_iter().find(|object| name(object) == "data-db-0").expect("the claim");
        claim["metadata"]["annotations"] = annotations;
        let (preview, refusals) = planned(exported(), flags, &[claim]);
        assert!(preview.contains(expected) || refusals.contains(expected), "{expected}: {preview}\n{refusals}");
    }
}

#[test]
fn stopped_statefulset_keeps_its_claims_and_is_imported_as_it_was() {
    let original = exported().into_iter().find(|object| name(object) == "db").expect("the StatefulSet");
    let patch = stop::stopping_patch(&original).expect("a workload");
    assert_eq!(patch["spec"], json!({"replicas": 0, "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Retain"}}));
    let mut stopped = original.clone();
    stopped["metadata"]["annotations"] = patch["metadata"]["annotations"].clone();
    for field in ["replicas", "persistentVolumeClaimRetentionPolicy"] {
        stopped["spec"][field] = patch["spec"][field].clone();
    }
    assert_eq!(stop::restarting_patch(&stopped).expect("it is stopped")["spec"]["replicas"], 1);
    stop::undo(&mut stopped);
    assert_eq!(stopped, original);
}
