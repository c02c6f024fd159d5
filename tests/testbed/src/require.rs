//! Prerequisites of tests. A test that lacks one fails; only the test runner skips tests, and it counts them.

use crate::command::run;
use crate::docker;
use std::sync::Once;

/// Set by `tests/sandbox.sh`.
const SANDBOX: &str = "KUBUS_SANDBOX";

/// Panics unless `what` is present.
#[track_caller]
pub fn that(what: &str, is_present: bool) {
    assert!(is_present, "this test needs {what}; run it with `cargo xtask test`, or skip it with --quick");
}

/// Panics unless the test runs as root.
#[track_caller]
pub fn root() {
    that("root", nix::unistd::Uid::effective().is_root());
}

/// Panics unless the test runs in its own namespaces, where it may change the firewall and the Docker daemon.
#[track_caller]
pub fn sandbox() {
    that("the namespaces of tests/sandbox.sh", std::env::var_os(SANDBOX).is_some());
}

/// Starts the sandbox's Docker daemon on the default socket, unless it is running.
#[track_caller]
pub fn docker() {
    static STARTED: Once = Once::new();
    sandbox();
    STARTED.call_once(|| {
        if run("docker version").is_err() {
            docker::start_in_sandbox().unwrap_or_else(|error| panic!("{error:#}"));
        }
    });
}
