//! Claims with the default settings: moves to the standby, and its promotion after a user's declaration.

use super::*;
use kubus_tests::testbed::{self, command};
use serde_json::json;
use std::path::PathBuf;
use std::process::Command;

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service=off:NoExecute";

#[test]
fn claims_switch_over_are_promoted_together_and_keep_unsent_writes() {
    run("manual", two_hosts(), None, |site| {
        switch_over_and_back(site)?;
        lose_the_primary(site)?;
        decline_the_standby(site)
    });
}

fn switch_over_and_back(site: &Site) -> anyhow::Result<()> {
    let mut roles = site.protected()?;
    let load = site.load(RATE)?;
    serves(site, &load, roles.primary)?;
    for _ in 0..2 {
        site.kubus(&format!("volume move data log --to-node={}", roles.standby.name))?;
        serves(site, &load, roles.standby)?;
        has_every_row(site, &load)?;
        let causes = site.field("volumestandbys", ".items[*].spec.promotion.cause")?;
        ensure!(causes == "Switchover Switchover", "the promotions' causes are {causes:?}");
        let next = site.protected()?;
        ensure!(next.standby.name == roles.primary.name, "the old primary is not the standby");
        roles = next;
    }
    site.check_database()
}

fn lose_the_primary(site: &Site) -> anyhow::Result<()> {
    let old = site.protected()?;
    let outside = site.load(RATE)?;
    let local = site.load_on(old.primary, RATE)?;
    serves(site, &outside, old.primary)?;
    site.eventually("the standbys and their lag in the list", || {
        let list = site.kubus("volume list")?;
        let is_listed = |line: &&str| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [.., node, "manual", unsent] => node == old.standby.name && unsent.starts_with(char::is_numeric),
            _ => false,
        };
        ensure!(list.lines().filter(is_listed).count() == 2, "{list}");
        Ok(())
    })?;
    let sent = Timestamp::now();
    site.catch_up(old.primary)?;
    old.primary.unplug(true)?;
    // The second row was inserted after the last round that can have arrived.
    serves(site, &local, old.primary)?;
    serves(site, &local, old.primary)?;
    testbed::cut_power(old.primary)?;

    site.kubus(&format!("taint node {} {OUT_OF_SERVICE}", old.primary.name))?;
    serves(site, &outside, old.standby)?;
    ensure!(promotion_time(site, "round.time")? > sent, "an older round than the newest was promoted");
    has_promoted_round(site, &outside)?;
    ensure!(!site.lost(&local)?.is_empty(), "no write was unsent");
    let lost_since = format!("lacks any writes after {:.0}; ", promotion_time(site, "round.time")?);
    site.eventually("the problem with the lost interval", || {
        let problems = site.kubus("problems -A -o json")?;
        ensure!(problems.contains(&lost_since), "{problems}");
        Ok(())
    })?;

    let later = site.load(RATE)?;
    testbed::boot(old.primary)?;
    site.kubus(&format!("taint node {} {OUT_OF_SERVICE}-", old.primary.name))?;
    let new = site.protected()?;
    ensure!(new.standby.name == old.primary.name, "the returned host is not the standby");
    has_every_row(site, &later)?;
    old_copies_have_every_row(site, old.primary, &local)
}

/// Starts the database on what `host` has kept aside.
fn old_copies_have_every_row(site: &Site, host: &Host, load: &Load) -> anyhow::Result<()> {
    site.eventually("the old copies in the list", || {
        let list = site.kubus("volume deleted")?;
        ensure!(list.lines().filter(|line| line.contains(&host.name)).count() >= 2, "{list}");
        Ok(())
    })?;
    let mount_point = |claim: &str| host.folder.join(format!("kept-{claim}"));
    for claim in site.application.claims() {
        let ending = format!("_{}", directory_name(site, claim)?);
        let copies = std::fs::read_dir(testbed::local_volumes(host).join(".replaced"))?.flatten();
        // A copy that expires is not kept.
        let is_kept = |name: &str| name.strip_suffix(&ending).is_some_and(|times| !times.ends_with(".expires"));
        let kept: Vec<PathBuf> =
            copies.filter(|copy| is_kept(&copy.file_name().to_string_lossy())).map(|copy| copy.path()).collect();
        ensure!(kept.len() == 1, "the kept copies of {claim} are {kept:?}");
        std::fs::create_dir(mount_point(claim))?;
        command::output(Command::new("mount").arg("-oloop").arg(kept[0].join("btrfs.img")).arg(mount_point(claim)))?;
    }
    let mut spec = site.application.pod_spec(|claim| json!({"hostPath": {"path": mount_point(claim).join("files")}}));
    spec["nodeName"] = json!(host.name);
    site.create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "old"}, "spec": spec}))?;
    let lost = site.lost_in("pod/old", host, load)?;
    ensure!(lost.is_empty(), "the old copy lacks acknowledged rows: {lost:?}");
    site.kubus("delete pod old")?;
    for claim in site.application.claims() {
        command::output(Command::new("umount").arg("--lazy").arg(mount_point(claim)))?;
    }
    Ok(())
}

fn directory_name(site: &Site, claim: &str) -> anyhow::Result<String> {
    site.field("volumestandbys", &format!(r#".items[?(@.spec.claim.name=="{claim}")].spec.directory"#))
}

fn decline_the_standby(site: &Site) -> anyhow::Result<()> {
    let roles = site.protected()?;
    let copies = || {
        let mut find = Command::new("find");
        find.arg(testbed::local_volumes(roles.standby)).args([
            "-xdev",
            "-name",
            "*.img",
            "!",
            "-path",
            "*/.replaced/*",
        ]);
        command::output(&mut find).map(|paths| paths.lines().count())
    };
    ensure!(copies()? == 2, "the standby has {} images", copies()?);
    site.kubus("annotate pvc data log kubus.io/failover=none")?;
    site.eventually("the removal of the copies", || {
        ensure!(copies()? == 0, "the standby still has images");
        Ok(())
    })?;
    serves(site, &site.load(RATE)?, roles.primary)
}
