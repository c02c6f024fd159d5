//! Feeds a send stream to `btrfs receive`, and punches holes in place of its writes of zeros.
//!
//! Most kernels send a hole as zeros if any part of it had data before, and btrfs-progs has no command for a hole before
//! 6.0. So the agent punches them itself, between two commands. The stream's later commands set the file's times.

use crate::sync::walk;
use rustix::fs::{FallocateFlags, OFlags, fallocate};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::process::{Child, ChildStdin};
use std::time::Duration;

/// A stream begins with a name and its version.
const STREAM_HEADER_BYTES: usize = 17;
const VERSION_OFFSET: usize = 13;
/// A command begins with the length of its attributes, its type and a checksum.
const COMMAND_HEADER_BYTES: usize = 10;
const WRITE_COMMAND: u16 = 15;
const PATH_ATTRIBUTE: u16 = 15;
const OFFSET_ATTRIBUTE: u16 = 18;
const DATA_ATTRIBUTE: u16 = 19;
/// The kernel sends no command of more than 192 KiB.
const COMMAND_LIMIT_BYTES: usize = 1 << 20;
/// The most holes that wait to be punched.
const PENDING_LIMIT: usize = 65_536;
/// The first and the longest pause while `btrfs receive` catches up.
const FIRST_PAUSE: Duration = Duration::from_micros(20);
const PAUSE_LIMIT: Duration = Duration::from_millis(5);

static ZEROS: [u8; 4_096] = [0; 4_096];

/// The input of `btrfs receive`.
pub struct HolePuncher<'a> {
    receiver: &'a mut Child,
    input: ChildStdin,
    /// The subvolume that it writes to.
    subvolume: PathBuf,
    /// `None` before the stream's header.
    version: Option<u32>,
    /// The beginning of a command whose end has not arrived.
    partial: Vec<u8>,
    /// The writes of zeros that were left out since the last other command, all to the file `pending_path`.
    pending: Vec<Range<u64>>,
    pending_path: Vec<u8>,
}

impl<'a> HolePuncher<'a> {
    /// Dropping it closes the receiver's input.
    pub fn new(receiver: &'a mut Child, subvolume: PathBuf) -> io::Result<Self> {
        let input = receiver.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self {
            receiver,
            input,
            subvolume,
            version: None,
            partial: Vec::new(),
            pending: Vec::new(),
            pending_path: Vec::new(),
        })
    }

    /// Takes the next bytes of the stream, and returns how many of them the replica has to store.
    pub fn feed(&mut self, data: &[u8]) -> io::Result<usize> {
        let mut bytes = std::mem::take(&mut self.partial);
        bytes.extend_from_slice(data);
        let mut rest = bytes.as_slice();
        let mut stored_bytes = 0;
        if self.version.is_none()
            && let Some((header, commands)) = rest.split_at_checked(STREAM_HEADER_BYTES)
        {
            self.version = header[VERSION_OFFSET..].try_into().ok().map(u32::from_le_bytes);
            self.input.write_all(header)?;
            rest = commands;
        }
        while let Some(version) = self.version
            && let Some(length) = command_length(rest)?
            && let Some((command, later)) = rest.split_at_checked(length)
        {
            if !zero_write(command, version).is_some_and(|(path, range)| self.postpone(path, range)) {
                self.pass_on(command)?;
                stored_bytes += length;
            }
            rest = later;
        }
        bytes.drain(..bytes.len() - rest.len());
        self.partial = bytes;
        Ok(stored_bytes)
    }

    /// Returns false if the zeros have to be written.
    fn postpone(&mut self, path: &[u8], range: Range<u64>) -> bool {
        if self.pending.is_empty() {
            path.clone_into(&mut self.pending_path);
        }
        if self.pending_path != path || self.pending.len() >= PENDING_LIMIT {
            return false;
        }
        match self.pending.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => self.pending.push(range),
        }
        true
    }

    fn pass_on(&mut self, command: &[u8]) -> io::Result<()> {
        if self.pending.is_empty() {
            return self.input.write_all(command);
        }
        // Once the receiver asks for this command, it has executed the earlier ones. It then waits for the last byte.
        let (first, last) = command.split_at(command.len() - 1);
        self.wait_until_read()?;
        self.input.write_all(first)?;
        self.wait_until_read()?;
        self.punch()?;
        self.input.write_all(last)
    }

    fn wait_until_read(&mut self) -> io::Result<()> {
        let mut pause = FIRST_PAUSE;
        while rustix::io::ioctl_fionread(&self.input)? > 0 {
            if self.receiver.try_wait()?.is_some() {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            std::thread::sleep(pause);
            pause = (pause * 2).min(PAUSE_LIMIT);
        }
        Ok(())
    }

    fn punch(&mut self) -> io::Result<()> {
        let file = open_below(&self.subvolume, Path::new(OsStr::from_bytes(&self.pending_path)))?;
        for range in self.pending.drain(..) {
            // The stream sets no length that its last write gives the file.
            if file.metadata()?.len() < range.end {
                file.set_len(range.end)?;
            }
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            fallocate(&file, flags, range.start, range.end - range.start)?;
        }
        Ok(())
    }
}

/// Opens a regular file for writing. The path is another node's, so it must neither leave `top` nor follow a link.
fn open_below(top: &Path, path: &Path) -> io::Result<File> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "the stream writes to a file that the replica lacks");
    let mut file = File::open(top)?;
    let mut components = path.components().peekable();
    while let Some(component) = components.next() {
        let Component::Normal(name) = component else { return Err(invalid()) };
        let flags = if components.peek().is_some() { OFlags::DIRECTORY } else { OFlags::WRONLY };
        file = walk::open(&file, name, flags)?.ok_or_else(invalid)?;
    }
    if file.metadata()?.is_file() { Ok(file) } else { Err(invalid()) }
}

/// That of the first command, with its header; `None` until its length has arrived.
fn command_length(bytes: &[u8]) -> io::Result<Option<usize>> {
    let Some(length) = bytes.first_chunk().map(|length| u32::from_le_bytes(*length) as usize) else { return Ok(None) };
    if length > COMMAND_LIMIT_BYTES {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a command of the stream is too long"));
    }
    Ok(Some(COMMAND_HEADER_BYTES + length))
}

fn split_number(bytes: &[u8]) -> Option<(u16, &[u8])> {
    bytes.split_first_chunk().map(|(number, rest)| (u16::from_le_bytes(*number), rest))
}

/// The path and the range, if the command writes nothing but zeros.
fn zero_write(command: &[u8], version: u32) -> Option<(&[u8], Range<u64>)> {
    if split_number(command.get(size_of::<u32>()..)?)?.0 != WRITE_COMMAND {
        return None;
    }
    let mut rest = command.get(COMMAND_HEADER_BYTES..)?;
    let mut path = None;
    let mut offset = None;
    let data = loop {
        let (attribute, after_type) = split_number(rest)?;
        // From version 2, the data has no length, and fills the command.
        if attribute == DATA_ATTRIBUTE && version >= 2 {
            break after_type;
        }
        let (length, after_length) = split_number(after_type)?;
        let (value, later) = after_length.split_at_checked(length.into())?;
        match attribute {
            DATA_ATTRIBUTE => break value,
            PATH_ATTRIBUTE => path = Some(value),
            OFFSET_ATTRIBUTE => offset = value.try_into().ok().map(u64::from_le_bytes),
            _ => {}
        }
        rest = later;
    };
    if data.is_empty() || !data.chunks(ZEROS.len()).all(|block| ZEROS.starts_with(block)) {
        return None;
    }
    let start: u64 = offset?;
    Some((path?, start..start.checked_add(data.len() as u64)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn path_of_a_hole_stays_in_the_subvolume() {
        let directory = tempfile::tempdir().expect("a directory");
        let top = directory.path().join("subvolume");
        let outside = directory.path().join("outside");
        fs::create_dir_all(top.join("inner")).expect("created");
        fs::write(top.join("inner/file"), "").and_then(|()| fs::write(&outside, "")).expect("written");
        std::os::unix::fs::symlink(directory.path(), top.join("link")).expect("linked");
        assert!(open_below(&top, Path::new("inner/file")).is_ok());
        for path in [Path::new("../outside"), Path::new("link/outside"), Path::new("inner"), Path::new(""), &outside] {
            assert!(open_below(&top, path).is_err(), "{path:?}");
        }
    }

    #[test]
    fn only_a_whole_write_of_zeros_is_a_hole() {
        let write = |data: &[u8]| {
            let header: &[u8] = &[0, 0, 0, 0, 15, 0, 0, 0, 0, 0];
            [header, &[15, 0, 1, 0], b"f", &[18, 0, 8, 0], &4_096_u64.to_le_bytes(), &[19, 0], data].concat()
        };
        let hole = Some((b"f".as_slice(), 4_096..4_099));
        assert_eq!(zero_write(&write(&[3, 0, 0, 0, 0]), 1), hole);
        assert_eq!(zero_write(&write(&[0, 0, 0]), 2), hole);
        assert_eq!(zero_write(&write(&[0, 0, 1]), 2), None);
        assert_eq!(zero_write(&write(&[3, 0, 0]), 1), None);
        assert!(command_length(&[0xff; 4]).is_err());
    }
}
