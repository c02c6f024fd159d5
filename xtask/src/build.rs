//! Runs cargo and other programs, and knows where what they build is.

use anyhow::{Context, bail};
use std::path::{Path, PathBuf};
use std::process::Command;

/// How programs are built.
#[derive(Clone, Copy)]
pub enum Profile {
    /// For tests.
    Dev,
    /// For use, without what tests and measures them.
    Use,
    /// For measuring, optimized as far as can be.
    Dist,
}

/// What `cargo clippy -- -D warnings` says to its compiler.
const CLIPPY_ARGUMENTS: &str = "-Dwarnings__CLIPPY_HACKERY__";

/// The top folder of the project.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().map(Path::to_path_buf).unwrap_or_default()
}

/// Where cargo puts what it builds.
pub fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Builds every program and gives their folder.
pub fn programs(profile: Profile) -> anyhow::Result<PathBuf> {
    match profile {
        Profile::Dev => cargo(&["build", "--workspace", "--bins"])?,
        Profile::Use => cargo(&["build", "--release", "--package", "kubus"])?,
        Profile::Dist => cargo(&["build", "--profile", "dist", "--workspace", "--bins"])?,
    }
    Ok(target().join(match profile {
        Profile::Dev => "debug",
        Profile::Use => "release",
        Profile::Dist => "dist",
    }))
}

/// Runs cargo in the project, with the tools that were installed for it in `PATH`.
pub fn cargo(arguments: &[&str]) -> anyhow::Result<()> {
    eprintln!("+ cargo {}", arguments.join(" "));
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    run(Command::new(cargo).args(arguments))
}

/// The same, with the compiler that looks at the project's own code as clippy does and takes no warning: checking and building
/// apart would read everything twice, which is six minutes of a cold run on two cores.
pub fn strict_cargo(arguments: &[&str]) -> anyhow::Result<()> {
    eprintln!("+ cargo {}    # by clippy, without warnings", arguments.join(" "));
    let cargo = std::env::var_os("CARGO").map_or_else(|| "cargo".into(), PathBuf::from);
    let checker = cargo.with_file_name("clippy-driver");
    if !checker.exists() {
        bail!("no clippy beside {}; install it with: rustup component add clippy", cargo.display());
    }
    let checker = [("RUSTC_WORKSPACE_WRAPPER", checker.as_os_str()), ("CLIPPY_ARGS", CLIPPY_ARGUMENTS.as_ref())];
    run(Command::new(cargo).args(arguments).envs(checker))
}

/// Runs a program to its end.
pub fn run(command: &mut Command) -> anyhow::Result<()> {
    let tools = super::tools::folder();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths(std::iter::once(tools).chain(std::env::split_paths(&path)))?;
    // Cargo tells xtask which package it is of. Build scripts would take that for a change of their own surroundings, and
    // a build by hand after one from here would begin with cryptography from its first line.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CARGO_")) {
        let own = ["CARGO_MANIFEST", "CARGO_PKG", "CARGO_CRATE", "CARGO_BIN", "CARGO_PRIMARY"];
        if own.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    let status = command.current_dir(root()).env("PATH", path).status();
    let status = status.with_context(|| format!("cannot run {:?}", command.get_program()))?;
    if !status.success() {
        bail!("{:?} failed: {status}", command.get_program());
    }
    Ok(())
}
