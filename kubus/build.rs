//! Finds the commit that is built. Only this crate knows it, so that a new commit recompiles no other.

use std::path::Path;
use std::process::Command;

/// The files of a repository that can move `HEAD`. The current branch has no file of its own while it is packed.
const REFERENCES: [&str; 4] = ["HEAD", "refs/heads", "packed-refs", "reftable"];

fn main() {
    println!("cargo::rerun-if-changed=COMMIT");
    println!("cargo::rustc-env=KUBUS_COMMIT={}", from_archive().or_else(from_clone).unwrap_or_default());
}

/// `git archive` replaces the placeholder in this file.
fn from_archive() -> Option<String> {
    let text = std::fs::read_to_string("COMMIT").ok()?;
    (!text.starts_with('$')).then(|| text.trim().to_owned())
}

fn from_clone() -> Option<String> {
    // Otherwise git would name the commit of a repository that merely contains the sources.
    if !Path::new("../.git").exists() {
        return None;
    }
    let paths = REFERENCES.iter().filter_map(|name| git(&["rev-parse", "--git-path", name]));
    // Cargo treats a missing file as changed in every build.
    for path in paths.filter(|path| Path::new(path).exists()) {
        println!("cargo::rerun-if-changed={path}");
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
