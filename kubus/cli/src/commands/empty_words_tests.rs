//! Variables of a shell that are not set leave empty words. They name nothing, and never everything.

use crate::fake::FakeServer;
use serde_json::{Value, json};

fn map(name: &str, namespace: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": namespace, "labels": {"app": name}}})
}

#[tokio::test]
async fn nothing_is_asked_for_an_empty_word() {
    let (nameless, unnamed) =
        ("resource name may not be empty", "resource(s) were provided, but no name was specified");
    for (words, error) in [
        (vec!["delete", "pod", ""], nameless),
        (vec!["get", "pod", ""], nameless),
        (vec!["exec", "", "--", "true"], nameless),
        (vec!["cordon", ""], nameless),
        (vec!["drain", ""], nameless),
        (vec!["delete", "pods", "-l", ""], unnamed),
        (vec!["delete", "pods", "--field-selector", " "], unnamed),
        (vec!["label", "pods", "-l", "", "a=b"], unnamed),
        (vec!["scale", "deployments", "-l", "", "--replicas=0"], unnamed),
        (vec!["cordon", "-l", ""], "USAGE: cordon NODE [flags]"),
        (vec!["drain", "-l", ""], "USAGE: drain NODE [flags]"),
    ] {
        let server = FakeServer::with(&[]);
        let outcome = server.run_with_input(&words, "").await;
        assert_eq!((outcome.err, outcome.code), (format!("error: {error}\n"), 1), "{words:?}");
        assert!(server.requests().is_empty(), "{words:?}: {:?}", server.requests());
    }
}

#[tokio::test]
async fn an_empty_namespace_is_that_of_the_context() {
    let server = FakeServer::with(&[map("a", "default"), map("b", "other")]);
    let outcome = server.run_with_input(&["delete", "configmaps", "--all", "-n", ""], "").await;
    assert_eq!(outcome.out, "configmap \"a\" deleted from default namespace\n", "{}", outcome.err);
    let requests = server.requests();
    assert!(requests.iter().all(|request| request.contains("/namespaces/default/")), "{requests:?}");
}

#[tokio::test]
async fn what_has_no_name_is_not_replaced_by_force() {
    let server = FakeServer::with(&[map("a", "default")]);
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"generateName": "a-"}});
    let list = json!({"apiVersion": "v1", "kind": "List", "items": [map("a", "default"), job]}).to_string();
    let outcome = server.run_with_input(&["replace", "--force", "-f", "-"], &list).await;
    assert_eq!(outcome.err, "error: error when deleting \"STDIN\": resource name may not be empty\n");
    assert!(server.requests().is_empty(), "{:?}", server.requests());
}

#[tokio::test]
async fn a_selector_picks_from_files_too() {
    let server = FakeServer::with(&[map("a", "default"), map("b", "default")]);
    let list = json!({"apiVersion": "v1", "kind": "List", "items": [map("a", "default"), map("b", "default")]});
    for (words, expected) in [
        (vec!["label", "-f", "-", "-l", "app=b", "x=y"], "configmap/b labeled\n"),
        (vec!["delete", "-f", "-", "-l", "app=a"], "configmap \"a\" deleted from default namespace\n"),
        (vec!["delete", "-f", "-", "-l", "app=c"], "No resources found\n"),
    ] {
        let outcome = server.run_with_input(&words, &list.to_string()).await;
        assert_eq!((outcome.out.as_str(), outcome.err.as_str()), (expected, ""), "{words:?}");
    }
}
