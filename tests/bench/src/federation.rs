//! How fast a hub places Deployments in three members, compared with creating them in each member directly.

use crate::measurement::print_value;
use anyhow::ensure;
use kubus_tests::Cluster;
use serde_json::json;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(600);
const IDLE: Duration = Duration::from_secs(30);
const PODS_PER_NODE: usize = 100;
const POLICY: &str = "
apiVersion: federation.kubus.io/v1alpha1
kind: PlacementPolicy
metadata: {name: all}
spec: {resources: [{kind: Deployment}]}
";

fn members(count: usize) -> [Cluster; 3] {
    [(); 3].map(|()| Cluster::up(&["--runtime=sim", &format!("--nodes={}", count.div_ceil(PODS_PER_NODE))]))
}

fn create(cluster: &Cluster, count: usize, replicas: u8) {
    let deployment = |index| {
        let labels = json!({"app": format!("web-{index}")});
        let template =
            json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "nginx"}]}});
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": labels["app"]},
            "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}})
    };
    let list = json!({"apiVersion": "v1", "kind": "List", "items": (0..count).map(deployment).collect::<Vec<_>>()});
    cluster.run(&format!("create -f {}", cluster.manifest("all.json", &list.to_string())));
}

/// Waits until `count` rows of the cluster's Deployments contain `text`.
fn wait(cluster: &Cluster, count: usize, text: &str) {
    cluster.wait_for("get deployments --no-headers", TIMEOUT, |rows| {
        rows.lines().filter(|row| row.contains(text)).count() == count
    });
}

pub fn measure(count: usize, replicas: u8) -> anyhow::Result<()> {
    println!("{count} Deployments with {replicas} pod(s) in each of 3 members, which have simulated nodes");
    let available = format!(" {replicas}/{replicas} ");
    let (direct, began) = (members(count), Instant::now());
    std::thread::scope(|scope| direct.iter().for_each(|member| _ = scope.spawn(|| create(member, count, replicas))));
    print_value("baseline: created in each member", format!("{:.1?}", began.elapsed()));
    direct.iter().for_each(|member| wait(member, count, &available));
    print_value("baseline: available in each member", format!("{:.1?}", began.elapsed()));
    drop(direct);

    let (hub, members) = (Cluster::up(&["--runtime=sim"]), members(count));
    for (index, member) in members.iter().enumerate() {
        let file = member.kubeconfig().display().to_string();
        hub.run(&format!("federation join member-{index} --share-namespaces default --member-kubeconfig {file}"));
    }
    hub.run(&format!("apply -f {}", hub.manifest("policy.yaml", POLICY)));
    let began = Instant::now();
    create(&hub, count, replicas);
    members.iter().for_each(|member| wait(member, count, ""));
    print_value("placed in each member", format!("{:.1?}", began.elapsed()));
    wait(&hub, count, &available);
    print_value("available, as the hub reports it", format!("{:.1?}", began.elapsed()));

    let versions = || {
        let list = |cluster: &Cluster, kinds| {
            cluster.run(&format!("get {kinds} -A -o jsonpath={{.items[*].metadata.resourceVersion}}"))
        };
        let all = members.iter().chain([&hub]).map(|cluster| list(cluster, "deployments,namespaces,secrets,services"));
        all.chain([list(&hub, "memberclusters,placementpolicies")]).collect::<Vec<_>>()
    };
    let mut before = versions();
    // Without pods, the last statuses may still be on their way.
    hub.wait("the last writes", TIMEOUT, || {
        let now = versions();
        (std::mem::replace(&mut before, now) == before).then_some(())
    });
    std::thread::sleep(IDLE);
    ensure!(versions() == before, "the idle federation wrote");
    print_value("objects written while idle", format!("none in {IDLE:?}, apart from Leases"));
    Ok(())
}
