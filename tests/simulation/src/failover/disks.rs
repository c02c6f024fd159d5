//! The primary's disk is destroyed or rolled back, and a user responds. No copy may go that has writes which all others lack.

use super::faults::Fault;
use super::world::World;
use crate::{Report, explore};
use kubus_api::standby::Failover;
use kubus_failover::REPLACEMENT_DELAY;
use rand::RngExt;
use std::time::Duration;

/// Too short for an automatic failover.
const REBOOT: Duration = Duration::from_secs(5);
/// Long enough for several rounds, and for the cluster to react.
const WHILE: Duration = Duration::from_secs(40);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Nothing,
    Destroyed,
    RolledBack,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Response {
    AdoptStandby,
    AdoptPrimary,
    RestoreInPlace,
    RestoreElsewhere,
    Delete,
    /// `kubus.io/failover: none`, and a restore later.
    Decline,
}

#[derive(Clone, Copy, Debug)]
struct Scenario {
    failover: Failover,
    loss: Loss,
    /// For how long the standby's host is off, from the loss on.
    standby_outage: Duration,
    response: Response,
}

fn scenarios() -> Vec<Scenario> {
    use Response::{AdoptPrimary, AdoptStandby, Decline, Delete, RestoreElsewhere, RestoreInPlace};
    let mut all = Vec::new();
    for failover in [Failover::Manual, Failover::Automatic] {
        for loss in [Loss::Nothing, Loss::Destroyed, Loss::RolledBack] {
            for standby_outage in [Duration::ZERO, 2 * WHILE, REPLACEMENT_DELAY + 2 * WHILE] {
                for response in [AdoptStandby, AdoptPrimary, RestoreInPlace, RestoreElsewhere, Delete, Decline] {
                    if (loss, response) != (Loss::Destroyed, AdoptPrimary) {
                        all.push(Scenario { failover, loss, standby_outage, response });
                    }
                }
            }
        }
    }
    all
}

fn run(seed: u64) -> Report {
    let all = scenarios();
    let scenario = all[seed as usize % all.len()];
    tracing::info!(?scenario);
    let Scenario { failover, loss, standby_outage, response } = scenario;
    let mut world = World::new(seed, failover);
    world.settle();
    let primary = world.primary();
    let standby = world.standby();
    let monday = world.disks(primary);
    world.run(WHILE);

    world.inject(Fault::PowerCut(primary), REBOOT);
    if !standby_outage.is_zero() {
        world.inject(Fault::PowerCut(standby), standby_outage);
    }
    world.lose(primary, loss, &monday);
    world.checks.forbids_service = loss != Loss::Nothing && standby_outage.is_zero();
    let delay = world.random.random_range(2 * REBOOT..WHILE);
    world.run(delay);
    world.checks.forbids_service = false;

    match response {
        Response::AdoptStandby | Response::AdoptPrimary => {
            world.run(standby_outage + WHILE);
            world.adopt(response == Response::AdoptStandby);
        }
        Response::RestoreInPlace => world.restore(primary, &monday),
        Response::RestoreElsewhere => world.restore(world.spare_host(), &monday),
        Response::Decline => {
            world.inject(Fault::Setting(Failover::None), 2 * WHILE);
            world.run(WHILE);
            world.restore(primary, &monday);
        }
        Response::Delete => {
            world.delete_claims();
            world.run(standby_outage + 2 * WHILE);
            return world.finish_deletion(loss == Loss::Nothing);
        }
    }
    world.finish()
}

#[test]
fn last_copy_of_a_write_outlasts_lost_disks_restores_and_deletions() {
    explore(scenarios().len() as u64, "failover::disks::last_copy", run);
}
