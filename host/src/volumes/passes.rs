//! What a host's supervisor does for a move.

use crate::config::spec::ClusterSpec;
use crate::volumes::archive::{data_directory, volume};
use crate::{Home, pipe};
use anyhow::Context;
use kubus_proto::sized_volumes::Format;
use kubus_volumes::old_copies::set_aside_moved;
use kubus_volumes::{Conversion, Move, Pass, Size, Users, Volume, rename_durably, set_aside, set_aside_until_purged};
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long the last pass waits for the node agent to unmount the volume.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One side of one pass.
#[derive(Debug, Serialize, Deserialize)]
pub struct PassRequest {
    pub node: String,
    /// The name of the volume's directory.
    pub directory: String,
    pub attempt: String,
    pub number: u32,
    /// Whether the pods have stopped. The target then puts its copy in place.
    pub is_last: bool,
    /// That of a sized volume.
    pub format: Option<String>,
    /// The volume's capacity.
    pub bytes: u64,
    /// Whether a sized volume takes the disk only as it fills.
    #[serde(default)]
    pub is_thin: bool,
    /// Whether the source is the same node's directory, which the copy replaces after the switch.
    #[serde(default)]
    pub is_conversion: bool,
    /// Always true. Without it, a source of release 0.5.0 leaves out inode flags and shared extents.
    #[serde(default)]
    pub is_target_current: bool,
}

impl PassRequest {
    fn pass(&self) -> Pass<'_> {
        Pass { attempt: &self.attempt, number: self.number }
    }
}

/// A volume on one of this host's nodes.
struct Place {
    volume: Volume,
    users: Users,
}

impl Place {
    fn find(spec: &ClusterSpec, home: &Home, node: &str, name: &str) -> anyhow::Result<Self> {
        let volume = volume(spec, home, node, name)?;
        Ok(Self { volume, users: Users::new(&data_directory(spec, home, node)) })
    }

    /// A pod that was deleted by force may still be running.
    fn wait_until_unused(&self) -> io::Result<()> {
        let began = Instant::now();
        while self.users.is_used(self.volume.directory()) {
            if began.elapsed() > RELEASE_TIMEOUT {
                return Err(io::Error::other("a pod still has the volume, or the node agent is not running"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

pub fn send(spec: &ClusterSpec, home: &Home, request: &PassRequest, output: &mut dyn Write) -> anyhow::Result<()> {
    let _waiting = pipe::waiting();
    let place = Place::find(spec, home, &request.node, &request.directory)?;
    if request.is_last {
        place.wait_until_unused()?;
    }
    Ok(Move::new(place.volume).send(request.pass(), output)?)
}

/// Returns the bytes of the pass's changes.
pub fn receive(spec: &ClusterSpec, home: &Home, request: &PassRequest, input: &mut dyn Read) -> anyhow::Result<u64> {
    let _waiting = pipe::waiting();
    let place = Place::find(spec, home, &request.node, &request.directory)?;
    let format = request.format.as_deref().map(|name| Format::from_name(name).context(crate::refusal::UNKNOWN_REQUEST));
    let size = format.transpose()?.map(|format| Size {
        format,
        bytes: format.image_bytes(request.bytes),
        is_thin: request.is_thin,
    });
    if let Some(size) = size.filter(|_| request.is_conversion) {
        return Ok(Conversion::new(place.volume).receive(request.pass(), size, input, request.is_last)?);
    }
    let commit = |copy: &Path| {
        // An earlier copy may be here: from before a restore elsewhere, or from a move that ended before its switch.
        place.wait_until_unused()?;
        set_aside_until_purged(place.volume.directory())?;
        rename_durably(copy, place.volume.directory())
    };
    let commit = request.is_last.then_some(commit);
    Ok(Move::new(place.volume.clone()).receive(request.pass(), size, input, commit)?)
}

/// Puts the copy of a volume that `is_switched` in its place, and removes what else its conversion has left.
pub fn end_conversion(
    spec: &ClusterSpec,
    home: &Home,
    node: &str,
    name: &str,
    is_switched: bool,
) -> anyhow::Result<()> {
    let place = Place::find(spec, home, node, name)?;
    let conversion = Conversion::new(place.volume.clone());
    if is_switched {
        conversion.finish()?;
    }
    conversion.discard()?;
    Ok(Move::new(place.volume).discard()?)
}

/// Returns where the node's copy is now, if it `sets_aside` one.
pub fn end(
    spec: &ClusterSpec,
    home: &Home,
    node: &str,
    name: &str,
    sets_aside: bool,
    keeps_until_purged: bool,
) -> anyhow::Result<Option<PathBuf>> {
    let place = Place::find(spec, home, node, name)?;
    let state = Move::new(place.volume.clone());
    let sent = state.last_sent();
    state.discard()?;
    if !sets_aside {
        return Ok(None);
    }
    place.wait_until_unused()?;
    let directory = place.volume.directory();
    Ok(match sent {
        _ if keeps_until_purged => set_aside_until_purged(directory)?,
        Some(sent) => set_aside_moved(directory, sent)?,
        None => set_aside(directory)?,
    })
}
