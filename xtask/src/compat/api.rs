//! Compares the public API of every library with the last release.

use super::{cached, merge, released_cargo};
use crate::{build, tools};
use anyhow::Context;
use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Makes xtask act as rustdoc, and names the directory for its output.
pub const RUSTDOC_OUTPUT: &str = "KUBUS_RUSTDOC_OUTPUT";
const JSON_FLAGS: &str =
    "-Zunstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow";
const DOC_TESTS: [&str; 3] = ["test", "--doc", "--workspace"];
const MERGED: &str = "workspace.json";

/// Fails if a program written against the last release might no longer compile.
pub fn check() -> anyhow::Result<()> {
    tools::ensure(&[&tools::SEMVER_CHECKS])?;
    // The format of rustdoc's JSON changes with the toolchain.
    let name = format!("api-{}", build::cargo_version()?.split(' ').nth(1).unwrap_or_default());
    let current = build::target().join("compat/api");
    _ = fs::remove_dir_all(&current);
    // Cargo runs rustdoc for one crate at a time, which would leave a core idle.
    let released = std::thread::scope(|scope| {
        let released = scope.spawn(|| cached(&name, describe_release));
        let described = build::strict_command(&DOC_TESTS).and_then(|doc_tests| describe(doc_tests, &current));
        described.and(released.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;

    let mut command = Command::new("cargo-semver-checks");
    command.args(["semver-checks", "--release-type=minor", "--baseline-rustdoc"]).arg(released.join(MERGED));
    build::run(command.arg("--current-rustdoc").arg(current.join(MERGED)))
        .context("the API is not compatible; see \"Compatibility\" in CONTRIBUTING.md")
}

fn describe_release(directory: &Path) -> anyhow::Result<()> {
    let mut doc_tests = released_cargo(&DOC_TESTS)?;
    // Cargo keeps the output of each wrapper apart, so the upgrade check never links these libraries.
    doc_tests.env("RUSTC_WORKSPACE_WRAPPER", build::root().join("xtask/src/compat/without-code.sh"));
    describe(doc_tests, directory)
}

/// Writes the API of a workspace to `directory`. `cargo doc` would first check every dependency again. Doc tests use the
/// development build, so cargo runs those, with xtask in the place of rustdoc.
fn describe(mut doc_tests: Command, directory: &Path) -> anyhow::Result<()> {
    // Not `current_exe`, which names a deleted file once a test run beside this one has replaced the binary.
    let xtask = build::target().join("debug/xtask");
    build::run(doc_tests.env("RUSTDOC", xtask).env(RUSTDOC_OUTPUT, directory))?;
    let mut crates = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "json") {
            crates.push(serde_json::from_slice(&fs::read(&path)?)?);
            fs::remove_file(path)?;
        }
    }
    Ok(fs::write(directory.join(MERGED), merge::merge(crates).to_string())?)
}

/// Runs rustdoc with the arguments of a doc test, but for JSON.
pub fn rustdoc(directory: &OsStr) -> anyhow::Result<()> {
    let mut command = Command::new(build::cargo_binary().with_file_name("rustdoc"));
    let mut arguments = std::env::args_os().skip(1);
    while let Some(argument) = arguments.next() {
        match argument.to_str() {
            Some("--test") => {}
            Some("--test-run-directory" | "--test-args") => _ = arguments.next(),
            _ => _ = command.arg(argument),
        }
    }
    // JSON output is unstable.
    let status = command.args(JSON_FLAGS.split(' ')).arg("-o").arg(directory).env("RUSTC_BOOTSTRAP", "1").status()?;
    anyhow::ensure!(status.success(), "rustdoc failed: {status}");
    Ok(())
}
