//! Decides from the arguments of `cargo xtask test` what is installed, built and run.

use super::suite::Suite;
use crate::features;
use crate::layers::Package;
use crate::tools::{self, Tool};
use anyhow::{Context, ensure};

/// The crate of the cluster tests, which start the binaries of `kubus`.
const CLUSTER_CRATE: &str = "tests";
/// The crates with tests that use Docker or QEMU.
const NODE_CRATES: [&str; 3] = [CLUSTER_CRATE, "nodeagent", "runtime"];
/// The crate whose tests mount a FUSE file system.
const FUSE_CRATE: &str = "apiserver";
/// Options of nextest that select no tests, and whose value may be the next word.
const OPTIONS_WITH_VALUE: [&str; 9] = [
    "-j",
    "--test-threads",
    "--retries",
    "--max-fail",
    "--color",
    "--status-level",
    "--final-status-level",
    "--success-output",
    "--failure-output",
];

/// The tests that a command line selects.
pub struct Selection<'a> {
    pub suite: Suite,
    /// Empty for the whole workspace.
    packages: Vec<&'a Package>,
    /// The arguments for nextest.
    rest: Vec<String>,
}

impl<'a> Selection<'a> {
    /// Reads arguments in the style of `cargo test`. `--test NAME` selects the module `NAME` of the integration binaries.
    pub fn parse(arguments: &[String], workspace: &'a [Package]) -> anyhow::Result<Self> {
        let mut chosen = None;
        let mut packages = Vec::new();
        let mut rest = Vec::new();
        let mut words = arguments.iter().map(String::as_str);
        while let Some(word) = words.next() {
            if let Some(suite) = Suite::from_flag(word) {
                ensure!(
                    chosen.replace(suite).is_none(),
                    "choose one of --all, --long, --nightly, --quick and --ecosystem"
                );
                continue;
            }
            let (flag, attached) = match word.strip_prefix("-p").filter(|name| !name.is_empty()) {
                Some(name) => ("-p", Some(name.trim_start_matches('='))),
                None => word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value))),
            };
            let mut value = || attached.or_else(|| words.next()).with_context(|| format!("{flag} needs a name"));
            match flag {
                "--test" => rest.push(format!("--filterset=kind(test) & test(/^{}::/)", value()?)),
                "-p" | "--package" => packages.push(find(value()?, workspace)?),
                _ => rest.push(word.to_owned()),
            }
        }
        // A test that is asked for by name or by crate runs in whatever tier it is.
        let names_tests = !packages.is_empty() || has_filter(&rest);
        let suite = chosen.unwrap_or(if names_tests { Suite::All } else { Suite::Short });
        if suite == Suite::Ecosystem {
            ensure!(packages.is_empty(), "--ecosystem cannot be combined with -p");
            packages.push(find(CLUSTER_CRATE, workspace)?);
        }
        Ok(Self { suite, packages, rest })
    }

    /// Whether the crate with this short name is selected.
    pub fn includes(&self, name: &str) -> bool {
        self.packages.is_empty() || self.packages.iter().any(|package| package.name == name)
    }

    /// Whether the checks of scripts, the dashboard and dependencies run too.
    pub fn runs_linters(&self) -> bool {
        matches!(self.suite, Suite::Short | Suite::All) && self.packages.is_empty()
    }

    /// nextest's filters do not apply to doc tests, so a filter leaves them all out.
    pub fn runs_doc_tests(&self) -> bool {
        matches!(self.suite, Suite::Short | Suite::All | Suite::Quick) && !has_filter(&self.rest)
    }

    pub fn needs_root(&self) -> bool {
        self.runs_all_of(&NODE_CRATES) || self.runs_all_of(&[FUSE_CRATE])
    }

    /// Whether one of `crates` is selected with the tests that `--quick` omits.
    fn runs_all_of(&self, crates: &[&str]) -> bool {
        self.suite != Suite::Quick && crates.iter().any(|name| self.includes(name))
    }

    pub fn tools(&self) -> Vec<&'static Tool> {
        let mut needed = vec![&tools::NATS_SERVER, &tools::NEXTEST, &tools::TIME_ZONES];
        if self.suite == Suite::Ecosystem {
            return [
                &needed,
                tools::SANDBOX,
                tools::NODE_TESTS,
                tools::CLUSTER_TESTS,
                tools::LONG_TESTS,
                tools::ECOSYSTEM_TESTS,
            ]
            .concat();
        }
        if self.runs_all_of(&NODE_CRATES) {
            needed.extend([tools::SANDBOX, tools::NODE_TESTS].concat());
        }
        if self.runs_all_of(&[CLUSTER_CRATE]) {
            needed.extend([tools::FAULTS, tools::CLUSTER_TESTS].concat());
            if self.suite != Suite::Short {
                needed.extend(tools::LONG_TESTS);
            }
        }
        if self.runs_linters() {
            needed.extend(tools::CHECKS);
        }
        needed
    }

    /// Cargo's arguments for the build. Built together, binaries and tests share one set of dependencies.
    pub fn build(&self) -> Vec<&str> {
        let binaries = self.runs_all_of(&[CLUSTER_CRATE]).then_some("--bins");
        ["build", "--tests"].into_iter().chain(binaries).chain(self.scope()).collect()
    }

    /// Cargo's arguments for the run. `threads` applies unless the command line has its own.
    pub fn nextest<'b>(&'b self, configuration: &'b str, threads: &'b str) -> Vec<&'b str> {
        let has_threads = self.rest.iter().any(|word| word.starts_with("--test-threads") || word.starts_with("-j"));
        let profile = (self.suite != Suite::All).then_some(["--profile", self.suite.profile()]);
        let options = profile.into_iter().flatten().chain((!has_threads).then_some(threads));
        let rest = self.rest.iter().map(String::as_str);
        ["nextest", "run", configuration].into_iter().chain(self.scope()).chain(options).chain(rest).collect()
    }

    fn scope(&self) -> Vec<&str> {
        if self.packages.is_empty() {
            return vec!["--workspace"];
        }
        let named = self.packages.iter().map(|package| package.full_name.as_str());
        let binaries = self.runs_all_of(&[CLUSTER_CRATE]).then_some("kubus");
        named.chain(binaries).chain([features::CRATE]).flat_map(|name| ["-p", name]).collect()
    }
}

/// Whether nextest's arguments have a part of a test's name, or a filterset.
fn has_filter(arguments: &[String]) -> bool {
    let previous_words = std::iter::once("").chain(arguments.iter().map(String::as_str));
    arguments.iter().zip(previous_words).any(|(word, previous)| {
        let is_name = !word.starts_with('-') && !OPTIONS_WITH_VALUE.contains(&previous);
        is_name || word.starts_with("-E") || word.starts_with("--filter")
    })
}

fn find<'a>(name: &str, workspace: &'a [Package]) -> anyhow::Result<&'a Package> {
    workspace.iter().find(|package| package.name == name || package.full_name == name).with_context(|| {
        let names: Vec<&str> = workspace.iter().map(|package| package.name.as_str()).collect();
        format!("there is no crate {name}; choose from: {}", names.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The build, the run and whether they need root.
    fn plan(line: &str) -> anyhow::Result<(String, String, bool)> {
        let workspace = ["kubus-cli", "kubus-tests"].map(|name| Package::parse(&json!({"name": name})));
        let selection = Selection::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>(), &workspace)?;
        Ok((selection.build().join(" "), selection.nextest("--config-file=c", "-j3").join(" "), selection.needs_root()))
    }

    #[test]
    fn a_package_is_built_and_run_alone() {
        let scope = "-p kubus-cli -p kubus-features";
        for line in ["-p cli", "-pcli", "-p=cli", "--package kubus-cli", "--package=cli"] {
            let expected =
                (format!("build --tests {scope}"), format!("nextest run --config-file=c {scope} -j3"), false);
            assert_eq!(plan(line).expect("valid"), expected, "{line}");
        }
    }

    #[test]
    fn cluster_tests_get_the_binaries_and_need_root() {
        let filter = "--filterset=kind(test) & test(/^hosts::/) cut -j1";
        for (line, scope) in [
            ("--test hosts cut -j1", "--workspace"),
            ("--test=hosts -p tests cut -j1", "-p kubus-tests -p kubus -p kubus-features"),
        ] {
            let expected = (
                format!("build --tests --bins {scope}"),
                format!("nextest run --config-file=c {scope} {filter}"),
                true,
            );
            assert_eq!(plan(line).expect("valid"), expected, "{line}");
        }
    }

    #[test]
    fn quick_tests_need_no_root() {
        let (_, run, needs_root) = plan("--quick").expect("valid");
        assert_eq!((run.as_str(), needs_root), ("nextest run --config-file=c --workspace --profile quick -j3", false));
    }

    #[test]
    fn ecosystem_tests_are_cluster_tests_with_their_own_profile() {
        let scope = "-p kubus-tests -p kubus -p kubus-features";
        let run = format!("nextest run --config-file=c {scope} --profile ecosystem -j3 spark");
        assert_eq!(plan("--ecosystem spark").expect("valid"), (format!("build --tests --bins {scope}"), run, true));
    }

    #[test]
    fn only_a_filter_a_crate_or_a_flag_leaves_the_short_tier() {
        let workspace = [Package::parse(&json!({"name": "kubus-tests"}))];
        for (line, suite, runs_linters, runs_doc_tests) in [
            ("", Suite::Short, true, true),
            ("-j 1 --no-capture", Suite::Short, true, true),
            ("--no-capture generated_kustomizations", Suite::All, true, false),
            ("-Etest(cut)", Suite::All, true, false),
            ("--test hosts", Suite::All, true, false),
            ("-p tests", Suite::All, false, true),
            ("--all", Suite::All, true, true),
            ("--long", Suite::Long, false, false),
            ("--nightly hosts", Suite::Nightly, false, false),
        ] {
            let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let selection = Selection::parse(&arguments, &workspace).expect("valid");
            let actual = (selection.suite, selection.runs_linters(), selection.runs_doc_tests());
            assert_eq!(actual, (suite, runs_linters, runs_doc_tests), "{line}");
        }
    }

    #[test]
    fn a_bad_name_or_combination_is_an_error() {
        for (line, message) in [
            ("--test", "--test needs a name"),
            ("-p clu", "there is no crate clu; choose from: cli, tests"),
            ("--ecosystem --quick", "choose one of --all, --long, --nightly, --quick and --ecosystem"),
            ("-p cli --ecosystem", "--ecosystem cannot be combined with -p"),
        ] {
            assert_eq!(plan(line).expect_err(line).to_string(), message);
        }
    }
}
