//! A primary that boots from an old snapshot of its disk.

use super::*;
use kubus_tests::testbed::{self, command};
use serde_json::Value;
use std::collections::BTreeMap;
use std::process::Command;

#[test]
fn rolled_back_primary_holds_its_pod_until_the_standby_is_adopted() {
    run("rollback", two_hosts(), None, |site| {
        let roles = site.protected()?;
        let load = site.load(RATE)?;
        let disk = roles.primary.folder.join("volumes.img");
        let snapshot = roles.primary.folder.join("snapshot.img");
        // A round syncs the new database, which initdb does not.
        let created = Timestamp::now();
        serves(site, &load, roles.primary)?;
        site.eventually("a round with the database", || has_round_after(roles.standby, created))?;
        testbed::cut_power(roles.primary)?;
        command::output(Command::new("cp").arg("--sparse=always").arg(&disk).arg(&snapshot))?;
        testbed::boot(roles.primary)?;
        serves(site, &load, roles.primary)?;
        let sent = Timestamp::now();
        site.eventually("a round with that row", || has_round_after(roles.standby, sent))?;

        testbed::cut_power(roles.primary)?;
        std::fs::rename(&snapshot, &disk)?;
        let booted = Timestamp::now();
        testbed::boot(roles.primary)?;
        let adopt = format!("volume adopt data --node {}", roles.standby.name);
        site.eventually("the pod's refusal", || {
            let events = site.kubus("get events --field-selector reason=FailedMount")?;
            ensure!(events.contains("has gone back in time"), "{events}");
            Ok(())
        })?;
        site.eventually("the adoption", || site.kubus(&adopt))?;
        serves(site, &load, roles.standby)?;

        let mut stale = load.acknowledgements();
        stale.retain(|entry| entry.node == roles.primary.name && entry.time >= booted);
        ensure!(stale.is_empty(), "the older data has served: {stale:?}");
        ensure!(promotion_time(site, "round.time")? > sent, "the standby was overwritten");
        has_promoted_round(site, &load)
    });
}

/// Just after a boot, the reported lag may still be that of the idle volumes.
fn has_round_after(standby: &Host, time: Timestamp) -> anyhow::Result<()> {
    let ledger = std::fs::read(testbed::local_volumes(standby).join(".standbys/rounds.json"))?;
    let ledger: BTreeMap<String, Value> = serde_json::from_slice(&ledger)?;
    let is_later = |replica: &Value| replica["round"]["time_ms"].as_i64() > Some(time.as_millisecond());
    ensure!(ledger.values().all(is_later), "the standby has {ledger:?}");
    Ok(())
}
