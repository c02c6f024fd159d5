//! An in-memory file system that tracks what was synced. A power cut keeps a random subset of the unsynced blocks.

use fuser::{
    BackgroundSession, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner,
    Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry,
    ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr, WriteFlags,
};
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

/// What a disk writes at once, in bytes.
const BLOCK: usize = 4_096;
/// How long the kernel may cache attributes.
const TTL: Duration = Duration::from_secs(1);

/// What was done to a file since it was last synced.
#[derive(Clone)]
enum Change {
    Write(usize, Vec<u8>),
    Size(usize),
}

#[derive(Clone, Default)]
struct Node {
    parent: u64,
    name: String,
    is_folder: bool,
    /// As programs see it.
    seen: Vec<u8>,
    /// As it surely is after a power cut.
    synced: Vec<u8>,
    since: Vec<Change>,
}

fn change(content: &mut Vec<u8>, change: &Change) {
    match change {
        Change::Size(size) => content.resize(*size, 0),
        Change::Write(at, data) => {
            let end = at + data.len();
            if content.len() < end {
                content.resize(end, 0);
            }
            content[*at..end].copy_from_slice(data);
        }
    }
}

/// All files by their numbers.
#[derive(Clone)]
pub struct Files(BTreeMap<u64, Node>);

impl Default for Files {
    fn default() -> Self {
        Self(BTreeMap::from([(1, Node { is_folder: true, ..Node::default() })]))
    }
}

impl Files {
    /// What is left when the power fails now.
    fn after_power_cut(&self, random: &mut StdRng) -> Self {
        let mut left = self.clone();
        for node in left.0.values_mut() {
            for done in std::mem::take(&mut node.since) {
                match done {
                    Change::Write(at, data) => {
                        for (position, block) in data.chunks(BLOCK).enumerate() {
                            if random.random_bool(0.5) {
                                change(&mut node.synced, &Change::Write(at + position * BLOCK, block.to_vec()));
                            }
                        }
                    }
                    size => change(&mut node.synced, &size),
                }
            }
            node.seen = node.synced.clone();
        }
        left
    }

    fn find(&self, parent: u64, name: &OsStr) -> Option<u64> {
        let is_it = |node: &Node| node.parent == parent && OsStr::new(&node.name) == name;
        self.0.iter().find(|(_, node)| is_it(node)).map(|(number, _)| *number)
    }

    fn add(&mut self, parent: u64, name: &OsStr, is_folder: bool) -> u64 {
        let number = self.0.keys().last().map_or(2, |last| last + 1);
        let name = name.to_string_lossy().into_owned();
        self.0.insert(number, Node { parent, name, is_folder, ..Node::default() });
        number
    }

    fn attributes(&self, number: u64) -> Option<FileAttr> {
        let node = self.0.get(&number)?;
        let (kind, perm) = if node.is_folder { (FileType::Directory, 0o755) } else { (FileType::RegularFile, 0o644) };
        let size = node.seen.len() as u64;
        let times = [UNIX_EPOCH; 4];
        Some(FileAttr {
            ino: INodeNo(number),
            size,
            blocks: size.div_ceil(512),
            atime: times[0],
            mtime: times[1],
            ctime: times[2],
            crtime: times[3],
            kind,
            perm,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: BLOCK as u32,
            flags: 0,
        })
    }
}

/// A mounted disk.
pub struct LossyDisk {
    files: Arc<Mutex<Files>>,
    _session: BackgroundSession,
}

impl LossyDisk {
    /// Mounts the files at a directory.
    pub fn mount(files: Files, place: &Path) -> std::io::Result<Self> {
        let files = Arc::new(Mutex::new(files));
        let session = fuser::spawn_mount(Handler(files.clone()), place, &fuser::Config::default())?;
        Ok(Self { files, _session: session })
    }

    /// What would be left if the power failed now.
    pub fn after_power_cut(&self, random: &mut StdRng) -> Files {
        self.files.lock().unwrap_or_else(PoisonError::into_inner).after_power_cut(random)
    }
}

struct Handler(Arc<Mutex<Files>>);

impl Handler {
    fn files(&self) -> MutexGuard<'_, Files> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn entry(&self, number: Option<u64>, reply: ReplyEntry) {
        match number.and_then(|number| self.files().attributes(number)) {
            Some(attributes) => reply.entry(&TTL, &attributes, Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn remove(&self, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let mut files = self.files();
        match files.find(parent.0, name) {
            // Open handles remain valid.
            Some(number) => {
                if let Some(node) = files.0.get_mut(&number) {
                    node.parent = 0;
                }
                reply.ok();
            }
            None => reply.error(Errno::ENOENT),
        }
    }

    fn change(&self, ino: INodeNo, done: Change) -> Result<(), Errno> {
        let mut files = self.files();
        let node = files.0.get_mut(&ino.0).ok_or(Errno::ENOENT)?;
        change(&mut node.seen, &done);
        node.since.push(done);
        Ok(())
    }
}

impl Filesystem for Handler {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let number = self.files().find(parent.0, name);
        self.entry(number, reply);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.files().attributes(ino.0) {
            Some(attributes) => reply.attr(&TTL, &attributes),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        changes: SetAttr,
        handle: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        if let Some(size) = changes.size
            && let Err(error) = self.change(ino, Change::Size(size as usize))
        {
            return reply.error(error);
        }
        self.getattr(request, ino, handle, reply);
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let number = self.files().add(parent.0, name, true);
        self.entry(Some(number), reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.remove(parent, name, reply);
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.remove(parent, name, reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        _: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let mut files = self.files();
        let (found, replaced) = (files.find(parent.0, name), files.find(new_parent.0, new_name));
        if let Some(node) = replaced.and_then(|number| files.0.get_mut(&number)) {
            node.parent = 0;
        }
        match found.and_then(|number| files.0.get_mut(&number)) {
            Some(node) => {
                node.parent = new_parent.0;
                node.name = new_name.to_string_lossy().into_owned();
                reply.ok();
            }
            None => reply.error(Errno::ENOENT),
        }
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let mut files = self.files();
        let number = files.add(parent.0, name, false);
        match files.attributes(number) {
            Some(attributes) => {
                reply.created(&TTL, &attributes, Generation(0), FileHandle(0), FopenFlags::empty());
            }
            None => reply.error(Errno::ENOENT),
        }
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let files = self.files();
        let Some(node) = files.0.get(&ino.0) else { return reply.error(Errno::ENOENT) };
        let start = node.seen.len().min(offset as usize);
        reply.data(&node.seen[start..node.seen.len().min(start + size as usize)]);
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        match self.change(ino, Change::Write(offset as usize, data.to_vec())) {
            Ok(()) => reply.written(data.len() as u32),
            Err(error) => reply.error(error),
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        if let Some(node) = self.files().0.get_mut(&ino.0) {
            node.synced = node.seen.clone();
            node.since.clear();
        }
        reply.ok();
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        reply.ok();
    }

    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let files = self.files();
        let inside = files.0.iter().filter(|(number, node)| node.parent == ino.0 && **number != 1);
        for (position, (number, node)) in (1_u64..).zip(inside).skip(offset as usize) {
            let kind = if node.is_folder { FileType::Directory } else { FileType::RegularFile };
            if reply.add(INodeNo(*number), position, kind, &node.name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let blocks = 1 << 24;
        reply.statfs(blocks, blocks, blocks, 1 << 20, 1 << 20, BLOCK as u32, 255, BLOCK as u32);
    }
}
