//! Waits until a node has put a sized volume's files into its image. They arrive beside the image, and only the copy
//! shows whether they fit: a plain claim can hold more than its size, and each file system has its own overhead.

use super::namespace::target::{NODES, VOLUMES};
use crate::mapping::Object;
use anyhow::{bail, ensure};
use kubus_client::Patch;
use kubus_host::{Admin, step};
use kubus_proto::kinds::node::is_ready;
use kubus_proto::sized_volumes::{FORMAT, UNPACK, UNPACK_PENDING};
use serde_json::{Value, json};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// It can be repeated, as after the claim was expanded.
pub fn unpack(admin: &Admin, controller: &Admin, volume: &str, node: &str) -> anyhow::Result<()> {
    let current = admin.at::<Object>(VOLUMES).get(volume)?;
    if current.annotation(FORMAT).is_none() || current.is_block() {
        return Ok(());
    }
    let progress = step(format!("Putting the files into the volume {volume}"));
    let patch = json!({"metadata": {"annotations": {UNPACK: UNPACK_PENDING}}});
    controller.at::<Object>(VOLUMES).patch(volume, Patch::Merge(&patch))?;
    loop {
        std::thread::sleep(POLL_INTERVAL);
        admin.check_stop()?;
        let current = admin.at::<Object>(VOLUMES).get(volume)?;
        match current.annotation(UNPACK).unwrap_or_default() {
            "" => break,
            // The copy takes any time, so only the node's failure ends the wait.
            UNPACK_PENDING => {
                ensure!(is_ready(&admin.at::<Value>(NODES).get(node)?) == Some(true), "{node} is not ready")
            }
            error => bail!(
                "{node} cannot put its files into a volume of {}: {}",
                current.volume_size().unwrap_or_default(),
                error.replace(char::is_control, " ")
            ),
        }
    }
    progress.done(format!("The files fit into the volume {volume}"));
    Ok(())
}
