//! Waits until a node has put a sized volume's files into its image. They arrive beside the image, and only the copy
//! shows whether they fit: a plain claim can hold more than its size, and each file system has its own overhead.

use crate::offsite::survey::{LocalVolume, VOLUMES_PATH};
use anyhow::{bail, ensure};
use kubus_host::{Admin, step};
use kubus_proto::json::text;
use kubus_proto::kinds::node::is_ready;
use kubus_proto::request::Method;
use kubus_proto::sized_volumes::{SIZED_SUFFIX, UNPACK, UNPACK_PENDING};
use serde_json::Value;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// It can be repeated, as after the claim was expanded.
pub fn run(admin: &Admin, controller: &Admin, volume: &LocalVolume) -> anyhow::Result<()> {
    if !volume.directory().ends_with(SIZED_SUFFIX) || volume.object["spec"]["volumeMode"] == "Block" {
        return Ok(());
    }
    let node = &volume.node;
    let claim = volume.claim();
    let progress = step(format!("Putting the files of {claim} into its volume"));
    volume.annotate(controller, UNPACK, Some(UNPACK_PENDING))?;
    let get = |path: String| admin.api(Method::Get, &path, &Value::Null);
    loop {
        std::thread::sleep(POLL_INTERVAL);
        admin.check_stop()?;
        let current = get(format!("{VOLUMES_PATH}/{}", volume.name()))?;
        match text(&current["metadata"]["annotations"][UNPACK]) {
            "" => break,
            // The copy takes any time, so only the node's failure ends the wait.
            UNPACK_PENDING => {
                ensure!(is_ready(&get(format!("/api/v1/nodes/{node}"))?) == Some(true), "{node} is not ready")
            }
            error => bail!(
                "{node} cannot put its files into a volume of {}: {}",
                text(&current["spec"]["capacity"]["storage"]),
                error.replace(char::is_control, " ")
            ),
        }
    }
    progress.done(format!("The files of {claim} fit into its volume"));
    Ok(())
}
