//! Snapshots and backups in pieces: their memory, repeated steps, and the older backup format.

use super::*;
use crate::encryption::Keyring;
use crate::history::{Author, Origin, Retention};
use crate::raft::backup::{self, pieces};
use crate::raft::tests::{Cluster, SECRET, connect, history, keyring, put, put_sized, put_text};
use crate::raft::types::{LogId, Membership};
use crate::raft::{RaftOptions, Replica, Transport, wire};
use crate::state::{Command, Key, Transaction};
use crate::store::disk::{Disk, MemoryDisk};
use crate::store::{Consensus, layout};
use futures::future::{BoxFuture, FutureExt};
use kubus_proto::kinds::{config_map, pod, secret};
use openraft::vote::RaftLeaderId;
use rand::distr::{Alphanumeric, SampleString};
use std::sync::atomic::{AtomicUsize, Ordering};

fn apply(state: &mut State, transaction: Transaction, now_ms: i64) {
    let mut origin = Origin::new(Retention::default());
    origin.push(1, Author::default());
    state.apply_from(Command { transactions: vec![transaction], now_ms }, Some(&origin));
}

/// A Secret, and `count` ConfigMaps of 100 kB that do not compress.
fn state(count: u64) -> State {
    let (mut state, text) = (State::default(), Alphanumeric.sample_string(&mut rand::rng(), 100_000));
    apply(&mut state, put_text(&secret::ROW, 0, "s", SECRET), 1);
    (1..=count).for_each(|i| apply(&mut state, put_text(&config_map::ROW, i, &format!("n{i}"), &text), 1));
    state
}

#[test]
fn writing_and_verifying_a_backup_holds_a_few_pieces() {
    let (state, keyring) = (Arc::new(state(100)), keyring(&["A"]));
    let (mut file, mut verified) = (tempfile::NamedTempFile::new().expect("a file"), None);
    let memory = allocation_counter::measure(|| {
        for piece in pieces::create(state.clone(), Arc::new(MemoryDisk::default()), keyring.clone()) {
            std::io::Write::write_all(&mut file, &piece).expect("writes");
        }
        verified = pieces::verify_backup(file.path(), &keyring).ok();
    });
    let bytes = file.path().metadata().expect("a file").len();
    assert!(bytes > 10 << 20 && memory.bytes_max < 3 << 20, "{} bytes for a file of {bytes}", memory.bytes_max);
    assert_eq!(verified, Some(pieces::Verified { format: 3, objects: 101, revision: 101, now_ms: 1 }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_of_both_formats_hide_secrets_and_restore_the_same() {
    let cluster = Cluster::start(1).await;
    cluster.write(put_text(&secret::ROW, 0, "s", SECRET)).await;
    for i in 1..4 {
        cluster.write(put_sized(i, &format!("n{i}"), 200_000)).await;
    }
    let leader = cluster.leader().await;
    let in_pieces = leader.backup_in_pieces().await.expect("a backup").collect::<Vec<_>>().concat();
    for (format, content) in [(2, leader.backup().await.expect("a backup").to_vec()), (3, in_pieces)] {
        assert!(!content.windows(SECRET.len()).any(|window| window == SECRET.as_bytes()));
        let (file, id) = (cluster.directory.path().join("backup"), u64::from(format));
        std::fs::write(&file, content).expect("writes");
        assert!(backup::read(&file, &Keyring::default()).expect_err("no key").to_string().contains("fingerprint"));
        assert_eq!(backup::read(&file, &cluster.keyring).expect("reads").0, format);
        let options =
            RaftOptions::new(id, vec![id], cluster.directory.path().join(id.to_string()), connect(&cluster.nats).await);
        let options = RaftOptions { keyring: cluster.keyring.clone(), restore: Some(file), ..options };
        let restored = Replica::start(options).await.expect("starts");
        assert!(restored.state().snapshot().objects == leader.state().snapshot().objects, "{format}");
        assert!(history(&restored) == history(&leader), "{format}");
        restored.stop().await;
    }
    cluster.stop().await;
}

#[test]
fn a_piece_with_a_secret_opens_only_with_its_key_and_at_its_position() {
    let keyring = keyring(&["A"]);
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::default());
    let all: Vec<Bytes> = records::pieces(Arc::new(state(0)), disk, keyring.clone()).collect();
    assert!(all.len() == 1 && records::decode(0, &all[0], &keyring).is_ok());
    assert!(
        records::decode(1, &all[0], &keyring).is_err() && records::decode(0, &all[0], &Keyring::default()).is_err()
    );
}

#[test]
fn old_pods_are_compressed_while_they_are_loaded() {
    let (mut state, disk, keyring) = (State::default(), MemoryDisk::default(), Keyring::default());
    (0..2).for_each(|i| apply(&mut state, put_text(&pod::ROW, i, &format!("p{i}"), "x"), 1));
    let mut snapshot = state.snapshot();
    snapshot.undo.remove(0);
    let applied = layout::Applied { revision: 2, now_ms: 1, ..Default::default() };
    layout::replace(&disk, &snapshot, &applied, &keyring).expect("writes");
    let (loaded, _) = layout::load(&disk, Default::default(), &keyring).expect("loads");
    let is_plain = |name| {
        let stored = loaded.stored(&Key::new(pod::ROW.resource_key(), "d", name)).expect("a pod");
        Arc::ptr_eq(&stored.load(), &stored.load())
    };
    assert_eq!((is_plain("p0"), is_plain("p1"), loaded.snapshot()), (false, true, snapshot));
}

/// Loses every second response.
struct Faulty {
    nats: async_nats::Client,
    requests: AtomicUsize,
}

impl Transport for Faulty {
    fn ask(&self, target: u64, rpc: &str, frame: Bytes, _: Duration) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let is_lost = self.requests.fetch_add(1, Ordering::Relaxed).is_multiple_of(2);
        let response = self.nats.ask(target, rpc, frame, Duration::from_secs(20));
        response.map(move |response| if is_lost { Err(CallError::Timeout(target)) } else { response }).boxed()
    }

    fn publish(&self, subject: String, message: Bytes) -> BoxFuture<'_, Result<(), String>> {
        Transport::publish(&self.nats, subject, message)
    }

    fn max_payload(&self) -> usize {
        self.nats.max_payload()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_install_once_despite_lost_responses_and_share_unchanged_objects() {
    let mut cluster = Cluster::start(0).await;
    // A member that waits to be added.
    cluster.start_one(2, 0).await;
    let (follower, mut state) = (cluster.replicas[&2].clone(), state(4));
    let shared = |state: &State| state.get(&Key::new("/configmaps", "d", "n1")).cloned();
    for index in 1..=3 {
        let nats = connect(&cluster.nats).await;
        let faulty = Arc::new(Faulty { nats, requests: AtomicUsize::new(0) });
        let peers = Peers::new(0, faulty, Arc::new(MemoryDisk::default()), cluster.keyring.clone());
        // An earlier leader left in the middle of a transfer.
        for (index, step) in (0..).zip([Step::Begin, Step::Piece(abandoned_piece())]) {
            call(&peers, 2, Request { transfer: 7, index, step }).await.map(drop).expect("a step");
        }
        apply(&mut state, put(100 + index, &format!("new{index}")), 1);
        let last_log_id = Some(LogId::new(openraft::alias::CommittedLeaderIdOf::<TypeConfig>::new(1, 1), index));
        let voters = openraft::Membership::new_with_defaults(vec![[1].into()], [2]);
        let meta = SnapshotMeta { last_log_id, last_membership: Membership::new(last_log_id, voters) };
        let before = shared(&follower.state());
        send(&peers, 2, Vote::new_committed(1, 1), meta, Arc::new(state.clone())).await.expect("installs");
        assert_eq!(layout::generation(&*follower.disk).expect("reads"), index as u32);
        assert_eq!(history(&follower).len() as u64, state.revision());
        assert!(before.zip(shared(&follower.state())).is_none_or(|(before, after)| Arc::ptr_eq(&before, &after)));
        let (loaded, _) = layout::load(&*follower.disk, Default::default(), &cluster.keyring).expect("loads");
        for found in [&loaded, &*follower.state()] {
            assert!(found.snapshot() == state.snapshot(), "snapshot {index}");
        }
    }
    let late = Request { transfer: 7, index: 2, step: Step::Piece(abandoned_piece()) };
    let frame = wire::frame(&late).expect("encodes");
    let response = connect(&cluster.nats).await.ask(2, SNAPSHOT_STEP, frame, Duration::from_secs(20)).await;
    assert!(wire::decode::<Result<Response, String>>(&response.expect("responds")).expect("decodes").is_err());
    drop(follower);
    cluster.stop().await;
}

/// The first piece of another state, with an object that is large enough to be written at once.
fn abandoned_piece() -> Bytes {
    let mut state = State::default();
    state.apply(Command { transactions: vec![put_sized(1, "abandoned", 2 << 20)], now_ms: 1 });
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::default());
    records::pieces(Arc::new(state), disk, Arc::<Keyring>::default()).next().expect("a piece")
}
