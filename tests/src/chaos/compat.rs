//! Released paths that were moved or renamed, and released types with conversions to their successors.
#![allow(missing_docs)]

use super::outages::Outage;
use super::report::Sample;
use super::workload::Record;
use super::{injection, runner};
use crate::testbed::Testbed;
use std::fmt;
use std::time::Duration;

pub mod root {
    pub use super::{FaultResult, FaultResult as Seen, Outcome, run};

    pub mod faults {
        pub use super::super::{Fault, Step, schedule};
    }

    pub mod absences {
        pub use crate::chaos::outages::{Outage as Absence, Outages as Absences, check as judge};
    }
}

pub mod pods {
    pub use crate::chaos::pods::check as judge;
}

pub mod report {
    pub fn markdown(outcome: &super::Outcome) -> String {
        outcome.current().markdown()
    }

    pub fn html(outcome: &super::Outcome) -> String {
        outcome.current().html()
    }
}

/// Defines the released enum and both conversions from one list. The successor has each variant under the same name.
macro_rules! released_faults {
    ($($variant:ident $(($($field:ident: $type:ty),+))?,)+) => {
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Fault {
            $($variant $(($($type),+))?,)+
        }

        impl Fault {
            fn current(&self) -> injection::Fault {
                match self.clone() {
                    $(Self::$variant $(($($field),+))? => injection::Fault::$variant $(($($field),+))?,)+
                }
            }

            /// `None` for a later fault, which no released function schedules or accepts.
            fn released(fault: injection::Fault) -> Option<Self> {
                match fault {
                    $(injection::Fault::$variant $(($($field),+))? => Some(Self::$variant $(($($field),+))?),)+
                    injection::Fault::Checked(_) => None,
                }
            }
        }
    };
}

released_faults! {
    Nothing,
    KillApiserver(on: usize),
    HangApiserver(on: usize),
    KillBus(on: usize),
    PowerCut(on: usize),
    Cut(on: usize),
    Deaf(on: usize, to: usize),
    Apart(on: usize, to: usize),
    Loss(on: usize, percent: u8),
    Delay(on: usize, mean_ms: u32),
    SlowDisk(on: usize, writes: u32),
    FullDisk(on: usize),
    Clock(on: usize, ahead_s: i32),
    Freeze(on: usize),
    Blackout(order: Vec<usize>),
    Corruption(on: usize, percent: u8),
    Mistake(on: usize, to: usize),
}

impl Fault {
    pub fn kind(&self) -> &'static str {
        self.current().kind()
    }

    pub fn name(&self) -> &'static str {
        self.current().name()
    }

    pub fn host(&self) -> Option<usize> {
        self.current().host()
    }

    pub fn is_possible(&self, testbed: &Testbed) -> bool {
        // No released fault depends on the number of control planes.
        self.current().is_possible(testbed, testbed.hosts.len())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.current(), f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub fault: Fault,
    pub lasts: Duration,
    pub rest: Duration,
}

impl Step {
    fn current(&self) -> injection::Step {
        injection::Step { fault: self.fault.current(), lasts: self.lasts, rest: self.rest }
    }

    fn released(step: injection::Step) -> Option<Self> {
        Some(Self { fault: Fault::released(step.fault)?, lasts: step.lasts, rest: step.rest })
    }
}

pub fn schedule(seed: u64, hosts: usize, count: usize) -> Vec<Step> {
    injection::schedule(seed, hosts, count).into_iter().filter_map(Step::released).collect()
}

#[derive(Clone, Debug)]
pub struct FaultResult {
    pub step: Step,
    pub at: Duration,
    pub hits_leader: bool,
    /// Write unavailability.
    pub standstill: Duration,
    /// Client unavailability.
    pub silence: Duration,
}

impl FaultResult {
    fn current(&self) -> runner::FaultResult {
        let Self { ref step, at, hits_leader, standstill: write_unavailability, silence: client_unavailability } =
            *self;
        runner::FaultResult { step: step.current(), at, hits_leader, write_unavailability, client_unavailability }
    }

    fn released(result: runner::FaultResult) -> Option<Self> {
        let runner::FaultResult {
            step,
            at,
            hits_leader,
            write_unavailability: standstill,
            client_unavailability: silence,
        } = result;
        Some(Self { step: Step::released(step)?, at, hits_leader, standstill, silence })
    }
}

#[derive(Debug)]
pub struct Outcome {
    pub seed: u64,
    pub faults: Vec<FaultResult>,
    pub record: Record,
    pub memory: Vec<Sample>,
    pub violations: Vec<String>,
    /// Checks for duplicate containers.
    pub looks: Option<usize>,
    /// Worker outages.
    pub absences: Vec<Outage>,
    pub changes: usize,
    pub pods: Option<Vec<String>>,
}

impl Outcome {
    fn current(&self) -> runner::Outcome {
        runner::Outcome {
            seed: self.seed,
            faults: self.faults.iter().map(FaultResult::current).collect(),
            record: self.record.clone(),
            memory: self.memory.clone(),
            violations: self.violations.clone(),
            duplicate_checks: self.looks,
            outages: self.absences.clone(),
            changes: self.changes,
            pods: self.pods.clone(),
        }
    }

    fn released(outcome: runner::Outcome) -> Self {
        let runner::Outcome { seed, faults, record, memory, violations, duplicate_checks, outages, changes, pods } =
            outcome;
        let faults = faults.into_iter().filter_map(FaultResult::released).collect();
        Self { seed, faults, record, memory, violations, looks: duplicate_checks, absences: outages, changes, pods }
    }
}

pub async fn run(
    testbed: &Testbed,
    control_planes: usize,
    seed: u64,
    steps: &[Step],
    limit: Duration,
) -> anyhow::Result<Outcome> {
    let steps: Vec<injection::Step> = steps.iter().map(Step::current).collect();
    runner::run(testbed, control_planes, seed, &steps, limit).await.map(Outcome::released)
}

impl Record {
    #[doc(hidden)]
    pub fn standstill(&self, start: Duration, end: Duration) -> Duration {
        self.write_unavailability(start, end)
    }

    #[doc(hidden)]
    pub fn silence(&self, start: Duration, end: Duration) -> Duration {
        self.client_unavailability(start, end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_schedule_converts_back_to_the_current_one() {
        let steps: Vec<injection::Step> = schedule(7, 3, 500).iter().map(Step::current).collect();
        assert_eq!(steps, injection::schedule(7, 3, 500));
    }

    #[test]
    fn a_released_outcome_keeps_its_values_and_its_report() {
        let [at, lasts, standstill, silence] = [1, 2, 3, 4].map(Duration::from_secs);
        let step = Step { fault: Fault::Deaf(0, 2), lasts, rest: Duration::ZERO };
        let outcome = Outcome {
            seed: 7,
            faults: vec![FaultResult { step, at, hits_leader: true, standstill, silence }],
            record: Record::default(),
            memory: Vec::new(),
            violations: vec!["a violation".to_owned()],
            looks: Some(5),
            absences: Vec::new(),
            changes: 6,
            pods: None,
        };
        assert_eq!(format!("{:?}", Outcome::released(outcome.current())), format!("{outcome:?}"));
        let text = report::markdown(&outcome);
        assert!(text.contains("| one-way partition (leader) | 1 | 3.00 s | 3.00 s | 4.00 s | 4.00 s |"), "{text}");
        assert!(text.contains("| 1.0 s | host 1 drops packets from host 3 | 2.0 s | 3.00 s |"), "{text}");
    }
}
