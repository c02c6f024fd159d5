//! Waits until a node has put a sized volume's files into its image. They arrive beside the image, and only the copy
//! shows whether they fit: a plain claim can hold more than its size, and each file system has its own overhead.

use super::contents::volume_object;
use super::target::{NODES, VOLUMES};
use crate::mapping::Object;
use crate::offsite::survey::LocalVolume;
use anyhow::{bail, ensure};
use kubus_host::{Admin, step};
use kubus_proto::kinds::node::is_ready;
use kubus_proto::sized_volumes::{SIZED_SUFFIX, UNPACK, UNPACK_PENDING};
use serde_json::Value;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// It can be repeated, as after the claim was expanded.
pub fn run(admin: &Admin, controller: &Admin, volume: &LocalVolume) -> anyhow::Result<()> {
    if !volume.directory().ends_with(SIZED_SUFFIX) || volume_object(volume).is_block() {
        return Ok(());
    }
    let node = &volume.node;
    let claim = volume.claim();
    let progress = step(format!("Putting the files of {claim} into its volume"));
    volume.annotate(controller, UNPACK, Some(UNPACK_PENDING))?;
    loop {
        std::thread::sleep(POLL_INTERVAL);
        admin.check_stop()?;
        let current = admin.at::<Object>(VOLUMES).get(volume.name())?;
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
    progress.done(format!("The files of {claim} fit into its volume"));
    Ok(())
}
