//! kube-apiserver serves a custom resource as an aggregated API of Kubus.

use super::{REFERENCE_PORT, cases, merge_patch, reference, wait_for_path};
use kubus_tests::Cluster;
use serde_json::json;

const CUPS: &str = "/apis/example.com/v1/namespaces/default/cups";

#[tokio::test]
async fn a_watch_streams_through() {
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=0"]);
    let front_proxy = "--requestheader-client-ca-file pki/ca.crt --requestheader-allowed-names front-proxy-client \
        --requestheader-username-headers X-Remote-User --requestheader-group-headers X-Remote-Group";
    let (kubus, (extension, _processes)) = (cluster.https(1), reference(&cluster, front_proxy).await);
    let definition =
        cases::objects().into_iter().find(|object| object["kind"] == "CustomResourceDefinition").expect("a CRD");
    extension.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await;
    cluster.run("kubus create service externalname extension --external-name=localhost");
    let spec = json!({"group": "example.com", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
        "insecureSkipTLSVerify": true, "service": {"namespace": "default", "name": "extension", "port": REFERENCE_PORT}});
    kubus
        .create(
            "/apis/apiregistration.k8s.io/v1/apiservices",
            &json!({"metadata": {"name": "v1.example.com"}, "spec": spec}),
        )
        .await;
    wait_for_path(&cluster, &kubus, CUPS).await;

    kubus.create(CUPS, &json!({"apiVersion": "example.com/v1", "kind": "Cup", "metadata": {"name": "a"}})).await;
    let mut watch = kubus.watch(&format!("{CUPS}?watch=true"), &[]).await;
    assert_eq!(watch.take(1).await, ["ADDED a"]);
    assert_eq!(merge_patch(&extension, &format!("{CUPS}/a"), &json!({"size": 2})).await.code, 200);
    assert_eq!(watch.take(1).await, ["MODIFIED a"]);
    assert_eq!(kubus.ask("DELETE", &format!("{CUPS}/a"), &[], "").await.code, 200);
    assert_eq!(watch.take(1).await, ["DELETED a"]);

    assert_eq!(kubus.watch(&format!("{CUPS}?watch=true&timeoutSeconds=2"), &[]).await.next().await, None);
    assert_eq!(kubus.watch(&format!("{CUPS}?watch=true"), &["impersonate-user: stranger"]).await.code, 403);
    assert_eq!(kubus.watch("/apis/example.com/v1/plates?watch=true", &[]).await.code, 404);
}
