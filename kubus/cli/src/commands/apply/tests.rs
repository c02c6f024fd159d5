//! What `kubus apply` sends in each of its ways, and what it says.

use crate::fake::FakeServer;
use kubus_proto::ApiError;
use kubus_proto::kinds::custom;
use kubus_proto::status::Reason;
use serde_json::{Value, json};

fn map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"app": "x"}}, "data": {"k": value}})
}

#[tokio::test]
async fn the_server_merges_and_conflicts_come_with_advice() {
    let server = FakeServer::with(&[]);
    let text = map("a", "1").to_string();
    let apply = ["apply", "-f", "-", "--server-side"];
    let outcome = server.run_with_input(&apply, &text).await;
    assert_eq!((outcome.out.as_str(), outcome.err.as_str()), ("configmap/a serverside-applied\n", ""));
    let path = "/api/v1/namespaces/default/configmaps/a";
    let sent = server.requests().remove(0);
    assert!(
        sent.starts_with(&format!("PATCH {path}?fieldValidation=Strict&fieldManager=kubectl&force=false ")),
        "{sent}"
    );
    let conflict = ApiError::new(Reason::Conflict, "Apply failed with 1 conflict: conflict with \"x\": .data.k");
    server.errors.lock().expect("errors").insert(("PATCH", path.to_owned()), conflict);
    let outcome = server.run_with_input(&apply, &text).await;
    let expected = "error: Apply failed with 1 conflict: conflict with \"x\": .data.k\n\
                    Please review the fields above--they currently have other managers. Here\nare the ways";
    assert!(outcome.err.starts_with(expected) && outcome.code == 1, "{outcome:?}");
}

#[tokio::test]
async fn who_applied_on_the_clients_side_hands_over() {
    let annotation = super::LAST_APPLIED;
    let mut object = map("a", "1");
    object["metadata"]["namespace"] = json!("default");
    object["metadata"]["resourceVersion"] = json!("7");
    object["metadata"]["annotations"] = json!({annotation: "{}"});
    let owned = json!({"f:metadata": {"f:annotations": {format!("f:{annotation}"): {}}}, "f:data": {"f:k": {}}});
    object["metadata"]["managedFields"] = json!([{"manager": "kubectl-client-side-apply", "operation": "Update",
        "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": owned}]);
    let server = FakeServer::with(&[object]);
    let outcome = server
        .run_with_input(&["apply", "-f", "-", "--server-side", "--dry-run=server"], &map("a", "1").to_string())
        .await;
    assert_eq!(outcome.out, "configmap/a serverside-applied (server dry run)\n", "{}", outcome.err);
    let requests = server.requests();
    let managers: Vec<&str> =
        requests.iter().filter_map(|request| request.split("fieldManager=").nth(1)?.split(['&', ' ']).next()).collect();
    // The file, the annotation under its own manager, the fields that change hands, and the file again.
    assert_eq!(managers, ["kubectl", "kubectl-last-applied", "kubectl", "kubectl"], "{requests:#?}");
    assert!(requests[2].contains("\"path\":\"/metadata/managedFields\"") && !requests[2].contains("force="));
}

#[tokio::test]
async fn what_is_in_no_file_any_more_is_pruned() {
    let there = |name: &str, labels: Value, is_applied: bool| {
        let annotations = if is_applied { json!({super::LAST_APPLIED: "{}"}) } else { json!({}) };
        json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": name, "uid": name, "namespace": "default", "labels": labels, "annotations": annotations}})
    };
    let server = FakeServer::with(&[
        there("a", json!({"app": "x"}), true),
        there("old", json!({"app": "x"}), true),
        there("by-hand", json!({"app": "x"}), false),
        there("other", json!({"app": "y"}), true),
    ]);
    let text = map("a", "1").to_string();
    for (words, expected) in [
        (
            vec!["--prune", "-l", "app=x", "--dry-run=client"],
            "configmap/a configured (dry run)\nconfigmap/old pruned (dry run)\n",
        ),
        (vec!["--prune", "-l", "app=x", "--prune-allowlist=core/v1/Secret"], "configmap/a configured\n"),
        (vec!["--prune", "-l", "app=x"], "configmap/a unchanged\nconfigmap/old pruned\n"),
        (vec!["--prune", "--all"], "configmap/a unchanged\nconfigmap/other pruned\n"),
    ] {
        let words: Vec<&str> = ["apply", "-f", "-"].into_iter().chain(words).collect();
        let outcome = server.run_with_input(&words, &text).await;
        assert_eq!(outcome.out, expected, "{words:?}: {}", outcome.err);
    }
    let outcome = server.run_with_input(&["apply", "-f", "-", "--prune", "--all", "-n", "default"], &text).await;
    assert!(outcome.err.contains("also deletes applied Namespaces"), "{outcome:?}");
    let outcome = server.run_with_input(&["apply", "-f", "-", "--prune"], &text).await;
    assert!(outcome.err.contains("without explicitly passing --all"), "{outcome:?}");
}

#[tokio::test]
async fn the_annotation_is_viewed_and_set() {
    let server = FakeServer::with(&[]);
    let (old, new) = (map("a", "1").to_string(), map("a", "2").to_string());
    server.run_with_input(&["apply", "-f", "-"], &old).await;
    for (words, input, out) in [
        (vec!["view-last-applied", "cm/a", "-o", "json"], "", None),
        (vec!["set-last-applied", "-f", "-"], new.as_str(), Some("configmap/a configured\n")),
        (vec!["set-last-applied", "-f", "-"], new.as_str(), Some("set-last-applied a: no changes required.\n")),
    ] {
        let words: Vec<&str> = std::iter::once("apply").chain(words).collect();
        let outcome = server.run_with_input(&words, input).await;
        match out {
            Some(out) => assert_eq!((outcome.out.as_str(), outcome.err.as_str()), (out, ""), "{words:?}"),
            None => assert!(outcome.out.contains("\"k\": \"1\""), "{outcome:?}"),
        }
    }
    let outcome = server.run("apply view-last-applied configmap a").await;
    assert!(outcome.out.contains("data:\n  k: \"2\"\n"), "{outcome:?}");
}

#[tokio::test]
async fn kustomizations_are_applied() {
    let directory = tempfile::tempdir().expect("a directory");
    let text = "namePrefix: p-\nconfigMapGenerator: [{name: empty}]\n";
    std::fs::write(directory.path().join("kustomization.yaml"), text).expect("a file");
    let server = FakeServer::with(&[]);
    let name = directory.path().display().to_string();
    for (words, out, err) in [
        (vec!["apply", "-k", &name], "configmap/p-empty-6ct58987ht created\n", ""),
        (vec!["get", "-k", &name, "-o", "name"], "configmap/p-empty-6ct58987ht\n", ""),
        (vec!["delete", "-k", &name], "configmap \"p-empty-6ct58987ht\" deleted from default namespace\n", ""),
        (vec!["apply", "-k", &name, "-f", "x"], "", "error: only one of -f or -k can be specified\n"),
        (vec!["apply", "-k", &name, "-R"], "", "error: the -k flag can't be used with -f or -R\n"),
    ] {
        let outcome = server.run_with_input(&words, "").await;
        assert_eq!((outcome.out.as_str(), outcome.err.as_str()), (out, err), "{words:?}");
    }
}

#[test]
fn patches_of_custom_kinds_are_plain_merge_patches() {
    let definition = custom::Definition {
        group: "example.com".into(),
        version: "v1".into(),
        kind: "Widget".into(),
        plural: "widgets".into(),
        singular: "widget".into(),
        namespaced: true,
        ..custom::Definition::default()
    };
    let row = custom::intern(&definition).expect("a row");
    let object = |finalizers: Value| json!({"metadata": {"finalizers": finalizers}});
    let patch = super::client_side::difference(row, &object(json!(["b"])), &object(json!(["a"])));
    assert_eq!(patch, object(json!(["b"])));
    assert_eq!(crate::merge::language(row), crate::context::PatchKind::Merge);
}
