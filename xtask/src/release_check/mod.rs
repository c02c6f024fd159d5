//! `cargo xtask release-check`: every check of one commit, with the optimized package.

mod journal;
mod steps;

use crate::{build, test, tools};
use anyhow::{Context, ensure};
use journal::{Journal, Outcome};
use kubus_testbed::command::output;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use steps::Step;

#[derive(clap::Args)]
pub struct Arguments {
    /// Run only these steps now, comma-separated; the check fails until the others have passed too
    #[arg(long, value_delimiter = ',', value_name = "STEPS")]
    only: Vec<Step>,
    /// Print the table, and run nothing
    #[arg(long, conflicts_with = "only")]
    status: bool,
}

struct Check {
    commit: String,
    directory: PathBuf,
}

/// Runs the steps that the commit has not passed yet, and prints the table of all.
pub fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let commit = clean_commit()?;
    let directory = std::path::absolute(build::target())?.join("release-check").join(&commit);
    let check = Check { commit, directory };
    let result = if arguments.status { Ok(()) } else { check.run(&arguments.only) };
    let journal = check.load()?;
    println!("Commit {}\n\n{}", check.commit, journal.table());
    result?;
    let remaining = journal.remaining();
    ensure!(remaining == 0, "steps that have not passed: {remaining}. Logs are in {}", check.directory.display());
    Ok(())
}

fn clean_commit() -> anyhow::Result<String> {
    let git = |arguments: [&str; 2]| output(Command::new("git").args(arguments).current_dir(build::root()));
    let changes = git(["status", "--porcelain"])?;
    ensure!(changes.is_empty(), "the results belong to one commit; commit or stash these changes:\n{changes}");
    Ok(git(["rev-parse", "HEAD"])?.trim().to_owned())
}

impl Check {
    fn run(&self, only: &[Step]) -> anyhow::Result<()> {
        // Such as KUBUS_CASES, with which a step would pass after less work.
        for name in std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned()) {
            ensure!(!name.starts_with("KUBUS_"), "unset {name}, which may change what is tested");
        }
        // The short tier would leave tests out, and pass.
        test::require_privileges()?;
        fs::create_dir_all(&self.directory)?;
        tools::ensure(tools::SANDBOX)?;

        for step in Step::select(only) {
            let _lock = build::lock(&format!("step-{step}"))?;
            if !self.load()?.is_due(step) {
                continue;
            }
            let attempt = self.update(|journal| journal.begin(step))?;
            let log = self.directory.join(format!("{step}-{attempt}.log"));
            eprintln!("{step}: running, with its output in {}", log.display());
            let began = Instant::now();
            let outcome = self.execute(step, &log)?;
            ensure!(clean_commit()? == self.commit, "HEAD has changed during the step {step}");
            self.update(|journal| journal.end(step, outcome, began.elapsed().as_secs()))?;
            eprintln!("{step}: {}", outcome.name());
        }
        Ok(())
    }

    fn execute(&self, step: Step, log: &Path) -> anyhow::Result<Outcome> {
        let mut log = File::create(log)?;
        for mut command in step.commands(&self.commit, &self.directory) {
            writeln!(log, "+ {command:?}")?;
            if let Err(error) = build::run(command.stdout(log.try_clone()?).stderr(log.try_clone()?)) {
                writeln!(log, "{error:#}")?;
                return Ok(Outcome::Failed);
            }
        }
        Ok(Outcome::Passed)
    }

    fn journal_path(&self) -> PathBuf {
        self.directory.join("journal")
    }

    fn load(&self) -> anyhow::Result<Journal> {
        let path = self.journal_path();
        let text = if path.exists() { fs::read_to_string(&path)? } else { String::new() };
        Journal::parse(&text).with_context(|| format!("{} is damaged; remove it to start again", path.display()))
    }

    /// Reads the journal again, because another process may be running other steps.
    fn update<T>(&self, change: impl FnOnce(&mut Journal) -> T) -> anyhow::Result<T> {
        let _lock = build::lock("release-journal")?;
        let mut journal = self.load()?;
        let result = change(&mut journal);
        let partial = self.journal_path().with_extension("partial");
        fs::write(&partial, journal.serialize())?;
        fs::rename(partial, self.journal_path())?;
        Ok(result)
    }
}
