//! The standbys of claims, on several hosts. Clients write to PostgreSQL throughout.

mod automatic;
mod host_commands;
mod manual;
mod overwriting;
mod rollback;

use anyhow::ensure;
use jiff::Timestamp;
use kubus_tests::standby::{Application, Database, Load, Site};
use kubus_tests::testbed::{Host, Size};

/// Requests a second.
const RATE: u32 = 10;

/// Runs a test on the control planes and workers of `size`.
fn run(name: &str, size: Size, failover: Option<&'static str>, test: fn(&Site) -> anyhow::Result<()>) {
    let application = Application { database: Database::SplitPostgreSql, gibibytes: 1, failover };
    let site = Site::start(size, true, application).unwrap();
    site.explain(name, test(&site)).unwrap();
}

fn two_hosts() -> Size {
    Size { control_planes: 1, workers: 1, ..Size::default() }
}

/// Waits until `host` acknowledges another row.
fn serves(site: &Site, load: &Load, host: &Host) -> anyhow::Result<()> {
    site.served(load, Timestamp::now(), |node| node == host.name).map(drop)
}

fn has_every_row(site: &Site, load: &Load) -> anyhow::Result<()> {
    let lost = site.lost(load)?;
    ensure!(lost.is_empty(), "acknowledged rows are lost: {lost:?}");
    Ok(())
}

/// The earliest of a time in the claims' `spec.promotion`.
fn promotion_time(site: &Site, path: &str) -> anyhow::Result<Timestamp> {
    let times = site.field("volumestandbys", &format!(".items[*].spec.promotion.{path}"))?;
    let times = times.split(' ').map(str::parse).collect::<Result<Vec<Timestamp>, _>>()?;
    Ok(times.into_iter().min().unwrap())
}

/// Checks the database after a failover. It may lack only the rows after the announced round.
fn has_promoted_round(site: &Site, load: &Load) -> anyhow::Result<()> {
    let round = promotion_time(site, "round.time")?;
    let lost = site.lost(load)?;
    ensure!(lost.iter().all(|entry| entry.time >= round), "rows from before the round of {round} are lost: {lost:?}");
    site.check_database()
}
