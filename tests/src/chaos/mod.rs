//! Chaos tests: injects seeded faults into a multi-host cluster under load, and checks what clients observed.

pub mod availability;
pub mod changes;
mod checked;
mod duplicates;
mod injection;
pub mod logs;
mod operator;
pub mod outages;
pub mod pods;
pub mod report;
pub mod runner;
mod tenant;
pub mod workload;

use crate::testbed::Testbed;
use kubus_client::Credentials;
use std::time::Duration;

pub mod faults {
    pub use crate::chaos::checked::{CheckedFault, mix};
    pub use crate::chaos::injection::{Fault, Step, schedule};
}

/// How long writes may take to resume after a fault is cleared.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Admin credentials for each control plane, with its own NATS server listed first.
pub fn credentials(testbed: &Testbed, control_planes: usize) -> anyhow::Result<Vec<Credentials>> {
    let hosts = &testbed.hosts[..control_planes];
    let admin = Credentials::load(&hosts[0].home().join("credentials/admin.json"))?;
    let servers: Vec<String> = hosts.iter().map(|host| format!("tls://{}:4222", host.address)).collect();
    let turned = |first: usize| {
        let mut servers = servers.clone();
        servers.rotate_left(first);
        Credentials { servers, ..admin.clone() }
    };
    Ok((0..control_planes).map(turned).collect())
}

/// Runs `kubus` with a timeout that suits a loaded machine. The first write of a kind is slow in a debug build.
fn kubus(testbed: &Testbed, arguments: &[&str]) -> anyhow::Result<String> {
    let timeout = format!("--request-timeout={}s", RECOVERY_TIMEOUT.as_secs());
    testbed.kubus(&[arguments, &[timeout.as_str()]].concat())
}
