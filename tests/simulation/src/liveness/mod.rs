//! Failure detection: the production health score, heartbeats, elections and decisions, on hosts that are slow, have disks
//! that stall, or have links that lose packets. `files` has written scenarios, and this module generates the others.

mod fault;
mod files;
mod host;
mod network;
mod supervisor;
mod world;

use crate::{Report, explore};
use fault::{Fault, Kind};
use std::cell::Cell;
use std::time::Duration;
use world::{Decisions, World};

/// Long enough for the slowest decision, which is that about the address on a stalled disk.
const FAULT_DURATION: Duration = Duration::from_secs(16);
const HEALED_DURATION: Duration = Duration::from_secs(8);
/// The pairs that the suite tries.
const SAMPLED_PAIRS: u64 = 40;

thread_local! {
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The time since this thread's world started.
pub fn elapsed() -> Duration {
    NOW.get()
}

/// The wall clock of all hosts.
fn clock() -> i64 {
    elapsed().as_millis() as i64
}

/// Member 1 leads.
struct Case {
    size: u64,
    holder: u64,
    faults: Vec<Fault>,
}

/// Each fault of a host or a link among `hosts`.
fn all_faults(hosts: u64) -> Vec<Vec<Fault>> {
    let mut all = Vec::new();
    for host in 1..=hosts {
        all.extend(Kind::OF_ONE_HOST.map(|kind| vec![Fault { host, kind }]));
        for other in (1..=hosts).filter(|other| *other != host) {
            let one_way = Fault { host, kind: Kind::CutTo(other) };
            all.push(vec![one_way]);
            if host < other {
                all.push(vec![one_way, Fault { host: other, kind: Kind::CutTo(host) }]);
            }
        }
    }
    all
}

/// Followers without the address differ only in their names, so two of them stand for all.
fn single_faults(size: u64) -> Vec<Case> {
    let cases =
        |holder: u64| all_faults(size.min(holder + 2)).into_iter().map(move |faults| Case { size, holder, faults });
    cases(1).chain(cases(2)).collect()
}

/// Two faults of five members, which leave a quorum.
fn pair(seed: u64) -> Case {
    kubus_proto::rng::simulate(seed, clock);
    let all = all_faults(5);
    let pick = |count: usize| kubus_proto::rng::random() as usize % count;
    Case { size: 5, holder: 1 + pick(2) as u64, faults: [&all[pick(all.len())][..], &all[pick(all.len())]].concat() }
}

impl Case {
    fn is_affected(&self, member: u64) -> bool {
        self.faults.iter().any(|fault| fault.host == member || fault.kind == Kind::CutTo(member))
    }

    /// What is wrong with the `holders` of a role during the faults.
    fn misplacement(&self, holders: &[u64], disqualifies: fn(Kind) -> bool) -> Option<&'static str> {
        let (last, former) = holders.split_last()?;
        if self.faults.iter().any(|fault| fault.host == *last && disqualifies(fault.kind)) {
            Some("stays on a failed host")
        } else if former.iter().any(|member| !self.is_affected(*member)) {
            Some("leaves a healthy host")
        } else {
            (former.len() > self.faults.len() + 1).then_some("keeps moving")
        }
    }

    fn violations(&self, during: &Decisions, after: &Decisions) -> Vec<String> {
        let mut violations = Vec::new();
        let limit = self.faults.iter().map(|fault| fault.kind.gap_limit()).max().unwrap_or_default();
        if during.gap.max(after.gap) > limit {
            violations.push(format!("clients wait longer than {limit:?}"));
        }
        let leader = self.misplacement(&during.leaders, Kind::disqualifies_leader);
        violations.extend(leader.map(|problem| format!("the leadership {problem}")));
        let holder = self.misplacement(&during.holders, Kind::disqualifies_holder);
        violations.extend(holder.map(|problem| format!("the address {problem}")));
        // A member is ready by its reads, which cross the leader's link.
        let is_lossy = |fault: &Fault| matches!(fault.kind, Kind::Lossy(10..)) && during.leaders.contains(&fault.host);
        let is_healthy = |member: &u64| !self.is_affected(*member) && !self.faults.iter().any(is_lossy);
        if during.ever_unready.union(&after.ever_unready).any(is_healthy) {
            violations.push("a healthy member is unready".to_owned());
        }
        let has_left_healthy_host = |holders: &[u64]| holders.len() > 1 && !self.is_affected(holders[0]);
        if has_left_healthy_host(&after.leaders) || has_left_healthy_host(&after.holders) {
            violations.push("the end of the faults moves a role".to_owned());
        }
        if !after.unready.is_empty() || !after.relays.is_empty() {
            violations.push("the cluster does not recover".to_owned());
        }
        violations
    }

    fn run(&self, seed: u64) -> Report {
        let mut world = World::start(seed, self.size, self.holder);
        let during = world.run(&self.faults, FAULT_DURATION);
        let after = world.run(&[], HEALED_DURATION);
        let mut violations = self.violations(&during, &after);
        if !violations.is_empty() {
            let faults: Vec<String> = self.faults.iter().map(Fault::to_string).collect();
            violations.push(format!("{} members, address on {}: {}", self.size, self.holder, faults.join(", ")));
            violations.extend([format!("{during:?}"), format!("{after:?}")]);
        }
        Report { violations, writes: 0, trace: 0 }
    }
}

/// A seed selects a case by its position in the list. Seeds beyond the list repeat it with other timings.
fn run_single_fault(size: u64, seed: u64) -> Report {
    let cases = single_faults(size);
    cases[seed as usize % cases.len()].run(seed)
}

#[test]
fn every_single_fault_of_three_members_is_handled() {
    explore(single_faults(3).len() as u64, "every_single_fault_of_three", |seed| run_single_fault(3, seed));
}

#[test]
fn every_single_fault_of_five_members_is_handled() {
    explore(single_faults(5).len() as u64, "every_single_fault_of_five", |seed| run_single_fault(5, seed));
}

#[test]
fn sampled_pairs_of_faults_are_handled() {
    explore(SAMPLED_PAIRS, "sampled_pairs_of_faults", |seed| pair(seed).run(seed));
}
