//! The failover of a pod with two claims on three hosts, under seeded faults.
//!
//! The controller's rules and the nodes' state machines are those of `kubus-failover`. The API, the network, the disks, the
//! kernel's gate, the pod and the code that executes the decisions are models.

mod agent;
mod api;
mod checks;
mod controller;
mod disks;
mod faults;
mod host;
mod network;
mod world;

use crate::{Report, explore};
use faults::Fault;
use kubus_api::standby::{Failover, LAG_LIMIT};
use network::Peer;
use rand::RngExt;
use rand::seq::IndexedRandom;
use std::time::Duration;
use world::World;

const FAULTS_PER_RUN: usize = 14;
/// Long enough for the replacement of a standby, and for a lag to exceed its limit.
const LONGEST_FAULT: Duration = Duration::from_secs(240);
/// Afterwards no request or renewal from before the recovery is under way.
const REST: Duration = Duration::from_secs(10);

/// Begins faults at random times, so that they overlap and meet each step of a takeover.
fn run_with_faults(seed: u64) -> Report {
    let mut world = World::new(seed, if seed.is_multiple_of(4) { Failover::Manual } else { Failover::Automatic });
    world.settle();
    for _ in 0..FAULTS_PER_RUN {
        let fault = Fault::draw(&mut world);
        let longest = *[LONGEST_FAULT / 40, LONGEST_FAULT / 6, LONGEST_FAULT].choose(&mut world.random).expect("three");
        let length = world.random.random_range(Duration::ZERO..longest);
        world.inject(fault, length);
        let longest = *[2, 40, 100].choose(&mut world.random).expect("three");
        let pause = world.random.random_range(Duration::ZERO..Duration::from_secs(longest));
        if world.random.random() { world.run(pause) } else { world.run_to_next_epoch(pause) }
    }
    world.finish()
}

/// A fault of host 0 that leads to a takeover by host 1, a second fault, and the takeover's steps before that one.
fn interruptions() -> Vec<(Fault, Fault, usize)> {
    let of_primary = [Fault::PowerCut, Fault::Tainted, Fault::Isolation, Fault::Suspected, Fault::PauseWithClock];
    let firsts = of_primary.map(|fault| fault(0)).into_iter().chain([Fault::Move(1), Fault::FailingRounds]);
    let seconds = [Fault::all_on(0, 1), Fault::all_on(1, 0), Fault::all_general(1)].concat();
    let pairs = firsts.flat_map(|first| seconds.iter().map(move |second| (first, *second)));
    pairs.flat_map(|(first, second)| [1, 2].map(|steps| (first, second, steps))).collect()
}

fn run_with_interruption(seed: u64) -> Report {
    let cases = interruptions();
    let (first, second, steps) = cases[seed as usize % cases.len()];
    let mut world = World::new(seed, Failover::Automatic);
    world.settle();
    world.run(REST);
    // Without a takeover, the standby is too old by the second fault.
    let longest = 3 * LAG_LIMIT / 2;
    world.inject(first, if first == Fault::FailingRounds { 2 * longest } else { LAG_LIMIT });
    (0..steps).for_each(|_| world.run_to_next_epoch(longest));
    let length = world.random.random_range(Duration::ZERO..LAG_LIMIT);
    world.inject(second, length);
    world.finish()
}

/// One fault at a time, of those that must not interrupt the pod for a moment.
fn run_with_harmless_faults(seed: u64) -> Report {
    let mut world = World::new(seed, Failover::Automatic);
    world.settle();
    world.checks.expects_service = true;
    for _ in 0..FAULTS_PER_RUN / 2 {
        let (fault, longest) = Fault::draw_harmless(&mut world);
        let length = world.random.random_range(Duration::ZERO..longest);
        world.inject(fault, length);
        world.run(length);
        world.settle();
        world.run(REST);
    }
    world.require_no_old_copies();
    world.finish()
}

#[test]
fn no_seed_lets_two_copies_serve_or_loses_a_write() {
    explore(40, "failover::no_seed_lets", run_with_faults);
}

#[test]
fn takeover_is_safe_with_any_second_fault() {
    explore(interruptions().len() as u64, "failover::takeover_is_safe", run_with_interruption);
}

#[test]
fn lost_quorum_restarted_agent_and_dead_standby_stop_no_pod() {
    explore(15, "failover::lost_quorum", run_with_harmless_faults);
}

#[test]
fn failed_primary_is_replaced_within_a_minute() {
    let faults = [Fault::PowerCut, Fault::Hang, Fault::Isolation, Fault::Pause, Fault::PauseWithClock];
    for (seed, fault) in (0..).zip(faults) {
        let mut world = World::new(seed, Failover::Automatic);
        world.settle();
        world.run(REST);
        let old = world.primary();
        world.inject(fault(old), LONGEST_FAULT);
        world.run(Duration::from_secs(60));
        assert!(world.serving_host().is_some_and(|host| host != old), "{:?}", fault(old));
        assert_eq!(world.finish().violations, Vec::<String>::new());
    }
}

#[test]
fn primary_that_is_heard_but_hears_nobody_is_replaced_within_a_minute() {
    let mut world = World::new(1, Failover::Automatic);
    world.settle();
    world.run(REST);
    let old = world.primary();
    for peer in [Peer::Api, Peer::Host(world.standby())] {
        world.inject(Fault::Cut(peer, Peer::Host(old)), LONGEST_FAULT);
    }
    world.inject(Fault::NotReady(old), LONGEST_FAULT);
    world.run(Duration::from_secs(60));
    assert!(world.serving_host().is_some_and(|host| host != old));
    assert_eq!(world.finish().violations, Vec::<String>::new());
}

#[test]
fn seed_decides_the_run() {
    assert_eq!(run_with_faults(1).trace, run_with_faults(1).trace);
    assert_ne!(run_with_faults(1).trace, run_with_faults(2).trace);
}
