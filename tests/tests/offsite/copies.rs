//! Claims that have moved since the backup, and the copies that moves and restores set aside.

use super::assert_fails;
use super::site::{CLAIM, Site};

/// Moves the first application to the worker, and writes version 2 there.
fn move_and_write(site: &Site) {
    site.kubus(&format!("volume move {CLAIM} -n app0 --to-node={}", site.worker().name)).unwrap();
    site.write(0, 2).unwrap();
}

fn runs_on_newest_data(site: &Site) {
    let is_on_worker =
        || Ok(site.kubus("get pod db-0 -n app0 -o wide")?.contains(&site.worker().name) && site.is_ready(0)?);
    site.wait("the pod", is_on_worker).unwrap();
    assert_eq!(site.read(site.control(), 0).unwrap(), Some(2));
}

fn stop(site: &Site) {
    site.kubus("scale statefulset db -n app0 --replicas=0").unwrap();
    site.wait("the pod's end", || Ok(site.kubus("get pods -n app0 -o name")?.is_empty())).unwrap();
}

fn start_with_backup() -> Site {
    let site = Site::start(&[]).unwrap();
    site.write(0, 1).unwrap();
    site.kubus("backup upload").unwrap();
    site
}

#[test]
fn recovery_follows_a_move_and_repeated_restores_leave_three_old_copies() {
    let site = start_with_backup();
    site.kubus(&format!("backup create {}", site.file("objects"))).unwrap();
    move_and_write(&site);
    site.kubus("down").unwrap();
    site.kubus(&format!("recover --backup {}", site.file("objects"))).unwrap();
    runs_on_newest_data(&site);

    stop(&site);
    for _ in 0..5 {
        site.kubus(&format!("backup restore --key={} --claim=app0/{CLAIM} --overwrite", site.file("key"))).unwrap();
    }
    let replaced = site.volume(site.control(), 0).unwrap().with_file_name(".replaced");
    let versions = || -> anyhow::Result<Vec<String>> {
        replaced.read_dir()?.map(|copy| Ok(std::fs::read_to_string(copy?.path().join("version"))?)).collect()
    };
    site.wait("the limit", || Ok(versions()?.len() == 3)).unwrap();
    assert!(versions().unwrap().contains(&"2".to_owned()));
    assert!(site.kubus("volume deleted -n app0").unwrap().contains("OldCopy"));
    site.kubus(&format!("volume purge {CLAIM} -n app0")).unwrap();
    assert!(versions().unwrap().is_empty());
    assert_eq!(site.read(site.control(), 0).unwrap(), Some(1));
}

#[test]
fn newer_copy_on_a_late_worker_is_reported_until_it_is_adopted() {
    let mut site = start_with_backup();
    move_and_write(&site);
    site.lose_control_plane().unwrap();
    site.kubus(&site.restore_line(site.control(), "--replace")).unwrap();
    site.join_worker().unwrap();
    let worker = &site.worker().name;
    let report = format!("a copy on {worker}");
    site.wait("the report", || Ok(site.kubus("status").is_err_and(|error| format!("{error:#}").contains(&report))))
        .unwrap();

    let adopt = format!("volume adopt {CLAIM} -n app0 --node={worker}");
    assert_fails(site.kubus(&adopt), "first stop the pods");
    assert_fails(site.kubus(&format!("volume adopt {CLAIM} -n app1 --node={}", site.control_node())), "has no copy");
    stop(&site);
    site.kubus(&format!("{adopt} --dry-run")).unwrap();
    assert_eq!(site.read(site.control(), 0).unwrap(), Some(1));
    site.kubus(&adopt).unwrap();
    site.kubus("scale statefulset db -n app0 --replicas=1").unwrap();
    runs_on_newest_data(&site);
    site.wait("a healthy status", || site.kubus("status").map(|_| true)).unwrap();

    // The copy that a move leaves is newer than the backup, so the claim gets it when its data is lost.
    let control = site.control_node();
    site.kubus(&format!("volume move {CLAIM} -n app0 --to-node={control}")).unwrap();
    stop(&site);
    std::fs::remove_dir_all(site.volume(site.control(), 0).unwrap()).unwrap();
    let restore = format!("backup restore --key={} --claim=app0/{CLAIM}", site.file("key"));
    assert_fails(site.kubus(&restore), &format!("--to-node {worker}"));
    site.kubus(&format!("{restore} --to-node={worker}")).unwrap();
    site.kubus("scale statefulset db -n app0 --replicas=1").unwrap();
    runs_on_newest_data(&site);
}
