//! One node's part in the move of a volume. Until the last pass, all of it is in `.moves/NAME/`, where no pod looks.

use crate::mounts::refuse_mount_at;
use crate::space::Space;
use crate::staging::{lock, unlocked_entries};
use crate::sync;
use crate::view::View;
use crate::volume::Volume;
use kubus_proto::local_snapshots::is_id;
use kubus_proto::sized_volumes::{Format, SIZED_SUFFIX, Size};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const DIRECTORY: &str = ".moves";
/// The file that names the newest attempt. No other may put its copy in place.
const CURRENT: &str = "current";
/// In an attempt's directory: the number of the last pass that was completed, and the sender's index.
const PASS: &str = "pass";
const INDEX: &str = "index";
/// There too, on the target.
const COPY: &str = "copy";

/// One pass of one attempt.
#[derive(Clone, Copy, Debug)]
pub struct Pass<'a> {
    /// Tells attempts apart, so that two commands cannot mix their passes.
    pub attempt: &'a str,
    /// From 0, which starts afresh.
    pub number: u32,
}

/// The move of the volume in a directory, which the target node does not have yet.
pub struct Move {
    volume: Volume,
    state: PathBuf,
}

impl Move {
    /// That of `volume`.
    pub fn new(volume: Volume) -> Self {
        Self::within(DIRECTORY, volume)
    }

    /// With its state in another directory among the local volumes.
    pub(crate) fn within(directory: &str, volume: Volume) -> Self {
        let state = volume.root().join(directory).join(volume.directory().file_name().unwrap_or_default());
        Self { volume, state }
    }

    pub(crate) fn state(&self) -> &Path {
        &self.state
    }

    /// Runs `work` in the attempt's directory, if `pass` is its next one. A failure ends the attempt on this node.
    fn run<T>(&self, pass: Pass<'_>, work: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
        if !is_id(pass.attempt) {
            return Err(io::Error::other(format!("{:?} is not an attempt's ID", pass.attempt)));
        }
        let directory = self.state.join(pass.attempt);
        if pass.number == 0 {
            self.discard()?;
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
            fs::write(self.state.join(CURRENT), pass.attempt)?;
        }
        let _in_use = self.check_current(pass).and_then(|_| lock(&directory))?;
        let previous = fs::read_to_string(directory.join(PASS)).ok().and_then(|number| number.parse().ok());
        if previous != pass.number.checked_sub(1) {
            return Err(io::Error::other("the passes are out of order"));
        }
        let result = work(&directory)
            .and_then(|result| fs::write(directory.join(PASS), pass.number.to_string()).map(|()| result));
        result.inspect_err(|_| remove_attempt(&directory))
    }

    /// Returns a lock, under which the attempt stays the newest.
    fn check_current(&self, pass: Pass<'_>) -> io::Result<File> {
        let is_current = |_: &File| fs::read_to_string(self.state.join(CURRENT)).is_ok_and(|id| id == pass.attempt);
        let exclusive = lock(&self.state).ok().filter(is_current);
        exclusive
            .ok_or_else(|| io::Error::other("another command has begun to move the volume, or has given the move up"))
    }

    /// When the newest attempt last completed a pass, if this node is its source.
    pub fn last_sent(&self) -> Option<SystemTime> {
        let attempt = self.state.join(fs::read_to_string(self.state.join(CURRENT)).ok()?);
        if !attempt.join(INDEX).exists() {
            return None;
        }
        attempt.join(PASS).metadata().ok()?.modified().ok()
    }

    /// Ends all attempts, and removes what they have left on this node. A running pass removes its own when it fails.
    pub fn discard(&self) -> io::Result<()> {
        if !self.state.exists() {
            return Ok(());
        }
        let _exclusive = lock(&self.state)?;
        let _ = fs::remove_file(self.state.join(CURRENT));
        unlocked_entries(&self.state).iter().for_each(|(directory, _lock)| remove_attempt(directory));
        let _ = fs::remove_dir(&self.state);
        Ok(())
    }

    /// On the source: writes what has changed since the last pass.
    pub fn send(&self, pass: Pass<'_>, output: &mut dyn Write) -> io::Result<()> {
        self.run(pass, |directory| {
            // The old copy could not be set aside.
            refuse_mount_at(self.volume.directory())?;
            let began = SystemTime::now();
            let view = self.volume.view()?;
            sync::send(&view.path(), began, &directory.join(INDEX), &mut Checked { view: &view, output })
        })
    }

    /// On the target: applies a pass, and returns the bytes that it had. After the last one, `commit` gets the copy's path.
    pub fn receive(
        &self,
        pass: Pass<'_>,
        size: Option<Size>,
        input: &mut dyn Read,
        commit: Option<impl FnOnce(&Path) -> io::Result<()>>,
    ) -> io::Result<u64> {
        self.receive_checked(pass, size, input, |_| Ok(()), commit)
    }

    /// The same with a `check` of the copy after the pass.
    pub(crate) fn receive_checked(
        &self,
        pass: Pass<'_>,
        size: Option<Size>,
        input: &mut dyn Read,
        check: impl FnOnce(&Volume) -> io::Result<()>,
        commit: Option<impl FnOnce(&Path) -> io::Result<()>>,
    ) -> io::Result<u64> {
        let is_converted = !self.volume.has_sized_name() && size.is_some_and(|size| size.is_thin);
        if size.is_some() != self.volume.has_sized_name() && !is_converted {
            return Err(io::Error::other("the volume's format does not match its directory"));
        }
        self.run(pass, |directory| {
            let name = format!("{COPY}{}", size.map_or("", |_| SIZED_SUFFIX));
            let copy = Volume::within(self.volume.root(), &directory.join(name));
            let bytes = write_copy(&copy, size, input)?;
            check(&copy)?;
            if let Some(commit) = commit {
                if is_converted {
                    crate::conversion::mark(copy.root(), copy.directory())?;
                }
                let _newest = self.check_current(pass)?;
                commit(copy.directory())?;
            }
            Ok(bytes)
        })
    }
}

/// Ends a pass whose snapshot is about to fill the volume.
struct Checked<'a> {
    view: &'a View,
    output: &'a mut dyn Write,
}

impl Write for Checked<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.view.check()?;
        self.output.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

fn write_copy(copy: &Volume, size: Option<Size>, input: &mut dyn Read) -> io::Result<u64> {
    if let Some(size) = size.filter(|size| size.format != Format::Block) {
        if !copy.directory().exists() {
            copy.create_empty(size)?;
        }
        let check = || if size.is_thin { copy.require_disk() } else { Ok(()) };
        return copy.fill(size, |files| sync::receive(files, input, check)).map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull => {
                io::Error::other(format!("{error}; expand the claim, or stop its pods first"))
            }
            _ => error,
        });
    }
    fs::create_dir_all(copy.directory())?;
    let bytes = sync::receive(copy.directory(), input, || Space::measure(copy.root())?.require_reserve())?;
    size.map_or(Ok(()), |size| copy.check_block(size)).map(|()| bytes)
}

fn remove_attempt(directory: &Path) {
    let unmounted = crate::image::unmount(&directory.join(format!("{COPY}{SIZED_SUFFIX}")));
    if let Err(error) = unmounted.and_then(|()| fs::remove_dir_all(directory)) {
        tracing::warn!(directory = %directory.display(), %error, "cannot remove what a move has left");
    }
}
