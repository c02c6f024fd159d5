//! Runs cargo and other programs, and knows where what they build is.

use anyhow::{Context, bail};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The Rust version that releases are built and linted with.
const TOOLCHAIN: &str = env!("CARGO_PKG_RUST_VERSION");
/// See `docs/reference/benchmarks.md`.
const TRIAL_BUILD_MINUTES: u32 = 8;
const RELEASE_BUILD_MINUTES: u32 = 20;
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

/// Waits until no other xtask holds the lock `name`, and holds it until the file is dropped.
pub fn lock(name: &str) -> anyhow::Result<std::fs::File> {
    let directory = target().join("locks");
    std::fs::create_dir_all(&directory)?;
    let file = std::fs::File::create(directory.join(name))?;
    if file.try_lock().is_err() {
        eprintln!("Waiting for another xtask, which holds the lock {name}");
        file.lock()?;
    }
    Ok(file)
}

/// Builds a `kubus` that is hardly optimized, for a first cluster, and returns its directory.
pub fn trial() -> anyhow::Result<PathBuf> {
    eprintln!("Building Kubus. The first build takes about {TRIAL_BUILD_MINUTES} minutes on 2 cores");
    cargo(&["build", "--profile", "trial", "--package", "kubus"])?;
    Ok(target().join("trial"))
}

/// Builds an optimized `kubus`, and returns its directory.
pub fn release() -> anyhow::Result<PathBuf> {
    eprintln!("Building the release. The first build takes about {RELEASE_BUILD_MINUTES} minutes on 2 cores");
    cargo(&["build", "--release", "--package", "kubus"])?;
    Ok(target().join("release"))
}

/// The same with the benchmarks.
pub fn benchmarks() -> anyhow::Result<PathBuf> {
    // In one command, the benchmarks' library features would apply to `kubus` too, and cargo would compile it again.
    let directory = release()?;
    cargo(&["build", "--release", "--package", "kubus-bench"])?;
    Ok(directory)
}

/// Builds the binaries of `packages` exactly as the tests do, and returns their directory.
pub fn development(packages: &[&str]) -> anyhow::Result<PathBuf> {
    // With examples, of which there are none, the libraries get the features that they have in tests.
    let mut arguments = vec!["build", "--bins", "--examples", "-p", crate::features::CRATE];
    arguments.extend(packages.iter().flat_map(|package| ["-p", package]));
    strict_cargo(&arguments)?;
    Ok(target().join("debug"))
}

/// Builds the cluster tests as the suite does, and returns their binary.
pub fn cluster_tests() -> anyhow::Result<PathBuf> {
    let log = target().join("cluster-tests.jsonl");
    let arguments = ["build", "--test=integration", "--message-format=json-render-diagnostics"];
    let mut cargo = strict_command(&[&arguments[..], &["-p", "kubus-tests", "-p", crate::features::CRATE]].concat())?;
    run(cargo.stdout(std::fs::File::create(&log)?))?;
    let text = std::fs::read_to_string(log)?;
    let mut messages = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let artifact = messages.find(|message| message["target"]["name"] == "integration").unwrap_or_default();
    artifact["executable"].as_str().map(PathBuf::from).context("cargo named no binary of the cluster tests")
}

/// Runs cargo in the project, with the tools that were installed for it in `PATH`.
pub fn cargo(arguments: &[&str]) -> anyhow::Result<()> {
    eprintln!("+ cargo {}", arguments.join(" "));
    run(Command::new(cargo_binary()).args(arguments))
}

/// The same with clippy as the compiler of the workspace's crates. A separate `cargo clippy` would compile everything
/// twice.
pub fn strict_cargo(arguments: &[&str]) -> anyhow::Result<()> {
    run(&mut strict_command(arguments)?)
}

/// The command that [`strict_cargo`] runs.
pub fn strict_command(arguments: &[&str]) -> anyhow::Result<Command> {
    eprintln!("+ cargo {}    # with clippy as the compiler", arguments.join(" "));
    let cargo = cargo_binary();
    let checker = cargo.with_file_name("clippy-driver");
    if !checker.exists() {
        bail!("no clippy beside {}; install it with: rustup component add clippy", cargo.display());
    }
    let lints = if is_release_toolchain(&cargo_version()?) {
        CLIPPY_ARGUMENTS
    } else {
        eprintln!("This is not Rust {TOOLCHAIN}, so warnings are not errors");
        ""
    };
    let checker = [("RUSTC_WORKSPACE_WRAPPER", checker.as_os_str()), ("CLIPPY_ARGS", lints.as_ref())];
    let mut command = Command::new(cargo);
    command.args(arguments).envs(checker);
    Ok(command)
}

/// The cargo that started xtask.
pub fn cargo_binary() -> PathBuf {
    std::env::var_os("CARGO").map_or_else(|| "cargo".into(), PathBuf::from)
}

/// What `cargo --version` prints.
pub fn cargo_version() -> anyhow::Result<String> {
    kubus_testbed::command::output(Command::new(cargo_binary()).arg("--version"))
}

/// Another toolchain has other lints, which must not fail the suite.
fn is_release_toolchain(cargo_version: &str) -> bool {
    cargo_version.starts_with(&format!("cargo {TOOLCHAIN}."))
}

/// Runs a program to its end.
pub fn run(command: &mut Command) -> anyhow::Result<()> {
    let path = std::env::join_paths(super::tools::search_path())?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_workflow_uses_the_release_toolchain() {
        let workflow = std::fs::read_to_string(root().join(".github/workflows/build.yml")).expect("the workflow");
        let version = workflow.lines().find_map(|line| line.trim().strip_prefix("RUSTUP_TOOLCHAIN: "));
        assert!(is_release_toolchain(&format!("cargo {} (f2d3ce0bd)", version.expect("a toolchain"))));
        assert!(!is_release_toolchain("cargo 1.94.1 (29ea6fb6a)"));
    }
}
