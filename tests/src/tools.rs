//! Programs that `cargo xtask test` installs for the tests, and where they are.

use crate::cluster::program;
use std::path::{Path, PathBuf};

/// Folders with programs: that of the project's tools, then those in `PATH`.
fn folders() -> Vec<PathBuf> {
    let kubus = program("kubus");
    let tools = kubus.ancestors().nth(2).map(|target| target.join("tools"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    tools.into_iter().chain(std::env::split_paths(&path)).collect()
}

/// A program by its name.
pub fn find(name: &str) -> Option<PathBuf> {
    folders().into_iter().map(|folder| folder.join(name)).find(|file| file.is_file())
}

/// Every program whose name is `family` with a version behind it (`kubectl-1.36`), the newest first.
pub fn versions(family: &str) -> Vec<(String, PathBuf)> {
    let mut found: Vec<(Vec<u32>, String, PathBuf)> = Vec::new();
    for entry in folders().iter().filter_map(|folder| std::fs::read_dir(folder).ok()).flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let version = name.strip_prefix(family).and_then(|rest| rest.strip_prefix('-'));
        let Some(version) = version.and_then(|v| v.split('.').map(|part| part.parse().ok()).collect()) else {
            continue;
        };
        if found.iter().all(|(known, ..)| *known != version) {
            found.push((version, name, entry.path()));
        }
    }
    found.sort();
    found.into_iter().rev().map(|(_, name, path)| (name, path)).collect()
}

/// The folder with the Python client, for `PYTHONPATH`.
pub fn python_client() -> Option<PathBuf> {
    folders()
        .into_iter()
        .map(|folder| folder.join("python"))
        .find(|folder| Path::new(folder).join("kubernetes").is_dir())
}

/// A tool by its name; panics if it is not installed.
#[track_caller]
pub fn require(name: &str) -> PathBuf {
    let found = find(name);
    crate::require::that(name, found.is_some());
    found.unwrap_or_default()
}
