//! Finds what a backup of a volume will lack. restic leaves such things out without a message.

use super::attributes::{extended_bytes, extended_bytes_at};
use super::{Outline, flags, walk};
use crate::view::View;
use crate::volume::Volume;
use rustix::fs::{IFlags, OFlags};
use std::collections::BTreeMap;
use std::fs::{self, DirEntry, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// How much of a path a message has.
const EXAMPLE_LIMIT_CHARACTERS: usize = 200;

/// The result of a walk through a volume.
#[derive(Debug, Default)]
pub struct Inspection {
    /// A sentence for each kind of thing that the backup lacks.
    pub omissions: Vec<String>,
    /// The most bytes of extended attributes that a file or directory has, and its path in the volume.
    pub largest_attributes: Option<(usize, PathBuf)>,
    /// The number of regular files and directories.
    pub file_count: u64,
    /// `None` for a block volume, and if the walk has failed.
    pub outline: Option<Outline>,
}

#[derive(Default)]
struct Inspector {
    /// Whether it is an image of release 0.5.0, in which every file inherits the flag `C`.
    inherits_no_copy: bool,
    outline: Outline,
    file_count: u64,
    /// By what is lacking: the number of paths, and the first.
    omitted: BTreeMap<String, (u64, String)>,
    largest_attributes: Option<(usize, PathBuf)>,
}

impl Inspection {
    /// A failure is one of the omissions, since it must not cost the volume its backup.
    pub fn new(volume: &Volume, view: &View) -> Self {
        let mut inspector = Inspector::default();
        let result = if view.is_block() { Ok(()) } else { inspector.volume(volume, view) };
        let describe = |(what, (count, first)): (String, (u64, String))| match count {
            1 => format!("the backup lacks {what}: {first}"),
            _ => format!("the backup lacks {what}: {first} and {} more", count - 1),
        };
        let outline = (result.is_ok() && !view.is_block()).then_some(inspector.outline);
        let failure = result.err().map(|error| format!("cannot check that the backup will restore exactly: {error}"));
        let omissions = inspector.omitted.into_iter().map(describe).chain(failure).collect();
        Self { omissions, largest_attributes: inspector.largest_attributes, file_count: inspector.file_count, outline }
    }
}

impl Inspector {
    fn omit(&mut self, what: &str, path: &Path) {
        let example = || format!("{path:?}").chars().take(EXAMPLE_LIMIT_CHARACTERS).collect();
        self.omitted.entry(what.to_owned()).or_insert_with(|| (0, example())).0 += 1;
    }

    fn volume(&mut self, volume: &Volume, view: &View) -> io::Result<()> {
        let top = File::open(view.path())?;
        self.inherits_no_copy = !volume.is_plain() && flags::read(&top)?.contains(IFlags::NOCOW);
        self.file(&top, Path::new("."))?;
        walk::descend(&top, Path::new(""), &mut |parent, path, entry, kind| {
            walk::unless_gone(self.outline.add(path, entry, kind))?;
            if kind.is_dir() || kind.is_file() {
                walk::open(parent, &entry.file_name(), OFlags::RDONLY)?.map_or(Ok(()), |file| self.file(&file, path))
            } else {
                walk::unless_gone(self.special_file(entry, path)).map(drop)
            }
        })
    }

    fn file(&mut self, file: &File, path: &Path) -> io::Result<()> {
        self.file_count += 1;
        let mut lost = flags::read(file)?;
        if self.inherits_no_copy {
            // Restored files should get checksums.
            lost.remove(IFlags::NOCOW);
        }
        for letter in flags::letters(lost).chars() {
            self.omit(&format!("the flag {letter} of chattr"), path);
        }
        let bytes = extended_bytes(file)?;
        if bytes > self.largest_attributes.as_ref().map_or(0, |(bytes, _)| *bytes) {
            self.largest_attributes = Some((bytes, path.to_owned()));
        }
        Ok(())
    }

    fn special_file(&mut self, entry: &DirEntry, path: &Path) -> io::Result<()> {
        let metadata = entry.metadata()?;
        if metadata.nlink() > 1 {
            self.omit("the hard links of files that are not regular", path);
        }
        if metadata.is_symlink() {
            if fs::read_link(entry.path())?.to_str().is_none() {
                self.omit("the targets of symbolic links that are not UTF-8, if restic is older than 0.17", path);
            }
            if extended_bytes_at(&entry.path())? > 0 {
                self.omit("the extended attributes of symbolic links, if restic is older than 0.17", path);
            }
        }
        Ok(())
    }
}
