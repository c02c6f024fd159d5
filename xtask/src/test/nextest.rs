//! Runs the stages of a selection under nextest, and sums them up.

use super::privilege::Privilege;
use super::selection::{Selection, Stage};
use super::suite::{self, LEFT_OUT};
use super::times;
use crate::build;
use anyhow::ensure;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

pub struct Runner<'a> {
    selection: &'a Selection<'a>,
    lacking: &'a [Privilege],
    /// Holds this run's configuration and lists, apart from those of a run beside it.
    scratch: PathBuf,
    real_time_threads: usize,
    /// The JUnit reports of the stages so far.
    reports: String,
    /// A line for each test that needs a lacking privilege.
    left_out: String,
    has_failed: bool,
}

impl<'a> Runner<'a> {
    pub fn new(selection: &'a Selection<'a>, lacking: &'a [Privilege]) -> anyhow::Result<Self> {
        let real_time_threads = std::thread::available_parallelism().map_or(2, |cores| cores.get() + 1);
        let committed = fs::read_to_string(build::root().join(".config/nextest.toml"))?;
        let configuration = suite::leaving_out(&suite::with_long_tier(&committed)?, selection.suite, lacking)?;
        // No flag sets the limit of a test group.
        let limit = |threads: usize| format!("real-time = {{ max-threads = {threads} }}");
        let scratch = build::target().join(format!("tmp/nextest-{}", std::process::id()));
        fs::create_dir_all(&scratch)?;
        fs::write(scratch.join("nextest.toml"), configuration.replace(&limit(3), &limit(real_time_threads)))?;
        Ok(Self {
            selection,
            lacking,
            scratch,
            real_time_threads,
            reports: String::new(),
            left_out: String::new(),
            has_failed: false,
        })
    }

    /// Notes the binaries of a built stage. Its run then needs no lock of cargo's, so a build may go on beside it.
    pub fn select(&mut self, stage: &Stage<'_>) -> anyhow::Result<()> {
        let list = ["nextest", "list", "--cargo-quiet", "--list-type=binaries-only", "--message-format=json"];
        let binaries = File::create(self.scratch.join("binaries.json"))?;
        build::run(build::strict_command(&[&list, &stage.scope[..]].concat())?.stdout(binaries))?;
        if !self.lacking.is_empty() {
            let names = self.scratch.join("left-out.txt");
            let mut command = self.command("list", LEFT_OUT);
            command.args(["--message-format=oneline", "--color=never"]).args(self.selection.filters());
            build::run(command.stdout(File::create(&names)?))?;
            self.left_out += &fs::read_to_string(names)?;
        }
        Ok(())
    }

    /// Runs the selected stage, and keeps its report under `report_name`. A failure does not stop the next stage.
    pub fn run(&mut self, report_name: &str) {
        let report = self.report_directory().join("junit.xml");
        _ = fs::remove_file(&report);
        let mut command = self.command("run", self.selection.suite.profile());
        // One more for a simulation. A flag overrides the variable.
        command.env("NEXTEST_TEST_THREADS", (self.real_time_threads + 1).to_string());
        self.has_failed |= build::run(command.args(&self.selection.rest)).is_err();
        self.reports += &fs::read_to_string(&report).unwrap_or_default();
        _ = fs::rename(&report, report.with_file_name(report_name));
    }

    /// Prints the slowest tests, those that were left out, and the totals.
    pub fn finish(self) -> anyhow::Result<()> {
        eprintln!("{}All times are in {}", times::slowest(&self.reports), self.report_directory().display());
        let skipped = self.left_out.lines().count();
        if skipped > 0 {
            let needs: Vec<String> = self.lacking.iter().map(Privilege::to_string).collect();
            eprint!(
                "\nThese {skipped} tests did not run, because they need {}:\n{}",
                needs.join(" or "),
                self.left_out
            );
        }
        let failures = times::failures(&self.reports);
        failures.iter().for_each(|test| eprintln!("Failed: {test}"));
        let passed = self.reports.matches("<testcase").count() - failures.len();
        eprintln!("\n{passed} passed, {} failed, {skipped} skipped", failures.len());
        ensure!(!self.has_failed, "the run failed; nextest's output is above");
        Ok(())
    }

    fn command(&self, action: &str, profile: &str) -> Command {
        let mut command = Command::new(build::cargo_binary());
        command.args(["nextest", action, "--profile", profile]);
        command.arg("--config-file").arg(self.scratch.join("nextest.toml"));
        command.arg("--binaries-metadata").arg(self.scratch.join("binaries.json"));
        command.envs(self.lacking.contains(&Privilege::Sandbox).then_some(("KUBUS_NO_SANDBOX", "1")));
        command
    }

    fn report_directory(&self) -> PathBuf {
        build::root().join("target/nextest").join(self.selection.suite.profile())
    }
}

impl Drop for Runner<'_> {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.scratch);
    }
}
