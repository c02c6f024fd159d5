//! The faults, their seeded schedule, and their injection into a testbed.

use super::checked::CheckedFault;
use super::operator;
use crate::testbed::{Delay, Link, Testbed};
use nix::errno::Errno;
use nix::sys::signal::Signal;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// A fault. Hosts are numbered from 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// No fault, for a baseline run. Never scheduled at random.
    Nothing,
    /// SIGKILL to an API server, which is restarted at once.
    KillApiserver(usize),
    /// SIGSTOP to an API server, while the rest of its host keeps running.
    HangApiserver(usize),
    /// SIGKILL to a NATS server.
    KillBus(usize),
    /// A power failure, followed by a reboot.
    PowerCut(usize),
    /// The host is partitioned from all others.
    Cut(usize),
    /// A one-way partition: the first host drops packets from the second.
    Deaf(usize, usize),
    /// A partial partition: two hosts cannot reach each other, but both reach all others.
    Apart(usize, usize),
    /// The host loses this percentage of incoming packets.
    Loss(usize, u8),
    /// The host's packets are delayed by this many milliseconds and reordered.
    Delay(usize, u32),
    /// The host's disk is limited to this many writes per second.
    SlowDisk(usize, u32),
    /// The API server's disk is too full for client writes.
    FullDisk(usize),
    /// The host's clock is off by this many seconds.
    Clock(usize, i32),
    /// The host is paused.
    Freeze(usize),
    /// All control planes lose power, then boot in this order.
    Blackout(Vec<usize>),
    /// It loses power, and a block of its store is zeroed at this percentage of the file. An operator repairs the member.
    Corruption(usize, u8),
    /// It loses power, and an operator tries to remove the other host's member instead.
    Mistake(usize, usize),
    /// A fault that lasts until its own check is complete. Its host depends on where the leader is by then.
    Checked(CheckedFault),
}

/// A fault and its timing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The fault.
    pub fault: Fault,
    /// How long it lasts. For a checked fault, this is known only in the result.
    pub lasts: Duration,
    /// The pause after it is cleared.
    pub rest: Duration,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = |number: &usize| format!("host {}", number + 1);
        match self {
            Fault::Nothing => write!(f, "no fault"),
            Fault::KillApiserver(on) => write!(f, "API server on {} killed", host(on)),
            Fault::HangApiserver(on) => write!(f, "API server on {} paused", host(on)),
            Fault::KillBus(on) => write!(f, "NATS server on {} killed", host(on)),
            Fault::PowerCut(on) => write!(f, "{} powered off", host(on)),
            Fault::Cut(on) => write!(f, "{} partitioned", host(on)),
            Fault::Deaf(on, to) => write!(f, "{} drops packets from {}", host(on), host(to)),
            Fault::Apart(on, to) => write!(f, "partition between {} and {}", host(on), host(to)),
            Fault::Loss(on, percent) => write!(f, "{percent}% packet loss on {}", host(on)),
            Fault::Delay(on, mean_ms) => write!(f, "{mean_ms} ms network latency on {}", host(on)),
            Fault::SlowDisk(on, count) => write!(f, "disk of {} limited to {count} writes/s", host(on)),
            Fault::FullDisk(on) => write!(f, "disk of {} full", host(on)),
            Fault::Clock(on, ahead_s) => write!(f, "clock of {} skewed by {ahead_s} s", host(on)),
            Fault::Freeze(on) => write!(f, "{} frozen", host(on)),
            Fault::Corruption(on, _) => write!(f, "store of {} corrupted", host(on)),
            Fault::Mistake(on, to) => write!(f, "{} powered off, operator removes {}", host(on), host(to)),
            Fault::Blackout(_) => write!(f, "all control planes powered off"),
            Fault::Checked(checked) => f.write_str(checked.name()),
        }
    }
}

impl Fault {
    /// The identifier of the fault's type. `--only` accepts it as well as [`Fault::name`], so it must not change.
    pub fn kind(&self) -> &'static str {
        match self {
            Fault::Nothing => "nothing",
            Fault::KillApiserver(_) => "apiserver killed",
            Fault::HangApiserver(_) => "apiserver hangs",
            Fault::KillBus(_) => "bus server killed",
            Fault::PowerCut(_) => "host without power",
            Fault::Cut(_) => "host cut off",
            Fault::Deaf(..) => "host does not hear another",
            Fault::Apart(..) => "two hosts do not hear each other",
            Fault::Loss(..) => "host loses packets",
            Fault::Delay(..) => "packets take long",
            Fault::SlowDisk(..) => "disk is slow",
            Fault::FullDisk(_) => "disk is full",
            Fault::Clock(..) => "clock is wrong",
            Fault::Freeze(_) => "host frozen",
            Fault::Corruption(..) => "store corrupted",
            Fault::Mistake(..) => "operator removes the wrong member",
            Fault::Blackout(_) => "all control planes without power",
            Fault::Checked(checked) => checked.name(),
        }
    }

    /// The fault's type, as the report names it.
    pub fn name(&self) -> &'static str {
        match self {
            Fault::Nothing => "no fault",
            Fault::KillApiserver(_) => "API server killed",
            Fault::HangApiserver(_) => "API server paused",
            Fault::KillBus(_) => "NATS server killed",
            Fault::PowerCut(_) => "power failure",
            Fault::Cut(_) => "host partitioned",
            Fault::Deaf(..) => "one-way partition",
            Fault::Apart(..) => "partial partition",
            Fault::Loss(..) => "packet loss",
            Fault::Delay(..) => "network latency",
            Fault::SlowDisk(..) => "slow disk",
            Fault::FullDisk(_) => "full disk",
            Fault::Clock(..) => "clock skew",
            Fault::Blackout(_) => "power failure of all control planes",
            Fault::Freeze(_) | Fault::Corruption(..) | Fault::Mistake(..) | Fault::Checked(_) => self.kind(),
        }
    }

    /// The affected host, if there is just one.
    pub fn host(&self) -> Option<usize> {
        match *self {
            Fault::KillApiserver(on) | Fault::KillBus(on) | Fault::PowerCut(on) | Fault::Cut(on) => Some(on),
            Fault::Deaf(on, _) | Fault::Apart(on, _) | Fault::Loss(on, _) | Fault::Delay(on, _) | Fault::Freeze(on) => {
                Some(on)
            }
            Fault::SlowDisk(on, _) | Fault::FullDisk(on) | Fault::Clock(on, _) | Fault::HangApiserver(on) => Some(on),
            Fault::Corruption(on, _) | Fault::Mistake(on, _) => Some(on),
            Fault::Blackout(_) | Fault::Nothing | Fault::Checked(_) => None,
        }
    }
}

/// Generates `count` steps of timed faults for `hosts` control planes. The same seed produces the same steps.
pub fn schedule(seed: u64, hosts: usize, count: usize) -> Vec<Step> {
    let mut random = StdRng::seed_from_u64(seed);
    let step = |_| {
        let on = random.random_range(0..hosts);
        let to = (on + random.random_range(1..hosts.max(2))) % hosts;
        let fault = match random.random_range(0..23) {
            0..=2 => Fault::KillApiserver(on),
            3 | 4 => Fault::KillBus(on),
            5 | 6 => Fault::PowerCut(on),
            7..=9 => Fault::Cut(on),
            10 | 11 => Fault::Deaf(on, to),
            12 => Fault::Loss(on, random.random_range(5..40)),
            13 => Fault::Freeze(on),
            14 => Fault::Delay(on, random.random_range(20..150)),
            15 => Fault::SlowDisk(on, random.random_range(10..60)),
            16 => Fault::Clock(on, random.random_range(-600..600)),
            17 => Fault::HangApiserver(on),
            18 => Fault::FullDisk(on),
            19 => Fault::Apart(on, to),
            20 if hosts >= 3 => Fault::Corruption(on, random.random_range(0..100)),
            21 if hosts == 3 => Fault::Mistake(on, to),
            _ => {
                let mut order: Vec<usize> = (0..hosts).collect();
                order.shuffle(&mut random);
                Fault::Blackout(order)
            }
        };
        let mut span = |from: u64, to: u64| Duration::from_millis(random.random_range(from..to));
        Step { fault, lasts: span(1_000, 5_000), rest: span(1_000, 3_000) }
    };
    (0..count).map(step).collect()
}

impl Fault {
    /// Whether this testbed supports the fault. A shared disk is never filled.
    pub fn is_possible(&self, testbed: &Testbed, control_planes: usize) -> bool {
        match *self {
            Fault::FullDisk(on) => testbed.hosts[on].has_disk(),
            Fault::Checked(checked) => checked.is_possible(testbed, control_planes),
            _ => true,
        }
    }

    /// Clears the fault. That can fail on a busy machine and leave a host half started, which would end the run, so on
    /// failure this injects and clears it once more.
    pub(super) fn clear(&self, testbed: &Testbed) -> anyhow::Result<()> {
        self.change(testbed, false).or_else(|error| {
            eprintln!("failed to clear the fault \"{self}\"; retrying: {error:#}");
            self.change(testbed, true)?;
            self.change(testbed, false)
        })
    }

    /// Injects the fault if `begins` is true, and clears it otherwise.
    pub(super) fn change(&self, testbed: &Testbed, begins: bool) -> anyhow::Result<()> {
        let hosts = &testbed.hosts;
        // A process in restart backoff does not exist and cannot be signalled.
        let signal = |on: usize, process: &str, signal: Signal| {
            let process = format!("{process}-{}", on + 1);
            match hosts[on].signal(&process, signal) {
                Err(error) if error.downcast_ref() == Some(&Errno::ESRCH) => Ok(()),
                result => result,
            }
        };
        let kill = |on: usize, process: &str| if begins { signal(on, process, Signal::SIGKILL) } else { Ok(()) };
        let link = |on: usize, link: Link| hosts[on].set_link(&if begins { link } else { Link::default() });
        let power = |on: usize| if begins { hosts[on].power_off() } else { hosts[on].power_on() };
        match *self {
            Fault::Nothing => Ok(()),
            Fault::KillApiserver(on) => kill(on, "apiserver"),
            Fault::HangApiserver(on) => signal(on, "apiserver", if begins { Signal::SIGSTOP } else { Signal::SIGCONT }),
            Fault::KillBus(on) => kill(on, "nats"),
            Fault::PowerCut(on) => power(on),
            Fault::Cut(on) => link(on, Link { is_cut: true, ..Link::default() }),
            Fault::Deaf(on, to) => link(on, Link { deaf_to: BTreeSet::from([hosts[to].address]), ..Link::default() }),
            Fault::Apart(on, to) => [(on, to), (to, on)].into_iter().try_for_each(|(on, to)| {
                link(on, Link { deaf_to: BTreeSet::from([hosts[to].address]), ..Link::default() })
            }),
            Fault::Loss(on, loss_percent) => link(on, Link { loss_percent, ..Link::default() }),
            Fault::Delay(on, mean_ms) => {
                link(on, Link { delay: Some(Delay { mean_ms, spread_ms: mean_ms / 2 }), ..Link::default() })
            }
            Fault::SlowDisk(on, count) => hosts[on].slow_disk(begins.then_some(count)),
            Fault::FullDisk(on) => hosts[on].fill_disk(begins),
            Fault::Clock(on, ahead_s) => hosts[on].set_clock(if begins { ahead_s } else { 0 }),
            Fault::Freeze(on) => hosts[on].freeze(begins),
            Fault::Corruption(on, percent) if begins => {
                power(on).and_then(|()| operator::corrupt(&hosts[on], on + 1, percent))
            }
            Fault::Corruption(on, _) => {
                power(on).and_then(|()| operator::repair_if_refused(testbed, &hosts[on], on + 1))
            }
            Fault::Mistake(on, to) if begins => {
                power(on).and_then(|()| operator::remove_wrong_member(testbed, &hosts[to], to + 1))
            }
            Fault::Mistake(on, _) => power(on),
            Fault::Blackout(ref order) => order.iter().try_for_each(|on| power(*on)),
            Fault::Checked(_) => anyhow::bail!("the fault \"{self}\" is injected and cleared by its own check"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_the_same_faults_each_time() {
        assert_eq!(schedule(7, 3, 50), schedule(7, 3, 50));
        assert_ne!(schedule(7, 3, 50), schedule(8, 3, 50));
        for step in schedule(1, 3, 500) {
            if let Fault::Deaf(on, to) | Fault::Apart(on, to) = step.fault {
                assert!(on != to && to < 3);
            }
        }
    }
}
