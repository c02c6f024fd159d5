//! The incremental backup of volumes that belong together.
//!
//! The control plane sends the requests as a body. The host responds with a [`Captured`], and then has one conversation for
//! each volume, which ends with a `Result<Report, String>`.

use super::conversation::{ControlPlane, read, write};
use super::host::{BackupRequest, read_view};
use crate::config::spec::ClusterSpec;
use crate::volumes::archive::{data_directory, directory, volume};
use crate::{Home, pipe};
use anyhow::ensure;
use kubus_volumes::{Capture, Disks, Users, View, Volume};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::io::{Read, Write};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Captured {
    /// Whether pods may change all the volumes again.
    pub is_stable: bool,
    pub is_simultaneous: bool,
    pub pause_ms: Option<u64>,
    pub has_thawed: bool,
}

/// How a volume was read.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Whether it was read from a snapshot.
    pub is_stable: bool,
    /// Whether nothing has changed it while it was last read.
    pub was_idle: bool,
    /// For how long its pods were paused for a last pass.
    pub pause_ms: Option<u64>,
    /// What the backup's format cannot carry.
    pub omissions: Vec<String>,
}

pub fn back_up(
    spec: &ClusterSpec,
    home: &Home,
    node: &str,
    input: &mut dyn Read,
    output: &mut dyn Write,
) -> anyhow::Result<()> {
    let ((), body) = read(input)?;
    let requests: Vec<BackupRequest> = serde_json::from_slice(&body)?;
    ensure!(requests.is_sorted_by(|left, right| left.directory < right.directory), "the volumes are not in order");
    let volumes = requests.iter().map(|request| match &request.path {
        Some(path) => Ok(Volume::hand_made(&directory(spec, home, node)?, path)),
        None => volume(spec, home, node, &request.directory),
    });
    let volumes = volumes.collect::<anyhow::Result<Vec<_>>>()?;

    let _waiting = pipe::waiting();
    let users = Users::new(&data_directory(spec, home, node));
    let capture = Capture::take(&volumes, &users, &Disks::of_node(&data_directory(spec, home, node)))?;
    // A last pass would put a volume at a later moment than the others.
    let pausable = (volumes.len() == 1).then_some(&users);
    let captured = Captured {
        is_stable: capture.views.iter().flatten().all(View::is_stable),
        is_simultaneous: capture.is_simultaneous,
        pause_ms: capture.pause.and_then(|pause| pause.as_millis().try_into().ok()),
        has_thawed: capture.has_thawed,
    };
    write(output, &captured, &[])?;
    // restic would time out while the control plane runs the pods' second commands.
    read::<()>(input)?;

    for ((request, volume), view) in requests.iter().zip(&volumes).zip(capture.views) {
        let mut control_plane = ControlPlane { input: &mut *input, output: &mut *output };
        let report = view
            .map_err(anyhow::Error::from)
            .and_then(|view| read_view(home, request, volume, &view, capture.since, pausable, &mut control_plane));
        control_plane.finish(json!(report.map_err(|error| format!("{error:#}"))))?;
    }
    Ok(())
}
