//! `kubus backup restore-namespace`, with history turned off.

use super::assert_fails;
use super::site::{CLAIM, Site};
use kubus_tests::cluster::program;
use kubus_tests::testbed::command::output;
use std::process::Command;

const RESTORE: &str = "backup restore-namespace app1";

fn helm(site: &Site, line: &str) {
    let mut helm = Command::new("helm-4");
    helm.env("KUBECONFIG", site.control().home().join("kubeconfig")).env("NO_PROXY", "*");
    output(helm.current_dir(site.directory.path()).args(line.split(' '))).unwrap();
}

/// Runs `kubus` outside the hosts, in a directory with nothing but the administrator's kubeconfig and the recovery key.
fn laptop(site: &Site, line: &str) -> anyhow::Result<String> {
    let directory = tempfile::tempdir()?;
    let kubeconfig = directory.path().join("kubeconfig");
    std::fs::copy(site.control().home().join("kubeconfig"), &kubeconfig)?;
    std::fs::copy(site.file("key"), directory.path().join("recovery.key"))?;
    let mut command = Command::new(program("kubus"));
    command.env_clear().env("HOME", directory.path()).env("KUBECONFIG", kubeconfig);
    output(command.current_dir(&directory).args(line.split_whitespace()))
}

/// Makes `app1` a Helm release and a StatefulSet that owns its claim, and backs up version 1 of its data.
fn site_with_backup() -> Site {
    let site = Site::start(&["--history-retention=0"]).unwrap();
    std::fs::create_dir_all(site.file("chart/templates")).unwrap();
    std::fs::write(site.file("chart/Chart.yaml"), "apiVersion: v2\nname: shop\nversion: 1.0.0\n").unwrap();
    std::fs::write(site.file("chart/templates/all.yaml"), include_str!("namespace.yaml")).unwrap();
    helm(&site, "install shop ./chart -n app1");
    site.kubus(r#"patch sts db -n app1 -p {"spec":{"persistentVolumeClaimRetentionPolicy":{"whenDeleted":"Delete"}}}"#)
        .unwrap();
    site.wait("the claim's owner", || Ok(site.kubus("get pvc -n app1 -o yaml")?.contains("ownerReferences"))).unwrap();
    site.kubus("create quota secrets -n app1 --hard=secrets=20").unwrap();
    site.kubus("create rolebinding bob -n app1 --clusterrole=view --user=bob").unwrap();
    site.write(1, 1).unwrap();
    site.kubus("backup upload").unwrap();
    site.write(1, 2).unwrap();
    site
}

fn field(site: &Site, object: &str, path: &str) -> String {
    site.kubus(&format!("get {object} -o jsonpath={{{path}}}")).unwrap()
}

#[test]
fn copy_is_held_resumes_and_leaves_the_original_alone() {
    let site = site_with_backup();
    let copy = |flags: &str| laptop(&site, &format!("{RESTORE} --key=recovery.key --into=app2 {flags}"));
    site.kubus("create clusterrole volumes --verb=get,list,patch --resource=*.*").unwrap();
    site.kubus("create clusterrolebinding volumes --clusterrole=volumes --user=jane").unwrap();
    assert_fails(copy("--as=jane"), "run this as the cluster's administrator");
    site.kubus("create clusterrole offsite --verb=get --non-resource-url=/kubus/v1/offsite").unwrap();
    site.kubus("create clusterrolebinding offsite --clusterrole=offsite --user=jane").unwrap();
    assert_fails(copy("--as=jane"), "you cannot create secrets");
    site.kubus("delete rolebinding bob -n app1").unwrap();
    copy("--dry-run").unwrap();
    assert_fails(site.kubus("get namespace app2"), "not found");

    let intact = site.bucket.contents().objects.clone();
    // restic cannot open a repository without its keys.
    site.bucket.contents().objects.retain(|name, _| !name.contains("/keys/"));
    assert_fails(copy(""), "The restore is unfinished");
    assert_fails(site.kubus("get sts db -n app2"), "not found");
    assert_fails(site.kubus("status"), "the restore of the namespace app2");
    site.bucket.contents().objects = intact;
    assert_fails(site.kubus("backup upload"), "app2/data-db-0");
    copy("").unwrap();
    site.wait("the copy's pod", || site.is_ready(2)).unwrap();
    assert_eq!([1, 2].map(|application| site.read(site.control(), application).unwrap()), [Some(2), Some(1)]);

    // A namespace's admin cannot ask for the data of another namespace's volume.
    site.kubus("create rolebinding joe -n app2 --clusterrole=admin --user=joe").unwrap();
    let original = site.volume(site.control(), 1).unwrap();
    let operation = serde_json::json!({"apiVersion": "kubus.io/v1alpha1", "kind": "VolumeOperation",
        "metadata": {"name": "other"}, "spec": {"type": "Restore", "claims": [CLAIM],
            "restore": {"overwrite": true, "fromVolume": original.file_name().unwrap().to_str()}}});
    std::fs::write(site.file("operation.json"), operation.to_string()).unwrap();
    site.kubus(&format!("create -n app2 --as=joe -f {}", site.file("operation.json"))).unwrap();
    let message = || field(&site, "volumeoperation/other -n app2", ".status.message");
    site.wait("the refusal", || Ok(message().contains("cannot create persistentvolumes"))).unwrap();

    let exposure = || {
        let objects =
            [("ingress", ".items[*].metadata.name"), ("svc/web", ".spec.type"), ("cronjob/report", ".spec.suspend")];
        objects.map(|(object, path)| field(&site, &format!("{object} -n app2"), path))
    };
    assert_eq!(exposure(), ["", "ClusterIP", "true"]);
    site.write(2, 3).unwrap();
    assert_fails(site.kubus("get rolebinding bob -n app2"), "not found");
    copy("--activate --regrant=rolebinding/bob").unwrap();
    site.kubus("get rolebinding bob -n app2").unwrap();
    assert_eq!(exposure(), ["web", "LoadBalancer", "false"]);
    assert_eq!(site.read(site.control(), 2).unwrap(), Some(3));
    for line in ["upgrade shop ./chart -n app2", "rollback shop 1 -n app2", "uninstall shop -n app2"] {
        helm(&site, line);
    }
    site.kubus("get -n app1 svc/web secret/settings ingress/web cronjob/report").unwrap();
}

#[test]
fn deleted_namespace_returns_in_place_and_in_another_cluster() {
    let site = site_with_backup();
    let restore = |flags: &str| laptop(&site, &format!("{RESTORE} --key=recovery.key {flags}"));
    let service = field(&site, "svc/web -n app1", ".spec");
    site.kubus("delete namespace app1").unwrap();
    site.wait("the deletion", || Ok(!site.kubus("get pv")?.contains("app1/"))).unwrap();
    site.kubus("backup upload").unwrap();
    assert_fails(restore(""), "which is newer");
    restore("--at=1s").unwrap();
    // Without history, nothing shows that it was not revoked.
    assert_fails(site.kubus("get rolebinding bob -n app1"), "not found");
    site.wait("the pod", || site.is_ready(1)).unwrap();
    assert_eq!(site.read(site.control(), 1).unwrap(), Some(1));
    assert_eq!(field(&site, "svc/web -n app1", ".spec"), service);
    let owner = field(&site, &format!("pvc/{CLAIM} -n app1"), ".metadata.ownerReferences[*].uid");
    assert_eq!(owner, field(&site, "sts/db -n app1", ".metadata.uid"));
    helm(&site, "upgrade shop ./chart -n app1");

    site.write(1, 3).unwrap();
    // A control plane runs the same code.
    site.kubus(&format!("{RESTORE} --key={}", site.file("key"))).unwrap();
    assert_fails(restore("--overwrite"), "first stop the pods");
    assert_eq!(site.read(site.control(), 1).unwrap(), Some(3));
    site.kubus("scale sts db -n app1 --replicas=0").unwrap();
    site.kubus("wait pod/db-0 -n app1 --for=delete").unwrap();
    site.kubus("delete secret settings -n app1").unwrap();
    site.kubus(r#"patch quota secrets -n app1 -p {"spec":{"hard":{"secrets":"0"}}}"#).unwrap();
    restore("--overwrite").unwrap();
    site.kubus("get secret settings -n app1").unwrap();
    site.wait("the pod", || site.is_ready(1)).unwrap();
    assert_eq!(site.read(site.control(), 1).unwrap(), Some(1));

    site.kubus("scale sts db -n app1 --replicas=0").unwrap();
    site.kubus(&format!("delete pvc {CLAIM} -n app1")).unwrap();
    site.wait("the claim's deletion", || Ok(!site.kubus("get pv")?.contains("app1/"))).unwrap();
    laptop(&site, &format!("volume restore {CLAIM} -n app1 --key=recovery.key --at=1s")).unwrap();
    assert_eq!(site.read(site.control(), 1).unwrap(), Some(1));

    let other = site.spare();
    site.run(other, "up --runtime=sim --disable=ingress").unwrap();
    let bucket = format!("--bucket={} --bucket-credentials={}", site.bucket.url, site.file("s3.env"));
    site.run(other, &format!("{RESTORE} --key={} {bucket}", site.file("key"))).unwrap();
    assert_eq!(site.read(other, 1).unwrap(), Some(1));
    assert_fails(site.run(other, "get ingress web -n app1"), "not found");
}
