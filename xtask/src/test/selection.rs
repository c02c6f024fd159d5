//! Decides from the arguments of `cargo xtask test` what is installed, built and run.

use super::suite::Suite;
use crate::features;
use crate::layers::Package;
use crate::tools::{self, Tool};
use anyhow::{Context, ensure};

/// The crate of the cluster tests.
const CLUSTER_CRATE: &str = "tests";
/// The crates whose tests start the binaries of `kubus`.
pub const CLUSTER_CRATES: [&str; 2] = [CLUSTER_CRATE, "contracts"];
/// The crates with tests that use Docker or QEMU.
const NODE_CRATES: [&str; 4] = [CLUSTER_CRATE, "contracts", "nodeagent", "runtime"];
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
    pub packages: Vec<&'a Package>,
    /// The revision of `--changed`.
    pub changed_since: Option<String>,
    /// Whether a lacking privilege is no error. It is one for a tier that was asked for by its flag.
    pub may_leave_out: bool,
    /// The arguments for nextest.
    pub rest: Vec<String>,
}

/// Crates that are built and tested together.
pub struct Stage<'a> {
    /// Cargo's arguments that select them.
    pub scope: Vec<&'a str>,
    has_binaries: bool,
}

impl<'a> Stage<'a> {
    fn new(packages: impl IntoIterator<Item = &'a str>, has_binaries: bool) -> Self {
        let named = packages.into_iter().filter(|name| !["kubus", features::CRATE].contains(name));
        let all = named.chain(has_binaries.then_some("kubus")).chain([features::CRATE]);
        Self { scope: all.flat_map(|name| ["-p", name]).collect(), has_binaries }
    }

    /// Cargo's arguments for the build. Built together, binaries and tests share one set of dependencies.
    pub fn build(&self) -> Vec<&'a str> {
        ["build", "--tests"]
            .into_iter()
            .chain(self.has_binaries.then_some("--bins"))
            .chain(self.scope.clone())
            .collect()
    }
}

impl<'a> Selection<'a> {
    /// Reads arguments in the style of `cargo test`. `--test NAME` selects the module `NAME` of the integration binaries.
    pub fn parse(arguments: &[String], workspace: &'a [Package]) -> anyhow::Result<Self> {
        let mut chosen = None;
        let mut packages = Vec::new();
        let mut files = Vec::new();
        let mut changed_since = None;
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
                "--changed" => changed_since = Some(attached.unwrap_or("HEAD").to_owned()),
                "--test" => files.push(value()?),
                "-p" | "--package" => packages.push(find(value()?, workspace)?),
                _ => rest.push(word.to_owned()),
            }
        }
        rest.splice(..0, files.iter().map(|file| format!("--filterset=kind(test) & test(/^{file}::/)")));
        if packages.is_empty() && chosen != Some(Suite::Ecosystem) {
            packages.extend(workspace.iter().filter(|package| files.iter().any(|file| has_test_file(package, file))));
        }
        // A test that is asked for by name or by crate runs in whatever tier it is.
        let names_tests = !packages.is_empty() || !filters(&rest).is_empty();
        let suite = chosen.unwrap_or(if names_tests { Suite::All } else { Suite::Short });
        if suite == Suite::Ecosystem {
            ensure!(packages.is_empty(), "--ecosystem cannot be combined with -p");
            packages.push(find(CLUSTER_CRATE, workspace)?);
        }
        ensure!(
            changed_since.is_none() || packages.is_empty(),
            "--changed cannot be combined with -p, --test or --ecosystem"
        );
        Ok(Self { suite, packages, changed_since, may_leave_out: chosen.is_none(), rest })
    }

    /// Whether the crate with this short name is selected.
    pub fn includes(&self, name: &str) -> bool {
        self.packages.is_empty() || self.packages.iter().any(|package| package.name == name)
    }

    /// Whether the checks of scripts, the dashboard and dependencies run too.
    pub fn runs_linters(&self) -> bool {
        matches!(self.suite, Suite::Long | Suite::All) && self.packages.is_empty() && self.filters().is_empty()
    }

    /// nextest's filters do not apply to doc tests, so a filter leaves them all out.
    pub fn runs_doc_tests(&self) -> bool {
        matches!(self.suite, Suite::Short | Suite::All | Suite::Quick) && self.filters().is_empty()
    }

    /// Those of nextest's arguments that select tests.
    pub fn filters(&self) -> Vec<&str> {
        filters(&self.rest)
    }

    /// Whether one of `crates` is selected with the tests that `--quick` omits.
    fn runs_all_of(&self, crates: &[&str]) -> bool {
        self.suite != Suite::Quick && crates.iter().any(|name| self.includes(name))
    }

    pub fn tools(&self, has_sandbox: bool) -> Vec<&'static Tool> {
        let has_nodes = has_sandbox && self.runs_all_of(&NODE_CRATES);
        let has_hosts = has_sandbox && self.runs_all_of(&[CLUSTER_CRATE]);
        let is_long = self.suite != Suite::Short;
        let groups: [(&[&Tool], bool); 10] = [
            (&[&tools::NATS_SERVER, &tools::NEXTEST, &tools::TIME_ZONES], true),
            (tools::CLUSTER_TESTS, self.runs_all_of(&CLUSTER_CRATES)),
            (tools::SANDBOX, has_nodes),
            (tools::NODE_TESTS, has_nodes),
            (tools::LONG_NODE_TESTS, has_nodes && is_long),
            (tools::SANDBOXED_TESTS, has_hosts),
            (tools::FAULTS, has_hosts && is_long),
            (tools::LONG_TESTS, has_hosts && is_long),
            (tools::ECOSYSTEM_TESTS, self.suite == Suite::Ecosystem),
            (tools::CHECKS, self.runs_linters()),
        ];
        groups.into_iter().filter(|(_, is_needed)| *is_needed).flat_map(|(group, _)| group.iter().copied()).collect()
    }

    /// Cargo's arguments that check the formatting of the selected crates.
    pub fn rustfmt(&self) -> Vec<&str> {
        let named = self.names().flat_map(|name| ["-p", name]);
        ["fmt", "--check"].into_iter().chain(self.packages.is_empty().then_some("--all")).chain(named).collect()
    }

    /// The cluster tests mostly wait. In the short tier they are a stage of their own, beside which the second is built.
    pub fn stages(&self) -> (Stage<'a>, Option<Stage<'a>>) {
        let is_split = self.suite == Suite::Short && self.includes(CLUSTER_CRATE) && self.packages.len() != 1;
        if is_split {
            let others = if self.packages.is_empty() {
                Stage { scope: vec!["--workspace", "--exclude=kubus", "--exclude=kubus-tests"], has_binaries: false }
            } else {
                Stage::new(self.names().filter(|name| *name != "kubus-tests"), false)
            };
            return (Stage::new(["kubus-tests"], true), Some(others));
        }
        let has_binaries = self.runs_all_of(&CLUSTER_CRATES) || self.names().any(|name| name == "kubus");
        if self.packages.is_empty() {
            return (Stage { scope: vec!["--workspace"], has_binaries }, None);
        }
        (Stage::new(self.names(), has_binaries), None)
    }

    fn names(&self) -> impl Iterator<Item = &'a str> {
        self.packages.iter().map(|package| package.full_name.as_str())
    }
}

/// The parts of tests' names and the filtersets among nextest's arguments.
fn filters(arguments: &[String]) -> Vec<&str> {
    let words = || arguments.iter().map(String::as_str);
    let is_filter = |(word, previous): &(&str, &str)| {
        let is_name = !word.starts_with('-') && !OPTIONS_WITH_VALUE.contains(previous);
        is_name || word.starts_with("-E") || word.starts_with("--filter")
    };
    words().zip(std::iter::once("").chain(words())).filter(is_filter).map(|(word, _)| word).collect()
}

fn has_test_file(package: &Package, module: &str) -> bool {
    let path = package.directory.join("tests").join(module.replace("::", "/"));
    path.with_extension("rs").exists() || path.join("mod.rs").exists()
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

    /// The builds, and then the profile and the arguments of nextest.
    fn plan(line: &str) -> anyhow::Result<Vec<String>> {
        let workspace = ["cli", "tests"].map(|name| {
            let manifest = crate::build::root().join(name).join("Cargo.toml");
            Package::parse(&json!({"name": format!("kubus-{name}"), "manifest_path": manifest}))
        });
        let selection = Selection::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>(), &workspace)?;
        let (first, second) = selection.stages();
        let builds = [first].into_iter().chain(second).map(|stage| stage.build().join(" "));
        Ok(builds.chain([selection.suite.profile().to_owned()]).chain(selection.rest).collect())
    }

    const CLUSTER_BUILD: &str = "build --tests --bins -p kubus-tests -p kubus -p kubus-features";

    #[test]
    fn a_package_is_built_and_run_alone() {
        for line in ["-p cli", "-pcli", "-p=cli", "--package kubus-cli", "--package=cli"] {
            assert_eq!(plan(line).expect(line), ["build --tests -p kubus-cli -p kubus-features", "default"]);
        }
    }

    #[test]
    fn file_of_cluster_tests_builds_only_its_crate_and_the_binaries() {
        let filter = "--filterset=kind(test) & test(/^hosts::/)";
        for line in ["--test hosts cut -j1", "--test=hosts -p tests cut -j1"] {
            assert_eq!(plan(line).expect(line), [CLUSTER_BUILD, "default", filter, "cut", "-j1"]);
        }
    }

    #[test]
    fn short_tier_builds_the_cluster_tests_first() {
        let others = "build --tests --workspace --exclude=kubus --exclude=kubus-tests";
        assert_eq!(plan("").expect("valid"), [CLUSTER_BUILD, others, "short"]);
    }

    #[test]
    fn quick_tests_need_no_binaries() {
        assert_eq!(plan("--quick").expect("valid"), ["build --tests --workspace", "quick"]);
    }

    #[test]
    fn ecosystem_tests_are_cluster_tests_with_their_own_profile() {
        assert_eq!(plan("--ecosystem spark").expect("valid"), [CLUSTER_BUILD, "ecosystem", "spark"]);
    }

    #[test]
    fn only_a_filter_a_crate_or_a_flag_leaves_the_short_tier() {
        let workspace = [Package::parse(&json!({"name": "kubus-tests"}))];
        for (line, suite, runs_linters, runs_doc_tests) in [
            ("", Suite::Short, false, true),
            ("-j 1 --no-capture", Suite::Short, false, true),
            ("--no-capture generated_kustomizations", Suite::All, false, false),
            ("-Etest(cut)", Suite::All, false, false),
            ("--test hosts", Suite::All, false, false),
            ("-p tests", Suite::All, false, true),
            ("--changed=main", Suite::Short, false, true),
            ("--all", Suite::All, true, true),
            ("--long", Suite::Long, true, false),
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
            ("-p cli --changed", "--changed cannot be combined with -p, --test or --ecosystem"),
            ("-p cli --ecosystem", "--ecosystem cannot be combined with -p"),
        ] {
            assert_eq!(plan(line).expect_err(line).to_string(), message);
        }
    }
}
