//! Seeded hours of failures, flapping, failovers, slow receivers and their outages, and failing store writes.

use super::store::Store;
use super::*;
use crate::elapsed;
use crate::executor::UNSAVED_TIMEOUT;
use crate::progress::Progress;
use kubus_api::problems::checker::{self, PAUSE_LIMIT};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const NAMES: [&str; 4] = ["flapping", "b", "c", "d"];
const STEPS: u64 = 3 * 3_600 / STEP_S;

#[test]
fn no_seed_loses_or_repeats_a_notification() {
    for seed in seeds(6) {
        println!("KUBUS_SEED={seed}");
        simulate(&mut StdRng::seed_from_u64(seed));
    }
}

fn simulate(random: &mut StdRng) {
    let team = Receiver { namespaces: vec!["b".into()], ..receiver(Format::Slack) };
    let mut world =
        World::new([("hook", receiver(Format::Webhook)), ("team", team), ("alerts", receiver(Format::Alertmanager))]);
    // For how many steps each workload has failed under the current leader.
    let mut failing: [Option<u64>; 4] = [None; 4];
    let mut in_flight: Vec<Message> = Vec::new();
    // Accepted by a receiver, but their leader died before it could record that.
    let mut unrecorded: Vec<(String, String)> = Vec::new();
    let mut store = Store::new(random.random());
    let mut saved = store.load();
    let mut progress = Progress::default();
    progress.set_leading(true, world.now);
    let mut last_saved = world.now;
    // The problems whose resolution a receiver got while the store was failing, from a leader that then died.
    let mut reopened: Vec<String> = Vec::new();
    // How many of the accepted messages the store has recorded.
    let mut recorded = 0;
    for step in 0..STEPS {
        if random.random_ratio(1, 40) {
            store.failure_rate = [0.0, 0.0, 0.5, 1.0][random.random_range(0..4)];
        }
        for (index, steps) in failing.iter_mut().enumerate() {
            let is_toggled = random.random_ratio(1, if index == 0 { 15 } else { 300 });
            *steps = if is_toggled { steps.xor(Some(0)) } else { steps.map(|steps| steps + 1) };
        }
        if random.random_ratio(1, 100) {
            world.down = ["hook", "team", "alerts"].into_iter().filter(|_| random.random_ratio(1, 3)).collect();
        }
        if random.random_ratio(1, 60) {
            if store.save(&mut saved, &world).is_ok() {
                recorded = world.accepted.len();
            }
            world.accepted.extend(in_flight.drain(..).filter(|_| random.random()));
            saved = store.load();
            for message in &world.accepted[recorded..] {
                unrecorded.extend(sent(message).map(|problem| (message.name.clone(), problem.id.clone())));
                if elapsed(last_saved, world.now) >= UNSAVED_TIMEOUT {
                    let resolved = sent(message).filter(|problem| !problem.is_open());
                    reopened.extend(resolved.map(|problem| problem.id.clone()));
                }
            }
            recorded = world.accepted.len();
            world.take_over(&saved);
            failing = failing.map(|steps| steps.and(Some(0)));
        } else {
            world.observe(&Vec::from_iter(
                NAMES.iter().zip(failing).filter_map(|(name, steps)| steps.map(|_| crash(name, name))),
            ));
        }
        world.step();
        let has_changes = !saved.has(&world.tracker.problems, &world.notifier.statuses);
        let result = store.save(&mut saved, &world);
        if result.is_ok() {
            last_saved = world.now;
            recorded = world.accepted.len();
            if has_changes {
                store.assert_has(&world);
            }
        }
        if result.is_ok() || elapsed(last_saved, world.now) >= UNSAVED_TIMEOUT {
            in_flight.extend(world.notifier.plan(&world.tracker.problems, result.is_ok(), world.now));
        }
        progress.record(result.map(|()| world.now).map_err(|error| error.to_string()));
        match progress.report(world.now) {
            checker::Report::Failing(unknown) => assert_eq!(unknown.since, last_saved),
            _ => assert!(elapsed(last_saved, world.now) <= PAUSE_LIMIT, "outdated problems count as current"),
        }
        in_flight.extract_if(.., |_| random.random()).for_each(|message| world.deliver(message));
        for (name, steps) in NAMES.iter().zip(failing) {
            let open = world
                .tracker
                .problems
                .iter()
                .filter(|problem| problem.is_open() && problem.object.name == *name)
                .count();
            assert!(
                (usize::from(steps >= Some(30 / STEP_S))..=1).contains(&open),
                "{name} has {open} problems at step {step}"
            );
        }
    }
    world.down.clear();
    in_flight.into_iter().for_each(|message| world.deliver(message));
    world.run(4_000, &[]);
    store.failure_rate = 0.0;
    store.save(&mut saved, &world).expect("saved");
    store.assert_has(&world);

    for problem in &world.tracker.problems {
        for name in ["hook", "team", "alerts"] {
            let states: Vec<bool> =
                world.received(name).filter(|sent| sent.id == problem.id).map(Problem::is_open).collect();
            let is_routed = name != "team" || problem.object.namespace == "b";
            assert_eq!(states.last(), is_routed.then_some(&false), "{name}: {problem:?}");
            let is_ordered = states.iter().rev().is_sorted() || reopened.contains(&problem.id);
            assert!(is_ordered, "{name} got it as open after its resolution: {problem:?}");
            let repeats = states.windows(2).filter(|pair| pair[0] == pair[1]).count();
            let excused = unrecorded.iter().filter(|(receiver, id)| receiver == name && *id == problem.id).count();
            assert!(name == "alerts" || repeats <= excused, "{name} got {states:?} of {problem:?}");
        }
    }
    let flaps = world.tracker.problems.iter().filter(|problem| problem.object.name == "flapping").count();
    assert!((1..=3).contains(&flaps), "{flaps}");
}
