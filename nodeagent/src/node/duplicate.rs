//! Refuses to start beside a running agent of the same node, as on a cloned host. Only a live agent responds, so one that
//! has exited or is unreachable keeps no successor out.

use anyhow::{Context, bail, ensure};
use kubus_client::Bus;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use kubus_telemetry::RUNNING_AGENT_PATH;
use std::path::Path;
use std::time::Duration;

/// In the data directory, with the node's key. Without it, a copy would take the node while the original restarts.
const REFUSAL_FILE: &str = "duplicate-agent";
/// A node also starts without its control planes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if this host was found to be a copy. A new join gives it another `key`, and so ends that.
pub(crate) fn check_earlier_refusal(node: &str, key: &str, data_dir: &Path) -> anyhow::Result<()> {
    let file = data_dir.join(REFUSAL_FILE);
    ensure!(
        std::fs::read_to_string(&file).ok().as_deref() != Some(key),
        "another host runs the node {node}, as after a host was cloned, so this one runs no pods. Run `kubus down` here; \
         or if the other host is gone for good, delete {}",
        file.display()
    );
    Ok(())
}

/// Fails if another agent of the node responds. `address` is this one's.
pub(crate) async fn check(bus: &Bus, node: &str, address: &str, key: &str, data_dir: &Path) -> anyhow::Result<()> {
    let bus = bus.with_deadline(REQUEST_TIMEOUT);
    let Ok(body) = bus.request_ok(ApiRequest::new(Method::Get, RUNNING_AGENT_PATH)).await else { return Ok(()) };
    let Ok(Some(other)) = codec::decode::<Option<String>>(&body) else { return Ok(()) };
    refuse(node, &other, address, key, data_dir)
}

fn refuse(node: &str, other: &str, address: &str, key: &str, data_dir: &Path) -> anyhow::Result<()> {
    // It may be this host's previous agent, which is about to exit.
    if other == address {
        bail!("the node {node} already has a running agent at {other}, so this one runs no pods");
    }
    let file = data_dir.join(REFUSAL_FILE);
    std::fs::write(&file, key).with_context(|| format!("cannot write {}", file.display()))?;
    check_earlier_refusal(node, key, data_dir).with_context(|| format!("an agent at {other} responds"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_stays_refused_until_it_has_a_new_key_and_a_successor_does_not() {
        let directory = tempfile::tempdir().expect("a directory");
        let data_dir = directory.path();
        assert!(refuse("n", "192.0.2.1", "192.0.2.1", "key", data_dir).is_err());
        assert!(check_earlier_refusal("n", "key", data_dir).is_ok());
        assert!(refuse("n", "192.0.2.1", "192.0.2.2", "key", data_dir).is_err());
        assert!(check_earlier_refusal("n", "key", data_dir).is_err());
        assert!(check_earlier_refusal("n", "new", data_dir).is_ok());
    }
}
