//! Runs kubectl and `kubus` without the caller's environment.

use crate::cluster::{program, text};
use crate::tools;
use std::path::Path;
use std::process::{Command, Stdio};

/// The newest kubectl, in a home directory without a kubeconfig.
pub fn kubectl(home: &Path) -> Command {
    let newest = tools::versions("kubectl").into_iter().next();
    crate::require::that("kubectl", newest.is_some());
    isolated(&newest.unwrap_or_default().1, home)
}

/// `kubus` without a cluster.
pub fn kubus(home: &Path) -> Command {
    isolated(&program("kubus"), home)
}

fn isolated(program: &Path, home: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("HOME", home).current_dir(home).stdin(Stdio::null());
    command
}

/// The standard output of a command that must succeed.
#[track_caller]
pub fn stdout(command: &mut Command) -> String {
    let output = command.output().expect("the program runs");
    assert!(output.status.success(), "{command:?}: {}", text(&output.stderr));
    text(&output.stdout)
}
