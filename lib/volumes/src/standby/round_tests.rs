//! Rounds between two directories on real Btrfs images. They need root and loop devices.

use super::{Outdated, Replicas, Request, RoundId, Source, Target, Unsent, send};
use crate::{Size, Users, Volume, old_copies};
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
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
    root: TempDir,
    abandoned_round: String,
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
        let root = tempfile::tempdir().expect("a directory");
        let sources = NAMES.map(|name| Source::new(Volume::at(&root.path().join(name)), size())).into();
        Self { replicas: Replicas::open(root.path()), sources, root, abandoned_round: String::new() }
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
            is_forced: false,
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
    nodes[0].sources.iter().for_each(|source| super::drop_snapshots(&source.volume).expect("dropped"));
    nodes[0].write("orders", b"1");
    first_round(&mut nodes);
    let root = nodes[1].root.path();
    assert!(old_copies::list(root).is_empty());

    fs::write(root.join(".standbys/rounds.json"), "{").expect("damaged");
    Replicas::open(root);
    assert_eq!(old_copies::list(root).iter().map(|copy| copy.expires).collect::<Vec<_>>(), [false; 2]);
}
