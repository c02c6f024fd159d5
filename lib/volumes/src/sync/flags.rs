//! The inode flags that `chattr` sets.

use nix::sys::statfs::{BTRFS_SUPER_MAGIC, fstatfs};
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;

const NO_COMPRESSION: IFlags = IFlags::from_bits_retain(0x400);
const CASE_INSENSITIVE: IFlags = IFlags::from_bits_retain(0x4000_0000);
const PORTABLE: IFlags = IFlags::NOATIME.union(IFlags::NODUMP).union(IFlags::SYNC).union(IFlags::DIRSYNC);
/// How Btrfs stores a file. A copy from another file system keeps those that it inherits.
const STORAGE: IFlags = IFlags::NOCOW.union(IFlags::COMPRESSED).union(NO_COMPRESSION);
/// A copy with the first two could be neither updated nor removed. The third needs a specially formatted disk.
const REFUSED: IFlags = IFlags::IMMUTABLE.union(IFlags::APPEND).union(CASE_INSENSITIVE);
const LETTERS: [(IFlags, char); 10] = [
    (IFlags::SYNC, 'S'),
    (IFlags::DIRSYNC, 'D'),
    (IFlags::IMMUTABLE, 'i'),
    (IFlags::APPEND, 'a'),
    (IFlags::NODUMP, 'd'),
    (IFlags::NOATIME, 'A'),
    (IFlags::COMPRESSED, 'c'),
    (IFlags::NOCOW, 'C'),
    (CASE_INSENSITIVE, 'F'),
    (NO_COMPRESSION, 'm'),
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flags {
    bits: u32,
    is_from_btrfs: bool,
}

pub fn is_on_btrfs(file: &File) -> io::Result<bool> {
    Ok(fstatfs(file)?.filesystem_type() == BTRFS_SUPER_MAGIC)
}

pub fn read(file: &File) -> io::Result<IFlags> {
    match ioctl_getflags(file) {
        // The file system has none.
        Err(Errno::NOTTY | Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => Ok(IFlags::empty()),
        flags => Ok(flags?),
    }
}

/// Btrfs gives the flag `m` to a file whose data does not compress. This takes back those that `compress` has caused.
pub fn keep_compressible(files: &[&File], compress: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let earlier: Vec<IFlags> = files.iter().copied().map(read).collect::<io::Result<_>>()?;
    let result = compress();
    for (file, earlier) in files.iter().zip(earlier) {
        let present = read(file)?;
        if present.difference(earlier).contains(NO_COMPRESSION) {
            ioctl_setflags(file, present.difference(NO_COMPRESSION))?;
        }
    }
    result
}

/// As `lsattr` prints them, without those that only describe a file system's layout.
pub fn letters(flags: IFlags) -> String {
    LETTERS.iter().filter(|(flag, _)| flags.contains(*flag)).map(|(_, letter)| letter).collect()
}

impl Flags {
    /// Fails if the file has a flag that no copy can have.
    pub fn from_file(file: &File, is_from_btrfs: bool) -> io::Result<Self> {
        let flags = read(file)?;
        if flags.intersects(REFUSED) {
            let refused = letters(flags & REFUSED);
            let message = format!("a copy would lack its flag {refused}; remove that first, with chattr -{refused}");
            return Err(io::Error::other(message));
        }
        Ok(Self { bits: (flags & (PORTABLE | STORAGE)).bits(), is_from_btrfs })
    }

    /// Btrfs changes the flag `C` of a file only while that is empty.
    pub fn apply(self, file: &File, is_to_btrfs: bool) -> io::Result<()> {
        let copied = if self.is_from_btrfs && is_to_btrfs { PORTABLE | STORAGE } else { PORTABLE };
        let wanted = IFlags::from_bits_retain(self.bits) & copied;
        let present = read(file)?;
        if present & copied == wanted {
            return Ok(());
        }
        // In two steps, since Btrfs refuses to go between `C` and `c` in one.
        let cleared = present.difference(copied);
        let cause = match ioctl_setflags(file, cleared).and_then(|()| ioctl_setflags(file, cleared | wanted)) {
            Ok(()) if read(file)? & copied == wanted => return Ok(()),
            Ok(()) => Errno::OPNOTSUPP,
            Err(error) => error,
        };
        let wanted = letters(wanted);
        Err(io::Error::other(format!("the target cannot store the flags {wanted}: {cause}; remove them with chattr")))
    }
}
