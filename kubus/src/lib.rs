//! The `kubus-*` launchers. They stand in for symbolic links to `kubus`, which Cargo can neither build nor install.

// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

/// Replaces this process with the `kubus` binary beside it, running as `component`. Returns only on failure.
pub fn launch(component: &str) -> ExitCode {
    let launcher = std::env::current_exe().unwrap_or_default();
    let kubus = launcher.with_file_name("kubus");
    let error = Command::new(&kubus).arg0(launcher.with_file_name(component)).args(std::env::args_os().skip(1)).exec();
    let kubus = kubus.display();
    _ = writeln!(
        std::io::stderr(),
        "error: cannot run {kubus}: {error}; install kubus in the same directory as {component}"
    );
    ExitCode::FAILURE
}
