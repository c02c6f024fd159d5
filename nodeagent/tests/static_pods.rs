//! Static pods: a node runs what its own files say, with the API or without it, and shows it there.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use crate::support::{FakeCluster, PATIENCE};
use kubus_nodeagent::agent::{Agent, AgentConfig};
use kubus_nodeagent::runtime::sim::{SimConfig, SimRuntime};
use kubus_nodeagent::static_pods::source::Sources;
use serde_json::json;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const WEB: &str = "kind: Pod\nmetadata: {name: web}\nspec: {containers: [{name: c, image: 'nginx:1'}]}\n";

async fn agent(cluster: &FakeCluster, runtime: &SimRuntime, dir: &Path) -> Agent {
    let config = AgentConfig {
        node: "n".to_owned(),
        data_dir: dir.join("data"),
        sources: Sources { folder: Some(dir.join("manifests")), page: None },
        ..AgentConfig::default()
    };
    Agent::start(config, Arc::new(runtime.clone()), cluster.node("n")).await.unwrap()
}

async fn until(what: &str, mut done: impl FnMut() -> bool) {
    let waiting = async {
        while !done() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.expect(what);
}

#[tokio::test]
async fn a_file_is_a_pod_and_the_api_shows_it() {
    let (cluster, dir) = (FakeCluster::new(), tempfile::tempdir().unwrap());
    let (runtime, folder) = (SimRuntime::new(SimConfig::default()), dir.path().join("manifests"));
    std::fs::create_dir_all(dir.path().join("data")).unwrap();
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("web.yaml"), WEB).unwrap();
    // It runs even though the API server is unreachable.
    cluster.offline.store(true, Ordering::SeqCst);
    let first = agent(&cluster, &runtime, dir.path()).await;
    until("the pod's container", || runtime.starts().len() == 2).await;
    cluster.offline.store(false, Ordering::SeqCst);

    let mirror = cluster.running("web-n").await;
    let (metadata, own) = (&mirror["metadata"], first.pods().uids());
    assert_eq!(metadata["annotations"]["kubernetes.io/config.source"], "file");
    assert_eq!(metadata["annotations"]["kubernetes.io/config.mirror"], own[0].as_str());
    assert_eq!(metadata["ownerReferences"][0]["kind"], "Node");
    assert!(first.pods().in_api(metadata["uid"].as_str().unwrap()).is_some(), "streams find it by its mirror");

    // A mirror that is deleted comes back, and the pod never notices.
    cluster.delete("web-n", 30);
    let back = |pod: &serde_json::Value| (pod["metadata"]["uid"] != metadata["uid"]).then_some(());
    cluster.wait_pod("web-n", "another mirror", back).await;
    cluster.running("web-n").await;
    // Nor does the next agent start anything twice.
    drop(first);
    let second = agent(&cluster, &runtime, dir.path()).await;
    until("the pod's task", || second.pods().uids() == own).await;
    cluster.running("web-n").await;
    let starts = runtime.starts();
    assert!(starts.len() == 2 && starts.values().all(|count| *count == 1), "{starts:?}");

    // Another text is another pod, and no file is none.
    std::fs::write(folder.join("web.yaml"), WEB.replace("nginx:1", "nginx:2")).unwrap();
    let new = |pod: &serde_json::Value| (pod["spec"]["containers"][0]["image"] == json!("nginx:2")).then_some(());
    cluster.wait_pod("web-n", "the new image", new).await;
    cluster.running("web-n").await;
    assert_ne!(second.pods().uids(), own);
    std::fs::remove_file(folder.join("web.yaml")).unwrap();
    cluster.gone("web-n").await;
    until("the end of the pod", || second.pods().uids().is_empty()).await;
}

#[tokio::test]
async fn a_file_that_comes_back_while_its_pod_ends_is_run_again() {
    let (cluster, dir) = (FakeCluster::new(), tempfile::tempdir().unwrap());
    // Long enough for the file to be read again meanwhile.
    let runtime = SimRuntime::new(SimConfig { stop_delay: Duration::from_secs(3), ..SimConfig::default() });
    let file = dir.path().join("manifests/web.yaml");
    std::fs::create_dir_all(dir.path().join("data")).unwrap();
    std::fs::create_dir(dir.path().join("manifests")).unwrap();
    std::fs::write(&file, WEB).unwrap();
    let first = agent(&cluster, &runtime, dir.path()).await;
    cluster.running("web-n").await;
    drop(first);
    std::fs::remove_file(&file).unwrap();
    let second = agent(&cluster, &runtime, dir.path()).await;
    until("the end of what nobody wants", || !second.pods().uids().is_empty()).await;
    std::fs::write(&file, WEB).unwrap();
    until("another start", || runtime.starts().values().sum::<u64>() >= 4).await;
}
