//! The steps of a seed. Hosts are indices, the control planes first.

use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use std::time::Duration;

pub const CONTROL_PLANES: usize = 3;
pub const HOSTS: usize = 5;
/// Where the database starts.
pub const FIRST_DATABASE_HOST: usize = HOSTS - 1;
/// How often a fault aims at the database's host, and not at any.
const DATABASE_SHARE: f64 = 0.4;
const LATEST_INTERRUPTION_MS: u64 = 4_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Action {
    Release,
    /// Its containers crash, and the guard must take it back.
    BadRelease,
    Renewal,
    Backup,
    Move,
    Restore,
    /// The host loses power and starts again at once.
    Reboot,
    /// The host is unreachable until that is reported.
    Partition,
    PacketLoss,
    /// The host is destroyed, and a new one joins under its name.
    Replacement,
}

/// A partition of a few seconds in the middle of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interruption {
    pub host: usize,
    pub after: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub action: Action,
    pub interruption: Option<Interruption>,
    /// The host that has the fault, if the action is one.
    pub victim: Option<usize>,
    /// The database's host before the step.
    pub database: usize,
    /// The database's host after the step.
    pub next_database: usize,
}

impl Step {
    pub fn faulty_host(&self) -> Option<usize> {
        self.victim.or(self.interruption.map(|interruption| interruption.host))
    }

    /// The control plane on which the commands run.
    pub fn admin(&self) -> usize {
        usize::from(self.faulty_host() == Some(0))
    }
}

/// Endless rounds, each with all of `actions` in a new order.
pub fn steps(seed: u64, actions: &[Action]) -> impl Iterator<Item = Step> {
    let mut random = StdRng::seed_from_u64(seed);
    // A restart hides a leak, so one control plane keeps running.
    let spared = random.random_range(0..CONTROL_PLANES);
    let mut database = FIRST_DATABASE_HOST;
    let mut round = Vec::new();
    std::iter::from_fn(move || {
        if round.is_empty() {
            round = actions.to_vec();
            round.shuffle(&mut random);
        }
        let step = draw(round.pop()?, database, spared, &mut random);
        database = step.next_database;
        Some(step)
    })
}

fn draw(action: Action, database: usize, spared: usize, random: &mut StdRng) -> Step {
    let host = if random.random_bool(DATABASE_SHARE) { database } else { random.random_range(0..HOSTS) };
    let victim = match action {
        Action::Reboot | Action::Replacement if host == spared => Some(other_host(spared, random)),
        Action::Reboot | Action::Replacement | Action::Partition | Action::PacketLoss => Some(host),
        _ => None,
    };
    let is_resumable = matches!(action, Action::Release | Action::Backup | Action::Move | Action::Restore);
    let after = Duration::from_millis(random.random_range(0..LATEST_INTERRUPTION_MS));
    let interruption = (is_resumable && random.random()).then_some(Interruption { host, after });
    let moves = action == Action::Move || (action == Action::Replacement && victim == Some(database));
    let next_database = if moves { other_host(database, random) } else { database };
    Step { action, interruption, victim, database, next_database }
}

fn other_host(excluded: usize, random: &mut StdRng) -> usize {
    (0..HOSTS).filter(|host| *host != excluded).choose(random).expect("several hosts")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(seed: u64) -> Vec<Step> {
        steps(seed, Action::value_variants()).take(20 * Action::value_variants().len()).collect()
    }

    #[test]
    fn seed_decides_the_plan_and_each_round_has_every_action() {
        assert_eq!(plan(1), plan(1));
        assert_ne!(plan(1), plan(2));
        let actions = Action::value_variants();
        for round in plan(1).chunks(actions.len()) {
            assert!(actions.iter().all(|action| round.iter().any(|step| step.action == *action)));
        }
    }

    #[test]
    fn plans_are_executable_and_spare_one_control_plane() {
        for plan in (0..50).map(plan) {
            assert!(plan.windows(2).all(|pair| pair[0].next_database == pair[1].database));
            for step in &plan {
                assert_ne!(step.faulty_host(), Some(step.admin()));
                assert!(step.action != Action::Move || step.next_database != step.database);
                assert!(step.action != Action::Replacement || step.victim != Some(step.next_database));
            }
            let restarts = || plan.iter().filter(|step| matches!(step.action, Action::Reboot | Action::Replacement));
            assert!((0..CONTROL_PLANES).any(|host| restarts().all(|step| step.victim != Some(host))));
        }
    }
}
