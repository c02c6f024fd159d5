//! `cargo xtask test`: static checks, then the selected tests under nextest.

mod changed;
mod linters;
mod nextest;
mod privilege;
mod selection;
mod suite;
mod times;

use crate::layers::{self, Package};
use crate::{build, features, tidy, tools};
use anyhow::ensure;
use nextest::Runner;
use privilege::Privilege;
use selection::{Selection, Stage};
use std::time::Instant;
use suite::Suite;

/// The options for `--help`. [`Selection::parse`] reads them, because nextest's may stand between them.
pub const OPTIONS: &str = "\
Which tests run:
  --changed[=REV]  Only the crates that uncommitted changes affect, or the changes since REV
  --all            Every tier: short, long and nightly
  --long           Only the long tier, and the linters of other languages; CI runs it after the short tier
  --nightly        Only the nightly tier
  --quick          Only the tests that need no cluster, Docker or root
  --ecosystem      Only Argo CD, OpenTofu and other third-party software, which are in no tier
  -p CRATE         Build and test one crate
  --test NAME      One file of integration tests

Other arguments are passed to `cargo nextest run`. With -p, --test or a filter, every tier is searched.";

/// Runs the checks and the tests that `arguments` select.
pub fn run(arguments: &[String]) -> anyhow::Result<()> {
    let started = Instant::now();
    let step = |title: &str| eprintln!("\n[{} s] {title}", started.elapsed().as_secs());
    let packages = layers::packages()?;
    let mut selection = Selection::parse(arguments, &packages)?;
    if let Some(revision) = &selection.changed_since {
        let affected = changed::affected(&changed::files_since(revision)?, &packages);
        if affected.is_empty() {
            eprintln!("Nothing has changed since {revision}, so no test ran. To include commits, use --changed=REV");
            return Ok(());
        }
        selection.packages = affected;
    }

    let lacking = if selection.suite == Suite::Quick { Vec::new() } else { Privilege::lacking() };
    for privilege in &lacking {
        ensure!(selection.may_leave_out, "these tests need {privilege}. `cargo xtask test` runs what it can without");
        eprintln!("Tests that need {privilege} will be left out, and listed at the end");
    }
    let missing = tools::missing(&selection.tools(!lacking.contains(&Privilege::Sandbox)))?;

    if !selection.suite.follows_short_tier() {
        step("Static checks");
        tidy::check()?;
        build::cargo(&selection.rustfmt())?;
    }

    step("Building; docs/reference/benchmarks.md has the time of a first build");
    let (first, second) = selection.stages();
    // Downloads leave the cores idle, and the build needs none of the tools.
    let prepare = || {
        tools::install_all(&missing)?;
        if selection.runs_linters() { linters::run() } else { Ok(()) }
    };
    let (prepared, built) = beside(prepare, || build::strict_cargo(&first.build()));
    prepared.and(built)?;

    let mut runner = Runner::new(&selection, &lacking)?;
    runner.select(&first)?;
    if let Some(second) = &second {
        step("Running the cluster tests, while the crates' own tests are built");
        let (built, ()) = beside(|| build_when_idle(second), || runner.run("cluster.xml"));
        built?;
        runner.select(second)?;
    }
    step("Running the tests");
    let documented = packages.iter().filter(|package| selection.runs_doc_tests() && selection.includes(&package.name));
    let (doc_tests, ()) = beside(|| run_doc_tests(documented), || runner.run("junit.xml"));
    step("Done");
    runner.finish().and(doc_tests)
}

/// Fails on a machine where [`run`] would leave tests out.
pub fn require_privileges() -> anyhow::Result<()> {
    let lacking: Vec<String> = Privilege::lacking().iter().map(Privilege::to_string).collect();
    ensure!(lacking.is_empty(), "the tests need {}", lacking.join(" and "));
    Ok(())
}

/// Runs both at once.
fn beside<B: Send, F>(background: impl FnOnce() -> B + Send, foreground: impl FnOnce() -> F) -> (B, F) {
    std::thread::scope(|scope| {
        let thread = scope.spawn(background);
        let result = foreground();
        (thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), result)
    })
}

/// Builds with the CPU time that running tests leave.
fn build_when_idle(stage: &Stage<'_>) -> anyhow::Result<()> {
    let cargo = build::strict_command(&stage.build())?;
    let mut command = std::process::Command::new("nice");
    command.args(["-n", "19"]).arg(cargo.get_program()).args(cargo.get_args());
    command.envs(cargo.get_envs().filter_map(|(name, value)| Some((name, value?))));
    // nextest draws a progress bar too.
    build::run(command.env("CARGO_TERM_PROGRESS_WHEN", "never"))
}

/// nextest cannot run doc tests. rustdoc takes seconds for each crate, so it gets only those with a code block.
fn run_doc_tests<'a>(packages: impl Iterator<Item = &'a Package>) -> anyhow::Result<()> {
    let has_block = |text: String| {
        text.lines().any(|line| ["//! ```", "/// ```"].iter().any(|fence| line.trim().starts_with(fence)))
    };
    let documented = packages.filter(|package| {
        tidy::sources(&package.directory.join("src")).iter().flat_map(std::fs::read_to_string).any(has_block)
    });
    let selected: Vec<&str> = documented.flat_map(|package| ["-p", package.full_name.as_str()]).collect();
    if selected.is_empty() {
        return Ok(());
    }
    build::strict_cargo(&[vec!["test", "--doc", "-p", features::CRATE], selected].concat())
}
