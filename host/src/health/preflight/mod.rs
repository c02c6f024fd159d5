//! Preflight checks of `kubus up` and `kubus join`, and `kubus doctor`. They change nothing on the host.

mod checks;
mod facts;
mod untested;

use crate::Home;
use crate::config::options::Request;
use crate::config::spec::ClusterSpec;
use crate::config::{HostConfig, ports};
use anyhow::ensure;
use checks::{Check, Level};
use facts::Facts;

/// The checks of the software that Kubus needs.
const OF_SOFTWARE: [&str; 5] = ["nats-server", "docker", "tools", "br_netfilter", "btrfs"];

/// Prints warnings and errors, and fails on an error. A supervised host starts anyway: at boot, Docker or the address may
/// still be on their way, and the components retry.
pub fn run(spec: &ClusterSpec, home: &Home, request: &Request) -> anyhow::Result<()> {
    let mut checks = checks::evaluate(spec, &Facts::gather(spec, home));
    checks.iter().filter(|check| check.level != Level::Ok).for_each(|check| eprintln!("{check}"));
    // Settings can be checked before the host's software is installed.
    checks.retain(|check| !(request.is_preview && OF_SOFTWARE.contains(&check.name)));
    if request.supervise || request.is_inspection { Ok(()) } else { verdict(&checks) }
}

/// Prints every check, for the cluster in `home` or else for a default one.
pub fn doctor(home: &Home, print: impl Fn(&str)) -> anyhow::Result<()> {
    let mut spec = ClusterSpec::load(home)?.unwrap_or_else(|| ClusterSpec::new(String::new()));
    spec.change(&HostConfig::default(), ports::chooser())?;
    let facts = Facts::gather(&spec, home);
    let mut checks = checks::evaluate(&spec, &facts);
    checks.extend(checks::for_workloads(&facts));
    checks.extend(untested::check(&facts));
    checks.iter().for_each(|check| print(&check.to_string()));
    verdict(&checks)
}

fn verdict(checks: &[Check]) -> anyhow::Result<()> {
    let failed: Vec<&str> = checks.iter().filter(|check| check.level == Level::Error).map(|check| check.name).collect();
    ensure!(failed.is_empty(), "preflight checks failed: {}; nothing was changed", failed.join(", "));
    Ok(())
}
