//! `cargo xtask test`: static checks, then the selected tests under nextest.

mod selection;
mod suite;
mod times;

use crate::layers::{self, Package};
use crate::{build, features, tidy, tools};
use anyhow::{Context, ensure};
use selection::Selection;
use std::path::PathBuf;
use std::time::Instant;

/// See `docs/benchmarks.md`.
const FIRST_BUILD: &str = "the first build takes 15 to 25 minutes on 2 cores";

/// The options for `--help`. [`Selection::parse`] reads them, because nextest's may stand between them.
pub const OPTIONS: &str = "\
Which tests run:
  --all        Every tier: short, long and nightly
  --long       Only the long tier, without static checks; CI runs it after the short tier
  --nightly    Only the nightly tier, without static checks
  --quick      Only the tests that need no cluster, Docker or root
  --ecosystem  Only Argo CD, OpenTofu and other third-party software, which are in no tier
  -p CRATE     Build and test one crate
  --test NAME  One file of integration tests

Other arguments are passed to `cargo nextest run`. With -p, --test or a filter, every tier is searched.";

/// Runs the checks and the tests that `arguments` select.
pub fn run(arguments: &[String]) -> anyhow::Result<()> {
    let packages = layers::packages()?;
    let selection = Selection::parse(arguments, &packages)?;
    ensure!(
        !selection.needs_root() || tools::is_root(),
        "these tests need root for their namespaces and mounts; without root, add --quick"
    );
    let started = Instant::now();
    let step = |number: u32, title: &str| eprintln!("\n[{number}/4, {} s] {title}", started.elapsed().as_secs());

    step(1, "Looking for tools");
    let missing = tools::missing(&selection.tools())?;

    if selection.suite.follows_short_tier() {
        step(2, "Static checks are left to the short tier");
    } else {
        step(2, "Static checks");
        tidy::check()?;
        build::cargo(&["fmt", "--all", "--check"])?;
    }

    step(3, &format!("Building; {FIRST_BUILD}"));
    std::thread::scope(|scope| {
        // Downloads leave the cores idle, and the build needs none of the tools.
        let linters = scope.spawn(|| {
            tools::install_all(&missing)?;
            if selection.runs_linters() { run_linters() } else { Ok(()) }
        });
        let built = build::strict_cargo(&selection.build());
        linters.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(built)
    })?;

    step(4, &format!("Running the tests: {}", selection.suite.description()));
    if selection.runs_doc_tests() {
        run_doc_tests(packages.iter().filter(|package| selection.includes(&package.name)))?;
    }
    let real_time_threads = std::thread::available_parallelism().map_or(2, |cores| cores.get() + 1);
    let configuration = format!("--config-file={}", write_configuration(real_time_threads)?.display());
    // One more for a simulation.
    let threads = format!("--test-threads={}", real_time_threads + 1);
    let report = build::root().join("target/nextest").join(selection.suite.profile()).join("junit.xml");
    _ = std::fs::remove_file(&report);
    let result = build::strict_cargo(&selection.nextest(&configuration, &threads));
    if let Ok(junit) = std::fs::read_to_string(&report) {
        eprintln!("\n{}All times are in {}", times::slowest(&junit), report.display());
    }
    result
}

/// Copies nextest's configuration with the long tier, and with the limit of its real-time tests, which no flag can set.
fn write_configuration(threads: usize) -> anyhow::Result<PathBuf> {
    let limit = |threads: usize| format!("real-time = {{ max-threads = {threads} }}");
    let text = std::fs::read_to_string(build::root().join(".config/nextest.toml"))?;
    let path = build::target().join("nextest.toml");
    std::fs::write(&path, suite::with_long_tier(&text)?.replace(&limit(3), &limit(threads)))?;
    Ok(path)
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

fn run_linters() -> anyhow::Result<()> {
    check_scripts()?;
    check_dashboard()?;
    // Advisories need a database from the network, so only the workflow checks them.
    build::cargo(&["deny", "check", "bans", "licenses", "sources"])
}

fn check_scripts() -> anyhow::Result<()> {
    let scripts =
        "shellcheck $(find tests -name '*.sh') deploy/deb/p* deploy/compose/docker.sh .ci/run xtask/src/compat/*.sh";
    build::run(std::process::Command::new("sh").args(["-c", scripts]))?;
    build::run(std::process::Command::new("sh").args(["-c", "actionlint .github/workflows/*.yml"]))?;
    let ruff = tools::in_path("ruff").context("ruff is missing")?;
    build::run(std::process::Command::new(ruff).args([
        "check",
        "--no-cache",
        "tests/tests/nodes",
        "tests/tests/routing",
    ]))
}

fn check_dashboard() -> anyhow::Result<()> {
    let environment = tools::web_checkers();
    let command = |binary: &str| std::process::Command::new(environment.join("bin").join(binary));
    build::run(command("biome").args(["check", "--error-on-warnings", "gateway/dashboard"]))?;
    // conda-forge's `tsc` works only in an activated environment.
    let tsc = environment.join("lib/node_modules/typescript/bin/tsc");
    build::run(command("node").arg(tsc).args(["--project", "gateway/dashboard"]))
}
