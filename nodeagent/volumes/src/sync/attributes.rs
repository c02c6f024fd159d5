//! A file's owner, mode, modification time and extended attributes, ACLs included.

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;

/// Linux's limit for a file's names of extended attributes, and for each value.
const EXTENDED_LIMIT_BYTES: usize = 64 << 10;
/// Each host labels its own files.
const SELINUX_LABEL: &[u8] = b"security.selinux";

#[derive(Debug, Serialize, Deserialize)]
pub struct Attributes {
    /// With the file's type.
    pub mode: u32,
    owner: u32,
    group: u32,
    modified: (i64, i64),
    extended: Vec<(ByteBuf, ByteBuf)>,
}

/// The names that `list` writes into a buffer.
fn names(list: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> io::Result<Vec<Vec<u8>>> {
    if matches!(list(&mut []), Ok(0) | Err(Errno::OPNOTSUPP)) {
        return Ok(Vec::new());
    }
    let mut buffer = vec![0; EXTENDED_LIMIT_BYTES];
    let length = list(&mut buffer)?;
    let names = buffer[..length].split(|byte| *byte == 0);
    Ok(names.filter(|name| !name.is_empty() && *name != SELINUX_LABEL).map(<[u8]>::to_vec).collect())
}

impl Attributes {
    /// Without extended attributes, for what is not opened.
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
        let mut attributes = Self::from_metadata(metadata);
        for name in names(|buffer| rustix::fs::flistxattr(file, buffer))? {
            let mut value = vec![0; EXTENDED_LIMIT_BYTES];
            match rustix::fs::fgetxattr(file, name.as_slice(), value.as_mut_slice()) {
                Ok(length) => attributes.extended.push((name.into(), value[..length].to_vec().into())),
                Err(Errno::NODATA) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(attributes)
    }

    /// Gives them to `path`, which no other process may change.
    pub fn apply(&self, path: &Path) -> io::Result<()> {
        // First, because it clears the setuid bit and capabilities.
        lchown(path, Some(self.owner), Some(self.group))?;
        if !path.is_symlink() {
            // A new file may have inherited an ACL that the original lacks.
            for name in names(|buffer| rustix::fs::llistxattr(path, buffer))? {
                rustix::fs::lremovexattr(path, name.as_slice())?;
            }
            for (name, value) in &self.extended {
                rustix::fs::lsetxattr(path, name.as_slice(), value, XattrFlags::empty())?;
            }
            fs::set_permissions(path, fs::Permissions::from_mode(self.mode & 0o7777))?;
        }
        let time = Timespec { tv_sec: self.modified.0, tv_nsec: self.modified.1 };
        let times = Timestamps { last_access: time, last_modification: time };
        Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }
}
