//! The attempts of one commit's steps. They decide what runs next, and what the table shows.

use super::steps::Step;
use anyhow::Context;
use clap::ValueEnum;
use std::fmt::Write;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Saved before a step starts, so it stays if the check is killed.
    Unfinished,
    Failed,
    Passed,
}

impl Outcome {
    const ALL: [Self; 3] = [Self::Unfinished, Self::Failed, Self::Passed];

    pub fn name(self) -> &'static str {
        match self {
            Self::Unfinished => "unfinished",
            Self::Failed => "FAILED",
            Self::Passed => "passed",
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Attempt {
    step: Step,
    outcome: Outcome,
    seconds: u64,
}

/// The oldest attempt first.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Journal(Vec<Attempt>);

impl Journal {
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let attempt = |line: &str| {
            let [step, outcome, seconds] = Vec::from_iter(line.split(' '))[..] else { return None };
            let outcome = Outcome::ALL.into_iter().find(|known| known.name() == outcome)?;
            Some(Attempt { step: Step::from_str(step, false).ok()?, outcome, seconds: seconds.parse().ok()? })
        };
        let attempts = text.lines().map(|line| attempt(line).with_context(|| format!("malformed line {line:?}")));
        attempts.collect::<anyhow::Result<_>>().map(Self)
    }

    pub fn serialize(&self) -> String {
        self.0
            .iter()
            .map(|Attempt { step, outcome, seconds }| format!("{step} {} {seconds}\n", outcome.name()))
            .collect()
    }

    /// Returns the number of the step's new attempt.
    pub fn begin(&mut self, step: Step) -> usize {
        self.0.push(Attempt { step, outcome: Outcome::Unfinished, seconds: 0 });
        self.attempts(step).count()
    }

    /// Ends the step's last attempt.
    pub fn end(&mut self, step: Step, outcome: Outcome, seconds: u64) {
        if let Some(attempt) = self.0.iter_mut().rfind(|attempt| attempt.step == step) {
            *attempt = Attempt { step, outcome, seconds };
        }
    }

    fn attempts(&self, step: Step) -> impl Iterator<Item = &Attempt> {
        self.0.iter().filter(move |attempt| attempt.step == step)
    }

    fn has_passed(&self, step: Step) -> bool {
        self.attempts(step).any(|attempt| attempt.outcome == Outcome::Passed)
    }

    pub fn is_due(&self, step: Step) -> bool {
        !self.has_passed(step) && (!step.needs_package() || self.has_passed(Step::Package))
    }

    /// How many steps have not passed.
    pub fn remaining(&self) -> usize {
        Step::value_variants().iter().filter(|step| !self.has_passed(**step)).count()
    }

    /// Every step, in Markdown. A failure stays visible after a later attempt has passed.
    pub fn table(&self) -> String {
        let mut table = String::new();
        let mut row = |[step, result, time, failures]: [&str; 4]| {
            _ = writeln!(table, "| {step:<15} | {result:<10} | {time:>7} | {failures:>15} |");
        };
        row(["Step", "Result", "Minutes", "Failed attempts"]);
        row(["---", "---", "--:", "--:"]);
        for &step in Step::value_variants() {
            let last = self.attempts(step).last();
            let result = last.map_or("not run", |attempt| attempt.outcome.name());
            let finished = last.filter(|attempt| attempt.outcome != Outcome::Unfinished);
            let minutes = finished.map(|attempt| format!("{:.1}", attempt.seconds as f64 / 60.0));
            let failures = self.attempts(step).filter(|attempt| attempt.outcome == Outcome::Failed).count();
            row([&step.to_string(), result, &minutes.unwrap_or_default(), &failures.to_string()]);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the steps that ran. The journal goes through its file's format afterwards.
    fn run(journal: &mut Journal, only: &[Step], failing: &[Step]) -> Vec<Step> {
        let mut ran = Vec::new();
        for step in Step::select(only) {
            if journal.is_due(step) {
                journal.begin(step);
                journal.end(step, if failing.contains(&step) { Outcome::Failed } else { Outcome::Passed }, 90);
                ran.push(step);
            }
        }
        *journal = Journal::parse(&journal.serialize()).expect("its own format");
        ran
    }

    fn row(journal: &Journal, step: &str) -> String {
        let table = journal.table().replace(' ', "");
        table.lines().find_map(|line| line.strip_prefix(&format!("|{step}|"))).expect("a row").to_owned()
    }

    #[test]
    fn second_run_repeats_only_failed_steps_and_shows_their_failures() {
        let mut journal = Journal::default();
        assert_eq!(run(&mut journal, &[], &[Step::Long]), Step::value_variants());
        assert_eq!(row(&journal, "long"), "FAILED|1.5|1|");
        assert_eq!(journal.remaining(), 1);
        assert_eq!(run(&mut journal, &[], &[]), [Step::Long]);
        assert_eq!(row(&journal, "long"), "passed|1.5|1|");
        assert_eq!(journal.remaining(), 0);
    }

    #[test]
    fn unselected_and_interrupted_steps_have_not_passed() {
        let mut journal = Journal::default();
        assert_eq!(run(&mut journal, &[Step::InstallGit], &[]), [Step::InstallGit]);
        assert_eq!(run(&mut journal, &[Step::Soak], &[]), [Step::Package, Step::Soak]);
        journal.begin(Step::Chaos);
        assert_eq!(row(&journal, "chaos"), "unfinished||0|");
        assert_eq!(row(&journal, "short"), "notrun||0|");
        assert_eq!(journal.remaining(), Step::value_variants().len() - 3);
        assert!(journal.is_due(Step::Chaos));
    }

    #[test]
    fn overlapping_steps_keep_their_own_results() {
        let mut journal = Journal::default();
        journal.begin(Step::Chaos);
        journal.begin(Step::Soak);
        journal.end(Step::Chaos, Outcome::Failed, 60);
        assert_eq!(row(&journal, "chaos"), "FAILED|1.0|1|");
        assert_eq!(row(&journal, "soak"), "unfinished||0|");
    }

    #[test]
    fn failed_package_blocks_the_steps_that_use_it() {
        let mut journal = Journal::default();
        assert_eq!(run(&mut journal, &[], &[Step::Package]), [Step::Package, Step::InstallGit]);
        assert_eq!(row(&journal, "soak"), "notrun||0|");
    }

    #[test]
    fn damaged_journal_is_refused() {
        for text in ["soak passed", "soak skipped 1", "other passed 1"] {
            assert!(Journal::parse(text).is_err(), "{text}");
        }
    }
}
