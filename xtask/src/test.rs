//! `cargo xtask test`: static checks, then every test under nextest.

use crate::{build, tidy, tools};
use anyhow::{Context, ensure};

/// Runs the checks and the tests that `arguments` select.
pub fn run(arguments: &[String]) -> anyhow::Result<()> {
    let is_quick = arguments.iter().any(|argument| argument == "--quick");
    tools::ensure(&[&tools::NATS_SERVER, &tools::NEXTEST])?;
    if !is_quick {
        ensure!(
            tools::is_root(),
            "the full suite needs root for its namespaces; without root run: cargo xtask test --quick"
        );
        tools::ensure(tools::FULL_SUITE)?;
        check_scripts()?;
        check_dashboard()?;
    }
    tidy::check()?;
    build::cargo(&["fmt", "--all", "--check"])?;
    match tools::CARGO_DENY.provide() {
        // Advisories need a database from the network: `cargo deny check advisories` where there is one.
        Ok(()) => build::cargo(&["deny", "check", "bans", "licenses", "sources"])?,
        Err(error) => eprintln!("SKIPPED: licences and sources of dependencies are not checked: {error:#}"),
    }
    // Cluster tests start the real binaries. Built together with the tests, both share one set of dependencies.
    build::strict_cargo(&["build", "--workspace", "--bins", "--tests"])?;
    let selection = translate(arguments)?;
    let mut all = vec!["nextest", "run", "--workspace"];
    // Cluster tests mostly wait, so one more than there are cores.
    let threads = format!("--test-threads={}", std::thread::available_parallelism().map_or(2, |cores| cores.get() + 1));
    if !selection.iter().any(|word| word.starts_with("--test-threads") || word.starts_with("-j")) {
        all.push(&threads);
    }
    all.extend(selection.iter().map(String::as_str));
    build::strict_cargo(&all)
}

fn check_scripts() -> anyhow::Result<()> {
    let scripts =
        "shellcheck tests/*.sh tests/hosts/*.sh tests/tests/routing/*.sh deploy/deb/p* deploy/compose/docker.sh";
    build::run(std::process::Command::new("sh").args(["-c", scripts]))?;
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

/// Turns `cargo test` arguments into nextest's. `--test NAME` selects the module `NAME` of the integration binaries.
fn translate(arguments: &[String]) -> anyhow::Result<Vec<String>> {
    let module = |name: &str| format!("--filterset=kind(test) & test(/^{name}::/)");
    let (mut words, mut translated) = (arguments.iter(), Vec::new());
    while let Some(word) = words.next() {
        translated.push(match word.as_str() {
            "--quick" => "--profile=quick".to_owned(),
            "--test" => module(words.next().context("--test needs a name, such as: --test hosts")?),
            other => other.strip_prefix("--test=").map_or_else(|| other.to_owned(), module),
        });
    }
    Ok(translated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_binaries_of_earlier_releases_select_modules() {
        let translated = |line: &str| translate(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        for line in ["--test hosts cut", "--test=hosts cut"] {
            assert_eq!(translated(line).expect("valid"), ["--filterset=kind(test) & test(/^hosts::/)", "cut"]);
        }
        assert!(translated("--test").is_err());
    }
}
