//! Off-site backups, restores and the operations around them, on hosts with simulated containers. Needs root.
#![allow(clippy::unwrap_used)]

pub mod bucket;
mod copies;
mod incremental;
pub mod interruption;
mod lost_host;
pub mod model;
mod moves;
mod namespace;
mod settings;
mod site;

use bucket::Fault;
use kubus_tests::testbed::Host;
use kubus_tests::testbed::command::output;
use site::Site;
use std::process::Command;

#[track_caller]
fn assert_fails(result: anyhow::Result<String>, expected: &str) {
    let error = format!("{:#}", result.unwrap_err());
    assert!(error.contains(expected), "{error}");
}

/// Runs `attributes.py`, which reads a volume's metadata without any code of Kubus.
pub fn attributes(action: &str, volume: &std::path::Path) -> String {
    output(Command::new("python3").args(["-c", include_str!("attributes.py"), action]).arg(volume)).unwrap()
}

fn kubectl(kubeconfig: &std::path::Path, arguments: &[&str]) -> anyhow::Result<String> {
    output(Command::new("kubectl-1.37").args(arguments).env("KUBECONFIG", kubeconfig).env("NO_PROXY", "*"))
}

fn settings(host: &Host) -> String {
    host.kubus(&["up", "--print-config"]).unwrap().lines().filter(|line| !line.starts_with('#')).collect()
}

#[test]
fn a_drill_takes_nothing_and_a_replacement_keeps_addresses_kubeconfigs_and_workers() {
    let mut site = Site::start(&["--api-address=SUBNET.100", "--load-balancer-pool=SUBNET.200/32"]).unwrap();
    let kubeconfig = site.directory.path().join("kubeconfig");
    std::fs::copy(site.control().home().join("kubeconfig"), &kubeconfig).unwrap();
    let of_user = site.directory.path().join("jane");
    site.kubus(&format!("create kubeconfig jane --clusterrole=view -A --output-file={}", of_user.display())).unwrap();
    site.kubus("create clusterrolebinding revoked --clusterrole=view --user=bob").unwrap();
    site.kubus("create service loadbalancer web --tcp=80").unwrap();
    let has_pool_address = |host: &Host| Ok(host.kubus(&["get", "service", "web"])?.contains(".200 "));
    site.wait("the pool's address", || has_pool_address(site.control())).unwrap();
    (0..2).for_each(|application| site.write(application, 1).unwrap());
    site.kubus("backup upload").unwrap();
    let older = site.kubus("get backupledger offsite -o jsonpath={.status.lastBackup}").unwrap();
    site.kubus("delete clusterrolebinding revoked").unwrap();
    site.kubus("backup upload").unwrap();
    site.write(1, 2).unwrap();

    assert_fails(site.run(site.spare(), &site.restore_line(site.spare(), "")), "pass --replace");
    assert_fails(site.run(site.spare(), &site.restore_line(site.spare(), "--replace")), "the original still responds");
    let drill = site.restore_line(site.spare(), &format!("--drill --all-volumes --backup={older}"));
    site.run(site.spare(), &drill).unwrap();
    assert_fails(site.run(site.spare(), "get clusterrolebinding revoked"), "not found");
    let is_held = |host: &Host| host.kubus(&["get", "namespace/kube-system", "-o=yaml"]).unwrap().contains("/held");
    assert!(is_held(site.spare()));
    let of_original = ["api-address", "load-balancer-pool", "backup-bucket"];
    assert!(!of_original.iter().any(|name| settings(site.spare()).contains(name)), "{}", settings(site.spare()));
    assert!(!has_pool_address(site.spare()).unwrap());
    assert_eq!(site.read(site.spare(), 1).unwrap(), Some(1));
    let token = site.run(site.spare(), "token create").unwrap();
    assert_fails(site.run(site.worker(), token.trim_start_matches("kubus")), "not of a drill");
    site.spare().lose_disk().unwrap();

    // The worker still has the newer data of a claim that was deleted after the backup.
    site.kubus("delete namespace app1").unwrap();
    site.wait("the deletion", || Ok(!site.kubus("get pv")?.contains("app1/"))).unwrap();
    site.lose_control_plane().unwrap();
    // The `kubus up` of the first attempt outlives it.
    let replace = site.restore_line(site.control(), "--replace");
    let mut interrupted = site.control().command("kubus").args(replace.split_whitespace()).spawn().unwrap();
    let has_begun = site.wait("the start of kubus up", || Ok(site.control().home().join("lock").exists()));
    interrupted.kill().unwrap();
    interrupted.wait().unwrap();
    has_begun.unwrap();
    site.run(site.control(), &replace).unwrap();
    assert!(!is_held(site.control()));
    assert!(of_original.iter().all(|name| settings(site.control()).contains(name)), "{}", settings(site.control()));
    assert_fails(site.kubus("backup upload"), "waits in the bucket: app1/data-db-0");
    site.join_worker().unwrap();
    site.kubus(&site.restore_line(site.control(), "")).unwrap();
    site.kubus("backup upload").unwrap();
    site.wait("a healthy status", || site.kubus("status").map(|_| true)).unwrap();
    assert_eq!([0, 1].map(|application| site.read(site.control(), application).unwrap()), [Some(1), Some(2)]);
    assert!(kubectl(&of_user, &["get", "service", "web"]).unwrap().contains(".200 "));
    assert!(kubectl(&kubeconfig, &["get", "nodes"]).is_err(), "the lost host's admin kubeconfig works");
}

#[test]
fn failures_stay_reported_and_forged_backups_are_not_restored() {
    let mut site = Site::start(&[]).unwrap();
    let is_failing = |site: &Site| {
        let metrics =
            kubectl(&site.control().home().join("kubeconfig"), &["get", "--raw=/metrics/apiserver-1"]).unwrap();
        assert!(metrics.contains("\nkubus_offsite_backup_last_complete_timestamp_seconds "), "{metrics}");
        metrics.contains("\nkubus_offsite_backup_failing 1")
    };
    site.bucket.contents().fault = Fault::Everything;
    assert_fails(site.kubus("up --backup-region=other"), "AccessDenied: The bill is unpaid");
    site.bucket.contents().fault = Fault::Volumes;
    assert_fails(site.kubus("backup upload"), "is partial");
    assert_fails(site.kubus("status"), "The bill is unpaid");
    assert!(is_failing(&site));
    site.bucket.contents().fault = Fault::None;
    site.kubus("up --backup-interval=1h").unwrap();
    site.wait("the retry", || site.kubus("status").map(|_| true)).unwrap();
    assert!(!is_failing(&site));

    // Anyone with the public key can encrypt an archive; another of the cluster's stands in for that.
    let genuine = site.bucket.contents().objects.clone();
    let (name, archive) = genuine.iter().find(|(name, _)| name.contains("/cluster.")).unwrap();
    let (_, other_archive) = genuine.iter().find(|(name, _)| name.contains("/volumes-")).unwrap();
    site.lose_control_plane().unwrap();
    let restore = |site: &Site| site.run(site.control(), &site.restore_line(site.control(), "--drill --dry-run"));
    site.bucket.contents().objects.insert(format!("2999{}", &name[4..]), other_archive.clone());
    restore(&site).unwrap();
    site.bucket.contents().objects.insert(name.clone(), other_archive.clone());
    assert_fails(restore(&site), "not the archive that the cluster signed");
    site.bucket.contents().objects.insert(name.replace("Z-", "Z-other"), archive.clone());
    assert_fails(restore(&site), "several clusters");
    site.bucket.contents().objects.retain(|name, _| !name.contains("/volumes-"));
    let list = format!("backup list --bucket={} --bucket-credentials={}", site.bucket.url, site.file("s3.env"));
    assert!(site.kubus(&list).unwrap().contains("Damaged"));
    assert!(!site.control().home().exists());
}

#[test]
fn cluster_restore_fails_until_a_claim_without_a_backup_is_started_empty() {
    let mut site = Site::start(&[]).unwrap();
    site.bucket.contents().fault = Fault::Volumes;
    assert_fails(site.kubus("backup upload"), "is partial");
    site.bucket.contents().fault = Fault::None;
    site.lose_control_plane().unwrap();

    let restore = site.restore_line(site.control(), "--replace");
    assert_fails(site.kubus(&restore), "kubus volume start-empty data-db-0 -n app0");
    assert_fails(site.kubus("status"), "is missing: app0/data-db-0");
    let running = "get pod db-0 -n app0 -o jsonpath={.status.containerStatuses[0].state.running}";
    site.wait("the pod's new status", || Ok(site.kubus(running)?.trim().is_empty())).unwrap();
    site.kubus("volume start-empty data-db-0 -n app0").unwrap();
    site.wait("the empty volume", || Ok(site.volume(site.control(), 0)?.exists())).unwrap();
    assert!(site.volume(site.control(), 0).unwrap().starts_with(site.control().home()));
    site.kubus(&restore).unwrap();
}

#[test]
fn excluded_claim_stays_out_of_backups_and_a_lost_released_volume_is_no_gap() {
    let site = Site::start(&[]).unwrap();
    let upload = || {
        site.kubus("backup upload").unwrap();
        let list = site.kubus("backup list").unwrap();
        let name = list.lines().last().unwrap().split_whitespace().next().unwrap();
        [0, 1].map(|application| site.read_backup(name, application).unwrap())
    };
    (0..2).for_each(|application| site.write(application, 1).unwrap());
    site.kubus("annotate pvc data-db-0 -n app1 kubus.io/backup=false").unwrap();
    assert_eq!(upload(), [vec![1], vec![]]);

    let directory = site.volume(site.control(), 0).unwrap();
    for volume in site.kubus("get pv -o name").unwrap().lines() {
        site.kubus(&format!(r#"patch {volume} -p {{"spec":{{"persistentVolumeReclaimPolicy":"Retain"}}}}"#)).unwrap();
    }
    site.kubus("delete namespace app0 app1").unwrap();
    site.wait("the release", || Ok(site.kubus("get pv")?.matches("Released").count() == 2)).unwrap();
    assert_eq!(site.kubus("volume list -A").unwrap().matches("persistentvolume/pvc-").count(), 2);
    assert_eq!(upload(), [vec![1], vec![]]);

    std::fs::remove_dir_all(directory).unwrap();
    site.kubus("backup upload").unwrap();
    assert_fails(site.kubus("status"), "have lost their data: persistentvolume/pvc-");
}
