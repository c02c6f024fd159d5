//! Differential tests of `kubus` against kubectl: the files it reads, its flags, and the patches of client-side apply.

mod commands;
mod files;
mod flags;
mod patches;

use kubus_tests::cluster::{program, text};
use kubus_tests::tools;
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// The newest kubectl, in a home directory without a kubeconfig.
fn kubectl(home: &Path) -> Command {
    let newest = tools::versions("kubectl").into_iter().next();
    kubus_tests::require::that("kubectl", newest.is_some());
    isolated(&newest.unwrap_or_default().1, home)
}

/// `kubus` without a cluster.
fn kubus(home: &Path) -> Command {
    isolated(&program("kubus"), home)
}

fn isolated(program: &Path, home: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("HOME", home).current_dir(home).stdin(Stdio::null());
    command
}

/// The standard output of a command that must succeed.
#[track_caller]
fn stdout(command: &mut Command) -> String {
    let output = command.output().expect("the program runs");
    assert!(output.status.success(), "{command:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

/// The JSON documents that a command printed.
fn documents(output: &Output) -> Vec<Value> {
    serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(|value| value.expect("JSON")).collect()
}
