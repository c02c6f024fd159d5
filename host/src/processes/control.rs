//! Starts and stops a host's processes as a group.

use crate::Home;
use crate::processes::process::{self, Process};
use crate::processes::{federation, handover, operations};
use crate::progress::step;
use std::time::Duration;

/// Processes that only use the API.
const CLIENTS: [&str; 6] =
    [operations::PROCESS, federation::PROCESS, "ingress-", "gateway-", "controllers-", "scheduler-"];
/// Grace period for a process to exit.
const GRACE: Duration = Duration::from_secs(5);
/// Grace period for a process that is restarted with new arguments.
pub const RESTART_GRACE: Duration = Duration::from_secs(5);

/// Stops the processes `names`. One that `wanted` replaces keeps running if it can hand its ports to the replacement.
pub fn make_way(home: &Home, names: &[String], wanted: &[Process]) -> anyhow::Result<()> {
    let mut stopped = Vec::new();
    for name in names {
        if wanted.iter().all(|process| process.name != *name) {
            stopped.extend(handover::predecessors(home, name));
        } else if handover::set_aside(home, name)? {
            continue;
        }
        stopped.push(name.clone());
    }
    process::stop(home, &stopped, RESTART_GRACE)
}

/// The processes of `before` that are no longer `wanted`, or are wanted with other arguments.
pub fn outdated(before: &[Process], wanted: &[Process]) -> Vec<String> {
    before.iter().filter(|old| !wanted.contains(old)).map(|old| old.name.clone()).collect()
}

/// Makes way for `wanted`. It also stops the standbys that releases up to 0.2.0 ran on one machine.
pub fn stop_outdated(home: &Home, before: &[Process], wanted: &[Process]) -> anyhow::Result<()> {
    let is_unwanted = |name: &String| wanted.iter().all(|process| process.name != *name);
    let standbys = ["scheduler-2", "controllers-2"].map(str::to_owned).into_iter().filter(is_unwanted);
    make_way(home, &outdated(before, wanted).into_iter().chain(standbys).collect::<Vec<_>>(), wanted)
}

/// Starts the processes that are not running.
pub fn start_all(home: &Home, all: &[Process]) -> anyhow::Result<()> {
    let progress = step("Starting processes");
    let mut fresh = 0;
    for process in all {
        fresh += usize::from(process::start(home, process)?);
    }
    let count = all.len();
    progress.done(match fresh {
        0 => format!("All {count} processes are already running"),
        _ => format!("Started {fresh} of {count} processes"),
    });
    Ok(())
}

/// Stops all processes of this machine gracefully.
pub fn stop_processes(home: &Home) -> anyhow::Result<()> {
    let progress = step("Stopping processes");
    // Stop the controllers first, so that they do not react to the shutdown as to a failure, and NATS last.
    let count = process::known(home).len();
    for prefixes in [&CLIENTS[..], &["nodeagent-"], &["apiserver-"], &["nats-"]] {
        process::stop(home, &named(home, prefixes), GRACE)?;
    }
    progress.done(format!("Stopped {count} process(es)"));
    Ok(())
}

/// Runs the pods' preStop hooks and gives them their grace period. The API servers stop first, so that the pods are not
/// recorded as failed and `kubus up` starts them again.
pub fn stop_pods(home: &Home) -> anyhow::Result<()> {
    let progress = step("Stopping pods");
    for prefixes in [&CLIENTS[..], &["apiserver-"]] {
        process::stop(home, &named(home, prefixes), GRACE)?;
    }
    super::shutdown::power_off(home, &named(home, &["nodeagent-"]), |waiting| progress.report(waiting))?;
    progress.done("Stopped the pods");
    Ok(())
}

fn named(home: &Home, prefixes: &[&str]) -> Vec<String> {
    process::known(home).into_iter().filter(|name| prefixes.iter().any(|prefix| name.starts_with(prefix))).collect()
}
