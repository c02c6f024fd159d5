//! Finds the crates whose tests a change can affect.

use super::selection::CLUSTER_CRATES;
use crate::build;
use crate::layers::Package;
use anyhow::Context;
use kubus_testbed::command::output;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The crates whose tests read the manual.
const MANUAL_READERS: [&str; 7] = ["api", "apiserver", "cli", "host", "proto", "tests", "xtask"];

/// The files that differ from where this branch left `revision`, and the untracked ones.
pub fn files_since(revision: &str) -> anyhow::Result<Vec<PathBuf>> {
    let git = |arguments: &[&str]| output(Command::new("git").args(arguments).current_dir(build::root()));
    let changed = git(&["diff", "--name-only", "--no-renames", "-z", "--merge-base", revision, "--"])
        .with_context(|| format!("--changed needs a git clone that has the revision {revision:?}"))?;
    let untracked = git(&["ls-files", "--others", "--exclude-standard", "-z"])?;
    let names = changed.split_terminator('\0').chain(untracked.split_terminator('\0'));
    Ok(names.map(|name| build::root().join(name)).collect())
}

/// The crates that hold `files`, and those that depend on them. A file of no crate affects all.
pub fn affected<'a>(files: &[PathBuf], workspace: &'a [Package]) -> Vec<&'a Package> {
    let mut tested = BTreeSet::new();
    let mut rebuilt = Vec::new();
    for file in files {
        match owner(file, workspace) {
            Some(package) if file.starts_with(package.directory.join("tests")) => {
                tested.extend([package.name.as_str()])
            }
            Some(package) => rebuilt.push(package),
            None if file.extension().is_some_and(|extension| extension == "md") => tested.extend(MANUAL_READERS),
            None => return workspace.iter().collect(),
        }
    }
    let mut visited = BTreeSet::new();
    while let Some(package) = rebuilt.pop() {
        if visited.insert(package.name.as_str()) {
            let name = &package.full_name;
            rebuilt.extend(workspace.iter().filter(|user| user.dependencies.contains(name)));
            let test_users = workspace.iter().filter(|user| user.test_dependencies.contains(name));
            tested.extend(test_users.map(|user| user.name.as_str()));
        }
    }
    // Cargo does not know that they start its binary.
    if visited.contains("kubus") {
        tested.extend(CLUSTER_CRATES);
    }
    tested.extend(visited);
    workspace.iter().filter(|package| tested.contains(package.name.as_str())).collect()
}

/// The innermost crate around `file`.
fn owner<'a>(file: &Path, workspace: &'a [Package]) -> Option<&'a Package> {
    let around = workspace.iter().filter(|package| file.starts_with(&package.directory));
    around.max_by_key(|package| package.directory.components().count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_selects_its_crate_its_users_and_the_cluster_tests() {
        let workspace = crate::layers::packages().expect("the workspace");
        let names = |file: &str| {
            let packages = affected(&[build::root().join(file)], &workspace);
            Vec::from_iter(packages.iter().map(|package| package.name.as_str()).collect::<BTreeSet<_>>())
        };
        let controllers = ["contracts", "controllers", "fuzz", "kubus", "simulation", "tests"];
        assert_eq!(names("controllers/src/job/mod.rs"), controllers);
        assert_eq!(names("controllers/acme/src/deleted.rs"), [&["acme"], &controllers[..]].concat());
        assert_eq!(names("apiserver/tests/admission.rs"), ["apiserver"]);
        assert_eq!(names("docs/workloads/ingress.md"), MANUAL_READERS);
        assert_eq!(names("Cargo.lock").len(), workspace.len());
        assert!(affected(&[], &workspace).is_empty());
    }
}
