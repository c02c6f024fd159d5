//! A file's owner, mode, modification time and extended attributes, ACLs included.

use rustix::buffer::{SpareCapacity, spare_capacity};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::HashSet;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown, lchown};
use std::path::Path;

/// Linux's limit for a file's names of extended attributes, and for each value.
const EXTENDED_LIMIT_BYTES: usize = 64 << 10;
/// The limit for all values of one file, which must fit into a record.
const TOTAL_LIMIT_BYTES: usize = 3 << 20;
/// Neither copied nor removed. Each host labels and signs its own files, and XFS lists each ACL under a second name.
const LOCAL_NAMES: [&[u8]; 4] =
    [b"security.selinux", b"security.evm", b"trusted.SGI_ACL_FILE", b"trusted.SGI_ACL_DEFAULT"];
/// A setting of Btrfs, which means nothing to other file systems, or to a file with the flag `C`.
const BTRFS_COMPRESSION: &[u8] = b"btrfs.compression";
const ACCESS_ACL: &[u8] = b"system.posix_acl_access";

/// The names and values of a file's extended attributes.
type Extended = Vec<(ByteBuf, ByteBuf)>;

#[derive(Debug, Serialize, Deserialize)]
pub struct Attributes {
    /// With the file's type.
    pub mode: u32,
    owner: u32,
    group: u32,
    modified: (i64, i64),
    extended: Extended,
}

fn read_extended(
    list: impl Fn(SpareCapacity<'_, u8>) -> Result<usize, Errno>,
    get: impl Fn(&[u8], SpareCapacity<'_, u8>) -> Result<usize, Errno>,
) -> io::Result<Extended> {
    // The largest buffers need no query for the size, which a pod could outdate.
    let mut names = Vec::with_capacity(EXTENDED_LIMIT_BYTES);
    match list(spare_capacity(&mut names)) {
        Ok(_) | Err(Errno::OPNOTSUPP) => {}
        Err(error) => return Err(error.into()),
    }
    let mut extended = Extended::new();
    let mut total_bytes = 0;
    for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty() && !LOCAL_NAMES.contains(name)) {
        let mut value = Vec::with_capacity(EXTENDED_LIMIT_BYTES);
        total_bytes += match get(name, spare_capacity(&mut value)) {
            // A pod has just removed it.
            Err(Errno::NODATA) => continue,
            length => length?,
        };
        if total_bytes > TOTAL_LIMIT_BYTES {
            let message = format!("its extended attributes have more than {TOTAL_LIMIT_BYTES} bytes; remove some");
            return Err(io::Error::other(message));
        }
        extended.push((ByteBuf::from(name), ByteBuf::from(value.as_slice())));
    }
    Ok(extended)
}

/// Those of `path` itself, if it is a symbolic link.
fn extended_at(path: &Path) -> io::Result<Extended> {
    read_extended(|names| rustix::fs::llistxattr(path, names), |name, value| rustix::fs::lgetxattr(path, name, value))
}

/// Leaves `path` with exactly these extended attributes.
fn replace_extended(path: &Path, wanted: &Extended) -> io::Result<()> {
    let present = extended_at(path)?;
    if HashSet::<_>::from_iter(&present) == HashSet::from_iter(wanted) {
        return Ok(());
    }
    // They are inherited ACLs, or from an earlier pass. All go first, since old and new values may not fit together.
    for (name, _) in &present {
        rustix::fs::lremovexattr(path, name.as_slice())?;
    }
    // The ACL is last, because it can take away the write permission that a user needs to set the others.
    let (acl, others): (Vec<_>, Vec<_>) = wanted.iter().partition(|(name, _)| name.as_slice() == ACCESS_ACL);
    for (name, value) in others.into_iter().chain(acl) {
        match rustix::fs::lsetxattr(path, name.as_slice(), value, XattrFlags::empty()) {
            Ok(()) => {}
            Err(Errno::OPNOTSUPP | Errno::INVAL) if name.as_slice() == BTRFS_COMPRESSION => {}
            Err(error) => {
                return Err(io::Error::other(format!(
                    "the target cannot store the extended attribute {} ({} bytes) of {:?}: {error}; remove the \
                     attribute, or use a file system that can store it",
                    name.escape_ascii(),
                    value.len(),
                    path.file_name().unwrap_or_default(),
                )));
            }
        }
    }
    Ok(())
}

fn extended_of(file: &File) -> io::Result<Extended> {
    read_extended(|names| rustix::fs::flistxattr(file, names), |name, value| rustix::fs::fgetxattr(file, name, value))
}

fn portable_bytes(extended: &Extended) -> usize {
    let portable = extended.iter().filter(|(name, _)| name.as_slice() != BTRFS_COMPRESSION);
    portable.map(|(name, value)| name.len() + value.len()).sum()
}

pub fn extended_bytes(file: &File) -> io::Result<usize> {
    Ok(portable_bytes(&extended_of(file)?))
}

/// The size of the names and values of those extended attributes that every copy of `path` must have.
pub fn extended_bytes_at(path: &Path) -> io::Result<usize> {
    Ok(portable_bytes(&extended_at(path)?))
}

impl Attributes {
    /// Without extended attributes.
    pub fn from_metadata(metadata: &Metadata) -> Self {
        Self {
            mode: metadata.mode(),
            owner: metadata.uid(),
            group: metadata.gid(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            extended: Vec::new(),
        }
    }

    pub fn from_file(file: &File, metadata: &Metadata) -> io::Result<Self> {
        let extended = extended_of(file)?;
        Ok(Self { extended, ..Self::from_metadata(metadata) })
    }

    /// For symbolic links and special files, which cannot be opened.
    pub fn from_path(path: &Path, metadata: &Metadata) -> io::Result<Self> {
        Ok(Self { extended: extended_at(path)?, ..Self::from_metadata(metadata) })
    }

    /// Hashes what `btrfs receive` reproduces. Its new files inherit ACLs and compression from the top directory, and it
    /// does not restore the time of every directory.
    pub fn hash(&self, hasher: &mut blake3::Hasher, has_time: bool) {
        for number in [self.mode, self.owner, self.group] {
            hasher.update(&number.to_le_bytes());
        }
        if has_time {
            hasher.update(&self.modified.0.to_le_bytes()).update(&self.modified.1.to_le_bytes());
        }
        let is_inherited = |name: &ByteBuf| name.starts_with(b"system.") || name.as_slice() == BTRFS_COMPRESSION;
        let mut extended: Vec<_> = self.extended.iter().filter(|(name, _)| !is_inherited(name)).collect();
        extended.sort();
        for (name, value) in extended {
            hasher.update(blake3::hash(name).as_bytes()).update(blake3::hash(value).as_bytes());
        }
    }

    /// Gives them to `path`, which no other process may change.
    pub fn apply(&self, path: &Path) -> io::Result<()> {
        // First, because it clears the setuid bit and capabilities.
        lchown(path, Some(self.owner), Some(self.group))?;
        replace_extended(path, &self.extended)?;
        if !path.is_symlink() {
            fs::set_permissions(path, self.permissions())?;
        }
        Ok(rustix::fs::utimensat(CWD, path, &self.times(), AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// The same for an open file, which saves five lookups of its path.
    pub fn apply_to_file(&self, file: &File, path: &Path) -> io::Result<()> {
        fchown(file, Some(self.owner), Some(self.group))?;
        if extended_of(file)? != self.extended {
            replace_extended(path, &self.extended)?;
        }
        file.set_permissions(self.permissions())?;
        Ok(rustix::fs::futimens(file, &self.times())?)
    }

    fn permissions(&self) -> fs::Permissions {
        fs::Permissions::from_mode(self.mode & 0o7777)
    }

    fn times(&self) -> Timestamps {
        let time = Timespec { tv_sec: self.modified.0, tv_nsec: self.modified.1 };
        Timestamps { last_access: time, last_modification: time }
    }
}
