//! Compares the public Rust API with the signatures of every release, which `xtask/api` lists.

mod compare;
mod index;
mod rustdoc;
mod signatures;
#[cfg(test)]
mod tests;
mod types;

pub use rustdoc::{RUSTDOC_OUTPUT, note_rustdoc_call};

use crate::build;
use anyhow::ensure;
use compare::Api;
use std::fs;
use std::path::PathBuf;

/// Lists the signatures that a later release has already changed.
const SUPERSEDED: &str = "superseded.txt";

/// Fails if a program written against a release might no longer compile.
pub fn check() -> anyhow::Result<()> {
    let api = Api::new(&rustdoc::describe_workspace()?);
    let superseded = fs::read_to_string(directory().join(SUPERSEDED))?;
    let mut is_compatible = true;
    for (version, signatures) in releases()? {
        let mut broken = api.missing(&signatures);
        broken.retain(|signature| !superseded.lines().any(|line| line == signature));
        eprintln!("{version}: {} of its {} signatures are broken", broken.len(), signatures.lines().count());
        for signature in &broken {
            eprintln!("  was: {signature}\n  now: {}", api.successor(signature).unwrap_or("gone"));
        }
        is_compatible &= broken.is_empty();
    }
    ensure!(is_compatible, "the API is not compatible; see \"Compatibility\" in CONTRIBUTING.md");
    Ok(())
}

/// Writes the signatures that no earlier release has.
pub fn record() -> anyhow::Result<()> {
    let file = directory().join(concat!(env!("CARGO_PKG_VERSION"), ".txt"));
    ensure!(!file.exists(), "{} exists; delete it if that version is not released yet", file.display());
    let api = Api::new(&rustdoc::describe_workspace()?);
    let earlier: String = releases()?.into_iter().map(|(_, signatures)| signatures).collect();
    fs::write(&file, api.added_since(&earlier))?;
    eprintln!("Wrote {}", file.display());
    Ok(())
}

fn directory() -> PathBuf {
    build::root().join("xtask/api")
}

/// Each release's version and list.
fn releases() -> anyhow::Result<Vec<(String, String)>> {
    let mut releases = Vec::new();
    for entry in fs::read_dir(directory())? {
        let file = entry?.path();
        if !file.ends_with(SUPERSEDED) {
            let version = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            releases.push((version, fs::read_to_string(file)?));
        }
    }
    releases.sort();
    Ok(releases)
}
