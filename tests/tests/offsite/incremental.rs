//! Backups of volumes in restic's format.

use super::site::{CLAIM, Site};
use super::{assert_fails, attributes};
use kubus_tests::testbed::command::output;
use kubus_tests::{require, tools};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

const LARGE_BYTES: usize = 24 << 20;

fn stored_bytes(site: &Site) -> usize {
    site.bucket
        .contents()
        .objects
        .iter()
        .filter(|(name, _)| name.starts_with("restic/"))
        .map(|(_, data)| data.len())
        .sum()
}

fn count(site: &Site, repository: &str, kind: &str) -> usize {
    site.bucket.contents().objects.keys().filter(|name| name.starts_with(&format!("{repository}/{kind}/"))).count()
}

fn newest_backup(site: &Site) -> String {
    site.kubus("backup list").unwrap().lines().last().unwrap().split(' ').next().unwrap().to_owned()
}

fn restore_points(site: &Site) -> String {
    site.kubus("get claimbackups -A -o jsonpath={.items[*].status.restorePoints[*].backup}").unwrap()
}

fn directory_of(site: &Site, claim: &str) -> PathBuf {
    let volume = site.kubus(&format!("get pvc {claim} -o jsonpath={{.spec.volumeName}}")).unwrap();
    site.kubus(&format!("get pv {volume} -o jsonpath={{.spec.local.path}}")).unwrap().into()
}

fn damage(site: &Site, repository: &str) {
    let mut contents = site.bucket.contents();
    let packs = contents.objects.iter_mut().filter(|(name, _)| name.starts_with(&format!("{repository}/data/")));
    packs.max_by_key(|(_, data)| data.len()).unwrap().1[100] ^= 1;
}

/// Runs `work` while `restic` is the newest version for every process in the sandbox.
fn with_current_restic(work: impl FnOnce()) {
    require::sandbox();
    let installed = tools::require("restic");
    output(Command::new("mount").arg("--bind").arg(tools::require("restic-current")).arg(&installed)).unwrap();
    work();
    output(Command::new("umount").arg("--lazy").arg(&installed)).unwrap();
}

#[test]
fn the_oldest_and_the_current_restic_take_turns_on_one_repository() {
    let site = Site::start(&["--backup-incremental=true"]).unwrap();
    site.kubus(&format!("annotate pvc {CLAIM} -n app0 kubus.io/backup=false")).unwrap();
    let metadata = attributes("write", &site.volume(site.control(), 1).unwrap());
    let newest = || site.stored_in(&newest_backup(&site), 1).unwrap().pop().unwrap();
    let back_up_check_and_prune = |version: u32| {
        site.write(1, version).unwrap();
        site.kubus("backup upload").unwrap();
        let stored = newest();
        let files = || ["snapshots", "locks"].map(|kind| count(&site, stored["repository"].as_str().unwrap(), kind));
        site.restic(&stored, &["backup", "--time=2020-01-01 00:00:00", &site.file("s3.env")]).unwrap();
        assert_eq!(files(), [version as usize + 1, 0]);
        site.kubus("backup check").unwrap();
        assert_eq!(files(), [version as usize, 0]);
    };
    let restore = |version: u32| {
        site.kubus(&format!("volume restore {CLAIM} -n app1 --key={} --into=copy", site.file("key"))).unwrap();
        let copy = directory_of(&site, "copy -n app1");
        assert_eq!(std::fs::read_to_string(copy.join("version")).unwrap(), version.to_string());
        assert_eq!(attributes("list", &copy), metadata);
        site.kubus("delete pvc copy -n app1").unwrap();
        site.wait("the copy's deletion", || Ok(!site.kubus("get pv")?.contains("app1/copy"))).unwrap();
    };

    with_current_restic(|| back_up_check_and_prune(1));
    restore(1);
    back_up_check_and_prune(2);
    with_current_restic(|| {
        restore(2);
        back_up_check_and_prune(3);
        restore(3);
        damage(&site, newest()["repository"].as_str().unwrap());
        assert_fails(site.kubus("backup check"), "app1/data-db-0: its backups are damaged");
    });
}

#[test]
fn backup_without_restic_or_the_permission_to_get_is_partial_and_names_the_remedy() {
    require::sandbox();
    let site = Site::start(&[]).unwrap();
    site.write(1, 1).unwrap();
    let found = [tools::require("restic"), site.control().programs.join("kubus-restic")];
    let found = Vec::from_iter(found.iter().filter(|file| file.exists()));
    for file in &found {
        output(Command::new("mount").args(["--bind", "/dev/null"]).arg(file)).unwrap();
    }
    assert_fails(site.kubus("backup upload"), "restic is not installed on this host; install");
    for file in &found {
        output(Command::new("umount").arg("--lazy").arg(file)).unwrap();
    }

    site.bucket.contents().refuses_gets = true;
    assert_fails(site.kubus("backup upload"), "the permission to get objects");
    site.bucket.contents().refuses_gets = false;
    assert_eq!(site.kubus("backup list").unwrap().matches("Partial").count(), 2);

    site.kubus("backup check").unwrap();
    let log = site.kubus("get clusterbackups -o jsonpath={.items[*].status.log}").unwrap();
    assert!(log.contains("app1/data-db-0 has no backup to test yet"), "{log}");

    site.kubus("backup upload").unwrap();
    assert_eq!(site.read_backup(&newest_backup(&site), 1).unwrap(), [1]);
}

#[test]
fn only_changes_are_uploaded_an_earlier_state_is_restored_and_damage_is_found() {
    let site = Site::start(&[]).unwrap();
    let mut random = vec![0; LARGE_BYTES];
    StdRng::seed_from_u64(1).fill_bytes(&mut random);
    let large = site.volume(site.control(), 1).unwrap().join("large");
    std::fs::write(&large, &random).unwrap();
    site.write(1, 1).unwrap();
    site.kubus(&format!("annotate pvc {CLAIM} -n app0 kubus.io/backup=false")).unwrap();
    site.kubus("backup upload").unwrap();
    let first = newest_backup(&site);
    let between = jiff::Timestamp::now();
    let first_bytes = stored_bytes(&site);
    assert!(site.read_backup(&first, 0).unwrap().is_empty());

    site.wait("the next second", || Ok(jiff::Timestamp::now().as_second() > between.as_second())).unwrap();
    std::fs::File::options().write(true).open(&large).unwrap().write_all_at(b"changed", 1_000).unwrap();
    site.write(1, 2).unwrap();
    site.kubus("backup upload").unwrap();
    // restic's chunks have at most 8 MiB.
    assert!(first_bytes > LARGE_BYTES && stored_bytes(&site) - first_bytes < 9 << 20);
    let second = newest_backup(&site);
    assert_eq!([&first, &second].map(|backup| site.read_backup(backup, 1).unwrap()), [[1], [2]]);
    assert_eq!(restore_points(&site), format!("{second} {first}"));

    let restore =
        |flags: &str| site.kubus(&format!("volume restore {CLAIM} -n app1 --key={} {flags}", site.file("key")));
    assert_fails(restore(""), "--overwrite");
    assert_fails(restore("--into=old --at=1d"), "its oldest backup is from");
    assert_fails(restore("--into=old --at=1d"), "If the claim was deleted and created again");
    // A namespace's admin needs no key, and gets no further than the namespace.
    site.kubus("create rolebinding jane -n app1 --clusterrole=admin --user=jane").unwrap();
    let as_tenant = |flags: &str| site.kubus(&format!("volume restore {CLAIM} --as=jane --into=old {flags}"));
    assert_fails(as_tenant("-n app0"), "Forbidden");
    assert_fails(as_tenant(&format!("-n app1 --to-node={}", site.control_node())), "cannot patch persistentvolumes");
    as_tenant(&format!("-n app1 --at={between}")).unwrap();
    assert_fails(restore("--into=old"), "already exists");
    site.wait("the new claim", || Ok(site.kubus("get pvc old -n app1")?.contains("Bound"))).unwrap();
    assert!(std::fs::read(directory_of(&site, "old -n app1").join("large")).unwrap() == random);
    site.kubus("delete pvc old -n app1").unwrap();

    // A snapshot that no backup names, and that is too old to belong to a running one.
    let stored = site.stored_in(&second, 1).unwrap().pop().unwrap();
    let repository = stored["repository"].as_str().unwrap();
    site.restic(&stored, &["backup", "--time=2020-01-01 00:00:00", &site.file("s3.env")]).unwrap();
    assert_eq!(count(&site, repository, "snapshots"), 3);
    site.kubus("backup check").unwrap();
    assert_eq!([count(&site, repository, "snapshots"), count(&site, repository, "locks")], [2, 0]);

    site.kubus(&format!("annotate pvc {CLAIM} -n app1 kubus.io/backup-interval=1d")).unwrap();
    site.write(1, 3).unwrap();
    site.kubus("backup upload").unwrap();
    assert_eq!(site.read_backup(&newest_backup(&site), 1).unwrap(), [2]);
    // The first backup has expired, and the other two have the same data.
    assert_eq!(restore_points(&site), newest_backup(&site));
    assert!(!site.kubus("get pv,configmaps -A -o yaml").unwrap().contains("last-backup"));

    damage(&site, repository);
    assert_fails(site.kubus("backup check"), "app1/data-db-0: its backups are damaged");
    assert_fails(site.kubus("backup check"), "it has no newer one");
    assert_fails(site.kubus("status"), "its backups are damaged");
    site.kubus("backup upload").unwrap();
    assert_fails(site.kubus("status"), "is unchecked; to check again: kubus backup check");
    site.kubus("backup check").unwrap();
    assert_eq!(site.read_backup(&newest_backup(&site), 1).unwrap(), [3]);
    restore_test_passes_and_then_fails_on_damage(&site);
    earlier_backup_is_restored_after_a_key_rotation(&site);
}

/// Follows a check without a problem.
fn restore_test_passes_and_then_fails_on_damage(site: &Site) {
    let field =
        |path: &str| site.kubus(&format!("get claimbackup {CLAIM} -n app1 -o jsonpath={{.status.{path}}}")).unwrap();
    let staging = site.volume(site.control(), 1).unwrap().with_file_name(".staging");
    assert_eq!(field("restoreTest.result"), "Passed", "{}", field("restoreTest.message"));
    assert_eq!(field("restoreTest.backup"), newest_backup(site));
    assert_eq!(staging.read_dir().unwrap().count(), 0);
    let proven = field("lastProven");
    assert_eq!(proven, field("restoreTest.time"));

    let stored = site.stored_in(&newest_backup(site), 1).unwrap().pop().unwrap();
    damage(site, stored["repository"].as_str().unwrap());
    assert_fails(site.kubus("backup check"), "app1/data-db-0: the test restore of");
    assert_fails(site.kubus("status"), "app1/data-db-0: the test restore of");
    assert!(site.kubus("get events -n app1").unwrap().contains("RestoreTestFailed"));
    assert_eq!(field("restoreTest.result"), "Failed");
    assert_eq!(staging.read_dir().unwrap().count(), 0);

    site.kubus("backup upload").unwrap();
    assert_eq!(field("lastProven"), proven);
    site.kubus("backup check").unwrap();
    assert_eq!(field("restoreTest.message"), "the copy had the recorded checksums, paths and sizes");
    assert_ne!(field("lastProven"), proven);
}

fn earlier_backup_is_restored_after_a_key_rotation(site: &Site) {
    let earlier = newest_backup(site);
    let password = |backup: &str| site.stored_in(backup, 1).unwrap().pop().unwrap()["password"].clone();
    site.kubus("rotate ca").unwrap();
    site.join_worker().unwrap();
    site.write(1, 4).unwrap();
    site.kubus("backup upload").unwrap();
    assert_ne!(password(&newest_backup(site)), password(&earlier));
    site.kubus(&format!("volume restore {CLAIM} -n app1 --into=rotated --backup={earlier}")).unwrap();
}

#[test]
fn a_claim_returns_from_its_backup_when_its_node_is_out_of_service() {
    let site = Site::start(&[]).unwrap();
    let worker = &site.worker().name;
    site.kubus("annotate storageclass standard kubus.io/restore-on-node-loss=true").unwrap();
    site.write(1, 1).unwrap();
    site.kubus("backup upload").unwrap();
    site.write(1, 2).unwrap();
    let original = site.volume(site.control(), 1).unwrap();

    site.worker().power_off().unwrap();
    site.kubus(&format!("taint node {worker} node.kubernetes.io/out-of-service=off:NoExecute")).unwrap();
    let has_event = |text: &str| Ok(site.kubus("get events -n app1")?.contains(text));
    site.wait("the restore", || has_event("with its data of")).unwrap();
    site.wait("the pod", || Ok(site.is_ready(1)? && !site.kubus("get pod db-0 -n app1 -o wide")?.contains(worker)))
        .unwrap();
    assert_eq!(site.read(site.control(), 1).unwrap(), Some(1));

    site.run(site.worker(), "up").unwrap();
    site.wait("the old copy to be set aside", || has_event("keeps its old copy")).unwrap();
    let kept = original.with_file_name(".replaced").read_dir().unwrap().next().unwrap().unwrap().path();
    assert!(!original.exists() && std::fs::read_to_string(kept.join("version")).unwrap() == "2");
}
