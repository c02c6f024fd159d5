//! Rounds between two directories on real Btrfs images. They need root and loop devices.

use super::stream_version::StreamVersion;
use super::subvolumes::in_namespace;
use super::{Difference, Outdated, Replicas, Request, RoundId, Source, Target, Unsent, drop_snapshots, send};
use crate::image::btrfs;
use crate::sync::flags;
use crate::view::used_and_available;
use crate::{Size, Space, Upkeep, Users, Volume, old_copies, room};
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const NAMES: [&str; 2] = ["shop_data_1.sized", "shop_log_2.sized"];
const MEBIBYTE: usize = 1 << 20;

fn size() -> Size {
    Size::converted(256 << 20)
}

fn targets() -> Vec<Target> {
    NAMES.map(|name| Target { directory: name.to_owned(), bytes: size().bytes }).into()
}

struct Node {
    replicas: Replicas,
    sources: Vec<Source>,
    is_forced: bool,
    root: TempDir,
    abandoned_round: String,
    /// The directory above, which has the node's eviction level.
    _data: TempDir,
}

/// A connection that breaks after so many bytes.
struct Limited<'a> {
    socket: UnixStream,
    limit: usize,
    sent: &'a mut usize,
}

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.read(buffer)
    }
}

impl Write for Limited<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if *self.sent >= self.limit {
            self.socket.shutdown(std::net::Shutdown::Both)?;
        }
        self.socket.write(bytes).inspect(|count| *self.sent += count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// What a round has found, and how many bytes it has sent.
struct Outcome {
    result: io::Result<Option<RoundId>>,
    unsent: Vec<Unsent>,
    sent: usize,
}

impl Node {
    fn new() -> Self {
        let data = tempfile::tempdir().expect("a directory");
        let root = tempfile::tempdir_in(data.path()).expect("a directory");
        let sources = NAMES.map(|name| Source::new(Volume::at(&root.path().join(name)), size())).into();
        Self {
            replicas: Replicas::open(root.path()),
            sources,
            is_forced: false,
            root,
            abandoned_round: String::new(),
            _data: data,
        }
    }

    fn with_volumes() -> Self {
        let node = Self::new();
        node.sources.iter().for_each(|source| source.volume.create_empty(size()).expect("created"));
        node
    }

    /// Writes the same file to both volumes.
    fn write(&self, name: &str, bytes: &[u8]) {
        for source in &self.sources {
            source.volume.with_files(|files| fs::write(files.join(name), bytes)).expect("written");
        }
    }

    fn has(&self, name: &str, bytes: Option<&[u8]>) -> bool {
        let read = |files: &Path| Ok(fs::read(files.join(name)).ok());
        self.sources.iter().all(|source| source.volume.with_files(read).expect("mounted").as_deref() == bytes)
    }

    fn round(&mut self, standby: &Self, limit: usize) -> Outcome {
        let request = Request {
            id: RoundId::new(0),
            is_forced: self.is_forced,
            users: &Users::new(self.root.path()),
            abandoned_round: &self.abandoned_round,
            on_compared: &|| {},
        };
        let (socket, other_end) = UnixStream::pair().expect("sockets");
        let mut unsent = Vec::new();
        let mut sent = 0;
        let counter = &mut sent;
        let result = std::thread::scope(|scope| {
            scope.spawn(|| standby.replicas.receive(&targets(), other_end));
            send(
                &mut self.sources,
                &request,
                |found| unsent = found,
                move || Ok(Limited { socket, limit, sent: counter }),
            )
        });
        Outcome { result, unsent, sent }
    }

    /// A node whose disk is a snapshot of this one's.
    fn duplicate(&self) -> Self {
        let copy = Self::new();
        for name in NAMES {
            let mut command = std::process::Command::new("cp");
            command.args(["-a", "--sparse=always"]).arg(self.root.path().join(name)).arg(copy.root.path());
            assert!(command.status().expect("cp").success());
        }
        copy
    }

    /// The contents of a file in each old copy.
    fn kept(&self, name: &str) -> Vec<Vec<u8>> {
        let root = self.root.path();
        let read =
            |path: &Path| Volume::within(root, path).with_files(|files| fs::read(files.join(name))).expect("read");
        old_copies::list(root).iter().map(|copy| read(&copy.path)).collect()
    }

    fn promote(&self) {
        targets().iter().for_each(|target| self.replicas.promote(target).expect("promoted"));
    }
}

/// Data that does not compress.
fn noise(seed: u8, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut bytes);
    bytes
}

#[test]
fn a_round_that_breaks_in_its_second_volume_counts_for_neither() {
    let mut primary = Node::with_volumes();
    let mut standby = Node::new();
    primary.write("first", b"1");
    let first = primary.round(&standby, usize::MAX).result.expect("sent");
    primary.write("second", &noise(2, 2 * MEBIBYTE));
    assert!(primary.round(&standby, 3 * MEBIBYTE).result.is_err());

    standby.replicas = Replicas::open(standby.root.path());
    assert_eq!(NAMES.map(|name| standby.replicas.round(name)), [first; 2]);
    standby.promote();
    assert!(standby.has("first", Some(b"1")) && standby.has("second", None));
}

#[test]
fn rounds_send_only_differences_after_a_failure_and_after_the_roles_are_swapped() {
    let large = noise(1, 4 * MEBIBYTE);
    let mut nodes = [Node::with_volumes(), Node::new()];
    nodes[0].write("large", &large);
    assert_eq!(first_round(&mut nodes).unsent, [Unsent::Everything; 2]);
    for turn in 0..3 {
        let [primary, standby] = &mut nodes;
        primary.write("small", &noise(turn, MEBIBYTE / 2));
        assert!(primary.round(standby, MEBIBYTE / 4).result.is_err());
        let changed = primary.round(standby, usize::MAX);
        assert!(changed.result.expect("sent").is_some() && changed.sent < 2 * MEBIBYTE, "sent {}", changed.sent);
        let idle = primary.round(standby, usize::MAX);
        assert_eq!((idle.unsent, idle.sent), (vec![Unsent::Nothing; 2], 0));

        standby.promote();
        targets().iter().for_each(|target| primary.replicas.demote(target).expect("demoted"));
        assert!(standby.has("large", Some(&large)) && standby.has("small", Some(&noise(turn, MEBIBYTE / 2))));
        assert!(old_copies::list(primary.root.path()).is_empty());
        nodes.reverse();
    }
}

fn first_round([primary, standby]: &mut [Node; 2]) -> Outcome {
    let outcome = primary.round(standby, usize::MAX);
    assert!(outcome.result.is_ok(), "{:?}", outcome.result);
    outcome
}

#[test]
fn a_volume_with_unsent_writes_is_kept_aside_instead_of_demoted() {
    let mut nodes = [Node::with_volumes(), Node::new()];
    first_round(&mut nodes);
    nodes[0].write("late", b"1");
    nodes[0].replicas.demote(&targets()[0]).expect("set aside");
    let kept = old_copies::list(nodes[0].root.path());
    assert!(kept.len() == 1 && !kept[0].expires && !nodes[0].replicas.exists(NAMES[0]), "{kept:?}");
    assert!(kept[0].moved_ms.is_some(), "a restore would not offer it");
}

#[test]
fn an_emptied_volume_does_not_overwrite_its_replica() {
    let mut nodes = [Node::with_volumes(), Node::new()];
    nodes[0].write("orders", b"1");
    first_round(&mut nodes);
    nodes[0] = Node::with_volumes();
    first_round(&mut nodes);
    assert_eq!(nodes[1].kept("orders"), [b"1"; 2]);
}

#[test]
fn rolled_back_primary_sends_nothing_until_the_newer_round_is_abandoned() {
    let mut nodes = [Node::with_volumes(), Node::new()];
    nodes[0].write("orders", b"monday");
    first_round(&mut nodes);
    let mut monday = nodes[0].duplicate();
    nodes[0].write("orders", b"friday");
    let friday = first_round(&mut nodes).result.expect("sent").expect("a round");
    let [primary, standby] = nodes;
    drop(primary);

    monday.write("other", b"1");
    let error = monday.round(&standby, usize::MAX).result.expect_err("refused");
    assert_eq!(error.downcast::<Outdated>().expect("its cause"), Outdated(friday));
    assert_eq!(NAMES.map(|name| standby.replicas.round(name)), [Some(friday); 2]);

    monday.abandoned_round = friday.to_string();
    monday.round(&standby, usize::MAX).result.expect("sent");
    assert_eq!(standby.kept("orders"), [b"friday"; 2]);
}

#[test]
fn full_copy_of_a_descendant_replaces_the_replica_and_a_lost_ledger_does_not() {
    let mut nodes = [Node::with_volumes(), Node::new()];
    first_round(&mut nodes);
    nodes[0].sources.iter().for_each(|source| drop_snapshots(&source.volume).expect("dropped"));
    nodes[0].write("orders", b"1");
    first_round(&mut nodes);
    let root = nodes[1].root.path();
    assert!(old_copies::list(root).is_empty());

    fs::write(root.join(".standbys/rounds.json"), "{").expect("damaged");
    Replicas::open(root);
    assert_eq!(old_copies::list(root).iter().map(|copy| copy.expires).collect::<Vec<_>>(), [false; 2]);
}

impl Node {
    /// Opens a file of the first volume, which stays mounted for it.
    fn open(&self, name: &str) -> File {
        let open =
            |files: &Path| File::options().read(true).write(true).create(true).truncate(false).open(files.join(name));
        self.sources[0].volume.with_files(open).expect("opened")
    }

    /// Gives the mounted first volume the room that the node's upkeep would.
    fn widen(&self) {
        let volume = &self.sources[0].volume;
        room::widen(volume, &volume.btrfs_image().expect("an image"), size()).expect("widened");
    }

    fn replica_mebibytes(&self) -> u64 {
        self.replicas.replica(NAMES[0]).allocated_bytes() >> 20
    }

    /// A round that ends with a comparison of the first volume.
    fn compared_round(&mut self, standby: &Self) -> io::Result<Option<RoundId>> {
        self.sources[0].comparison.due_at = Instant::now();
        self.is_forced = true;
        self.round(standby, usize::MAX).result
    }

    fn has_finished_comparison(&self) -> bool {
        self.sources[0].comparison.due_at > Instant::now() + Duration::from_hours(1)
    }
}

fn append_noise(file: &File, mebibytes: usize) {
    let block = noise(1, MEBIBYTE);
    let start = file.metadata().expect("read").len();
    for index in 0..mebibytes {
        file.write_all_at(&block, start + (index * MEBIBYTE) as u64).expect("written");
    }
    file.sync_all().expect("synced");
}

#[test]
fn holes_stay_holes_in_both_stream_versions() {
    for version in [StreamVersion::first(), StreamVersion::default()] {
        let mut nodes = [Node::with_volumes(), Node::new()];
        nodes[0].sources[0].stream_version = version;
        let disk = nodes[0].open("disk");
        for mebibyte in [0, 20, 40, 60] {
            disk.write_all_at(&noise(mebibyte, MEBIBYTE), u64::from(mebibyte) << 20).expect("written");
        }
        first_round(&mut nodes);
        for offset in [20 << 20, 60 << 20] {
            fallocate(&disk, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, 1 << 20).expect("punched");
        }
        // No later command sets the length of this one.
        nodes[0].write("zeros", &[0; 100_001]);
        let [primary, standby] = &mut nodes;
        primary.compared_round(standby).expect("the same");
        assert!(primary.has_finished_comparison());

        standby.promote();
        assert_eq!(standby.open("disk").metadata().expect("read").blocks() * 512, 2 << 20, "{version:?}");
        assert!(standby.has("zeros", Some(&[0; 100_001])));
    }
}

#[test]
fn comparison_finds_a_changed_replica_and_a_full_copy_mends_it() {
    let mut nodes = [Node::with_volumes(), Node::new()];
    nodes[0].write("orders", b"right");
    let round = first_round(&mut nodes).result.expect("sent").expect("a round");
    let [primary, standby] = &mut nodes;
    let changed = in_namespace(standby.root.path(), |namespace| {
        let top = namespace.mount(&standby.replicas.replica(NAMES[0]))?;
        let snapshot = top.snapshot_path(round);
        btrfs(&["property", "set", "-f", "-ts"], &[&snapshot, Path::new("ro"), Path::new("false")])?;
        let file = File::options().write(true).open(snapshot.join("orders"))?;
        let time = file.metadata()?.modified()?;
        file.write_all_at(b"wrong", 0).and_then(|()| file.set_modified(time))
    });
    changed.expect("changed");

    let error = primary.compared_round(standby).expect_err("a difference");
    assert_eq!(Difference::from_error(&error).map(|difference| difference.index), Some(0), "{error}");
    let mended = primary.round(standby, usize::MAX);
    assert!(mended.result.is_ok() && mended.unsent[0] == Unsent::Everything, "{:?}", mended.result);
    primary.compared_round(standby).expect("the same");
    assert!(primary.has_finished_comparison());
    standby.promote();
    assert!(standby.has("orders", Some(b"right")));
}

#[test]
fn replica_at_the_floor_takes_a_round_that_fits_into_its_image_and_does_not_grow() {
    let mut nodes = [Node::with_volumes(), Node::new()];
    first_round(&mut nodes);
    let [primary, standby] = &mut nodes;
    Space::record_eviction_level(standby.root.path(), u64::MAX).expect("recorded");
    let before = standby.replica_mebibytes();
    let table = primary.open("table");
    append_noise(&table, 40);
    primary.round(standby, usize::MAX).result.expect("it fits");

    primary.widen();
    append_noise(&table, 260);
    let error = primary.round(standby, usize::MAX).result.expect_err("no room");
    assert!(error.to_string().contains("the node's disk lacks"), "{error}");
    assert!(standby.replica_mebibytes() <= before + 16, "{} after {before}", standby.replica_mebibytes());
    assert_eq!(standby.replicas.session(NAMES[0], |session| session.refusals), 0);
}

#[test]
fn replica_returns_the_blocks_of_an_abandoned_and_of_a_replaced_copy() {
    let mut nodes = [Node::with_volumes(), Node::new()];
    let table = nodes[0].open("table");
    nodes[0].widen();
    append_noise(&table, 400);
    first_round(&mut nodes);
    let [primary, standby] = &mut nodes;
    drop_snapshots(&primary.sources[0].volume).expect("dropped");
    primary.is_forced = true;
    assert!(primary.round(standby, 390 * MEBIBYTE).result.is_err());
    // Two copies take all 1,024 MiB that the image can have.
    assert!(standby.replica_mebibytes() < 960, "{}", standby.replica_mebibytes());
    primary.round(standby, usize::MAX).result.expect("sent");
    assert!(standby.replica_mebibytes() < 960, "{}", standby.replica_mebibytes());
}

#[test]
fn compaction_frees_the_extent_of_a_preallocated_and_truncated_file() {
    let node = Node::new();
    // The extents of a smaller file system are shorter.
    let size = Size::converted(4 << 30);
    node.sources[0].volume.create_empty(size).expect("created");
    for length in [300_000, 2 * MEBIBYTE, 40 * MEBIBYTE] {
        let contents = noise(0, length);
        let file = node.open(&length.to_string());
        fallocate(&file, FallocateFlags::empty(), 0, 200 << 20).expect("preallocated");
        file.write_all_at(&contents, 0).and_then(|()| file.sync_all()).expect("written");
        file.set_len(length as u64).and_then(|()| Ok(nix::unistd::syncfs(&file)?)).expect("truncated");
        let used_mebibytes = || used_and_available(&file).expect("measured").0 >> 20;
        assert!(used_mebibytes() > 128, "{}", used_mebibytes());

        Upkeep::new(node.sources[0].volume.clone()).run(&|| Some(size)).expect("compacted");
        assert!(used_mebibytes() < 64, "{length}: {}", used_mebibytes());
        assert_eq!(flags::letters(flags::read(&file).expect("read")), "");
        let read = |files: &Path| fs::read(files.join(length.to_string()));
        assert!(node.sources[0].volume.with_files(read).expect("read") == contents);
    }
}
