//! The snapshot API before, while and after its CRDs are installed.

use super::sized_volumes::{snapshot, snapshot_class};
use super::*;
use kubus_tests::testbed::command::output;
use kubus_tests::tools;
use std::process::Command;

#[test]
fn snapshots_need_no_crds_and_survive_their_installation_and_removal_by_helm() {
    let cluster = Cluster::up(&["--runtime=sim"]);
    std::fs::create_dir_all(cluster.home().join("chart/templates")).unwrap();
    cluster.manifest("chart/Chart.yaml", "{apiVersion: v2, name: crds, version: 1.0.0}");
    cluster.manifest("chart/templates/crds.yaml", include_str!("snapshot_crds.yaml"));
    cluster.run("kubus create rolebinding tenant --clusterrole=admin --user=tenant");
    cluster.wait_for("kubus --as=tenant get volumesnapshots", LIMIT, |_| true);
    assert!(cluster.fails("kubus --as=tenant get volumesnapshotcontents").contains("forbidden"));
    let is_reconciled = |name: &str| {
        let file = cluster.manifest("snapshot.json", &snapshot(name, "absent").to_string());
        cluster.run(&format!("kubus --as=tenant create -f {file}"));
        shows(&cluster, &format!("volumesnapshot/{name}"), ".status.error.message", "absent");
    };
    for program in ["helm-3", "helm-4"] {
        let helm = |arguments: &[&str]| {
            let mut helm = Command::new(tools::require(program));
            output(helm.args(arguments).env("KUBECONFIG", cluster.kubeconfig()).current_dir(cluster.home())).unwrap();
        };
        create(&cluster, &snapshot_class());
        is_reconciled("before");
        let patch = r#"{"spec":{"source":{"persistentVolumeClaimName":"other"}}}"#;
        assert!(
            cluster.fails(&format!("kubus patch volumesnapshot before --type=merge -p {patch}")).contains("immutable")
        );
        helm(&["install", "crds", "./chart"]);
        cluster.run("kubus get volumesnapshot before");
        is_reconciled("after");
        helm(&["uninstall", "crds"]);
        cluster.wait_for("kubus get crds", LIMIT, |list| !list.contains("volumesnapshot"));
        is_reconciled("later");
        cluster.run("kubus delete volumesnapshot before after later");
        cluster.run("kubus delete volumesnapshotclass --all");
    }
}
