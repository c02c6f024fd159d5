//! Three replicas in one process over a real nats-server.

use super::*;
use crate::encryption::Keyring;
use crate::history::{Class, Filter, Origin, Record};
use crate::state::{Action, Command, Conflict, Draft, Key, Op, RequestId, Require};
use crate::store::StoreDirs;
use futures::StreamExt;
use kubus_proto::event::{Bookmark, Change};
use kubus_proto::kinds::{config_map, secret};
use kubus_proto::{KindRow, subject};
use kubus_testbed::NatsServer;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};
use uuid::Uuid;

const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn connect(nats: &NatsServer) -> async_nats::Client {
    async_nats::connect(nats.url()).await.expect("connects")
}

/// Encrypts Secrets with the first of the keys made from these letters. Only every fourth letter yields valid base64.
pub(crate) fn keyring(letters: &[&str]) -> Arc<Keyring> {
    let key = |letter: &&str| json!({"name": letter, "secret": format!("{}=", letter.repeat(43))});
    let keys: Vec<_> = letters.iter().map(key).collect();
    let resources = json!([{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": keys}}]}]);
    let text = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
        "resources": resources});
    Arc::new(Keyring::parse(Path::new("keys.yaml"), &text.to_string()).expect("keys"))
}

pub(super) struct Cluster {
    pub(super) nats: NatsServer,
    pub(super) directory: tempfile::TempDir,
    pub(super) keyring: Arc<Keyring>,
    pub(super) replicas: BTreeMap<u64, Arc<Replica>>,
}

impl Cluster {
    pub(super) async fn start(size: u64) -> Self {
        let nats = NatsServer::start(&[]);
        let directory = tempfile::tempdir().expect("a directory");
        let mut cluster = Self { nats, directory, keyring: keyring(&["A"]), replicas: BTreeMap::new() };
        for id in 1..=size {
            cluster.start_one(id, size).await;
        }
        cluster
    }

    pub(super) async fn start_one(&mut self, id: u64, size: u64) {
        let replica = self.try_start(id, size).await.expect("starts");
        self.replicas.insert(id, replica);
    }

    pub(super) async fn try_start(&self, id: u64, size: u64) -> Result<Arc<Replica>, StartError> {
        let data_dir = self.directory.path().join(id.to_string());
        let options = RaftOptions::new(id, (1..=size).collect(), data_dir, connect(&self.nats).await);
        Replica::start(RaftOptions { keyring: self.keyring.clone(), ..options }).await
    }

    pub(super) async fn stop_one(&mut self, id: u64) {
        self.replicas.remove(&id).expect("runs").stop().await;
    }

    pub(super) async fn stop(mut self) {
        while let Some((_, replica)) = self.replicas.pop_first() {
            replica.stop().await;
        }
    }

    /// Waits for a leader.
    pub(super) async fn leader(&self) -> Arc<Replica> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(leader) = self.replicas.values().find(|replica| replica.is_leader()) {
                return leader.clone();
            }
            assert!(Instant::now() < deadline, "no leader");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Retries a proposal until a leader accepts it, as a client does.
    pub(super) async fn write(&self, transaction: Transaction) -> Outcome {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let leader = self.leader().await;
            match leader.propose_as(jane(), vec![transaction.clone()]).await {
                Ok(mut outcomes) => return outcomes.remove(0),
                Err(error) => assert!(error.retryable() && Instant::now() < deadline, "{error}"),
            }
        }
    }

    pub(super) async fn all_equal(&self) {
        for replica in self.replicas.values() {
            let deadline = Instant::now() + TIMEOUT;
            while let Err(error) = replica.barrier().await {
                assert!(error.retryable() && Instant::now() < deadline, "{error}");
            }
        }
        let snapshots: Vec<_> = self.replicas.values().map(|replica| replica.state().snapshot()).collect();
        assert!(snapshots.windows(2).all(|pair| pair[0] == pair[1]), "replicas differ");
        let histories: Vec<_> = self.replicas.values().map(|replica| history(replica)).collect();
        assert!(histories.windows(2).all(|pair| pair[0] == pair[1]), "histories differ");
        assert_eq!(histories[0].len() as u64, snapshots[0].revision, "every change is in the history");
    }
}

fn jane() -> Author {
    Author { user: "jane".into(), class: Class::User, ..Author::default() }
}

pub(super) fn history(replica: &Replica) -> Vec<(Class, Arc<Record>)> {
    replica.history().scan(&Filter::default(), u64::MAX, i64::MIN).collect::<Result<_, _>>().expect("reads")
}

pub(super) fn put(i: u64, name: &str) -> Transaction {
    put_sized(i, name, 1)
}

pub(super) fn put_sized(i: u64, name: &str, size: usize) -> Transaction {
    put_text(&config_map::ROW, i, name, &"x".repeat(size))
}

pub(super) fn put_text(row: &KindRow, i: u64, name: &str, text: &str) -> Transaction {
    let data = json!({"i": i.to_string(), "v": text});
    let object = json!({"metadata": {"name": name, "namespace": "d", "uid": i.to_string()}, "data": data});
    let key = Key::new(row.resource_key(), "d", name);
    let action = Action::Put(Draft::encode(row, &object).expect("encodes"));
    let id = RequestId { request: Uuid::from_u128(u128::from(i)), part: 0 };
    Transaction { id, ops: vec![Op { key, require: Require::absent(), action }] }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_survive_the_death_of_leaders_and_a_restart_of_all() {
    let mut cluster = Cluster::start(3).await;
    let mut next = 0;
    for _ in 0..3 {
        for _ in 0..20 {
            let outcome = cluster.write(put(next, &format!("n{next}"))).await;
            assert!(matches!(outcome, Outcome::Done { .. } | Outcome::Repeated { .. }), "{outcome:?}");
            next += 1;
        }
        // A retried request is applied only once, on any leader.
        let last = next - 1;
        let outcome = cluster.write(put(last, &format!("n{last}"))).await;
        let revision = cluster.leader().await.state().revision();
        assert_eq!(outcome, Outcome::Repeated { revisions: vec![revision] });
        let leader = cluster.leader().await.status().id;
        let died = Instant::now();
        cluster.stop_one(leader).await;
        let outcome = cluster.write(put(next, &format!("n{next}"))).await;
        next += 1;
        assert!(matches!(outcome, Outcome::Done { .. } | Outcome::Repeated { .. }), "{outcome:?}");
        eprintln!("a write succeeded {:?} after its leader stopped", died.elapsed());
        let outcome = cluster.write(put(next, "n0")).await;
        assert_eq!(outcome, Outcome::Failed { op: 0, conflict: Conflict::Exists });
        next += 1;
        cluster.start_one(leader, 3).await;
        cluster.all_equal().await;
    }
    let snapshot = cluster.leader().await.state().snapshot();
    for id in 1..=3 {
        cluster.stop_one(id).await;
    }
    for id in 1..=3 {
        cluster.start_one(id, 3).await;
    }
    cluster.leader().await;
    cluster.all_equal().await;
    assert_eq!(cluster.replicas[&1].state().snapshot(), snapshot);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_far_behind_is_given_a_snapshot() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await.status().id;
    let behind = leader % 3 + 1;
    cluster.write(put(0, "before")).await;
    cluster.stop_one(behind).await;
    cluster.write(put_text(&secret::ROW, 200, "s", SECRET)).await;
    cluster.write(put_text(&config_map::ROW, 201, "c", OPEN)).await;
    // Together these exceed one NATS message.
    for i in 1..=40 {
        cluster.write(put_sized(i, &format!("n{i}"), 100_000)).await;
    }
    let leader = cluster.leader().await;
    let index = leader.shared.position.borrow().index;
    leader.raft.trigger().snapshot().await.expect("snapshot");
    let wait = leader.raft.wait(Some(TIMEOUT));
    let enough = |metrics: &openraft::RaftMetrics<TypeConfig>| metrics.snapshot.is_some_and(|id| id.index >= index);
    wait.metrics(enough, "snapshot").await.expect("built");
    leader.raft.trigger().purge_log(index).await.expect("purge");
    let gone = |metrics: &openraft::RaftMetrics<TypeConfig>| metrics.purged.is_some_and(|id| id.index >= index);
    leader.raft.wait(Some(TIMEOUT)).metrics(gone, "purged").await.expect("purged");
    drop(leader);
    cluster.start_one(behind, 3).await;
    cluster.all_equal().await;
    cluster.write(put(100, "after")).await;
    cluster.all_equal().await;
    // The installed snapshot survives a restart.
    cluster.stop_one(behind).await;
    cluster.start_one(behind, 3).await;
    cluster.all_equal().await;
    // The Secret is encrypted on every disk, including the one that received the snapshot.
    let directory = cluster.directory.path().to_owned();
    assert_eq!((holders(&directory, SECRET), holders(&directory, OPEN)), (0, 3));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_logs_are_limited_in_bytes_while_a_member_is_down() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    // The smallest limits: 1 MiB for each log.
    leader.budget().configure(Some(u64::MAX), Some(0));
    let deadline = Instant::now() + TIMEOUT;
    while leader.budget().limit(Origin::default(), &leader.state()).change_log_bytes.is_none() {
        assert!(Instant::now() < deadline, "the members do not report");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let behind = leader.status().id % 3 + 1;
    cluster.stop_one(behind).await;
    let is_purged = || leader.raft.metrics().borrow_watched().purged.is_some();
    while leader.state().log_first() <= 1 || !is_purged() {
        let i = leader.state().revision();
        assert!(i < 100, "the logs have grown to 20 MB");
        let text: String = (0..12_500).map(|_| format!("{:016x}", rand::random::<u64>())).collect();
        cluster.write(put_text(&config_map::ROW, i, &format!("n{i}"), &text)).await;
    }
    drop(leader);
    cluster.start_one(behind, 3).await;
    cluster.all_equal().await;
    cluster.stop().await;
}

/// Counts the members whose store contains `text` in plaintext.
fn holders(directory: &Path, text: &str) -> usize {
    let finder = |path: &Path| std::fs::read(path).is_ok_and(|b| b.windows(text.len()).any(|w| w == text.as_bytes()));
    let files = |member: &Path| {
        let store = std::fs::read_dir(StoreDirs::within(member).current().expect("a directory")).expect("store");
        store.map(|file| file.expect("file").path()).any(|path| finder(&path))
    };
    let members = std::fs::read_dir(directory).expect("members");
    members.filter(|member| files(&member.as_ref().expect("member").path())).count()
}

pub(super) const SECRET: &str = "correct horse battery staple";
const OPEN: &str = "to be or not to be";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_changed_while_the_group_goes_on() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(put_text(&secret::ROW, 0, "s", SECRET)).await;
    cluster.write(put_text(&config_map::ROW, 1, "c", OPEN)).await;
    let mut next = 2;
    // The new key is listed last, then first, then alone. Each member restarts while the others still use the previous
    // keys.
    for letters in [&["A", "E"][..], &["E", "A"], &["E"]] {
        cluster.keyring = keyring(letters);
        for id in 1..=3 {
            cluster.stop_one(id).await;
            cluster.start_one(id, 3).await;
            let outcome = cluster.write(put_text(&secret::ROW, next, &format!("s{next}"), SECRET)).await;
            assert!(matches!(outcome, Outcome::Done { .. } | Outcome::Repeated { .. }), "{letters:?}: {outcome:?}");
            next += 1;
            cluster.all_equal().await;
        }
    }
    for id in 1..=3 {
        cluster.stop_one(id).await;
    }
    assert_eq!((holders(cluster.directory.path(), SECRET), holders(cluster.directory.path(), OPEN)), (0, 3));
    // Without its key a store is refused and left unchanged.
    cluster.keyring = keyring(&["A"]);
    let error = cluster.try_start(1, 3).await.err().expect("a wrong key").to_string();
    assert!(
        error.starts_with("cannot read the store of apiserver 1: it is encrypted with a key (fingerprint "),
        "{error}"
    );
    assert!(error.contains(" that is not in keys.yaml, which has A ("), "{error}");
    cluster.keyring = keyring(&["E"]);
    for id in 1..=3 {
        cluster.start_one(id, 3).await;
    }
    cluster.leader().await;
    cluster.all_equal().await;
    assert_eq!(cluster.replicas[&1].state().revision(), next);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_and_bookmarks_are_published_by_the_leader_alone() {
    let cluster = Cluster::start(3).await;
    let nats = connect(&cluster.nats).await;
    let mut events = nats.subscribe(subject::events_of("", "configmaps", None)).await.expect("subscribes");
    let mut bookmarks = nats.subscribe(subject::BOOKMARKS).await.expect("subscribes");
    nats.flush().await.expect("flushes");
    cluster.leader().await;
    for i in 0..10 {
        cluster.write(put(i, &format!("n{i}"))).await;
    }
    for expected in 1..=10 {
        let message = tokio::time::timeout(TIMEOUT, events.next()).await.expect("in time").expect("open");
        let change: Change = kubus_proto::codec::decode(&message.payload).expect("decodes");
        assert_eq!((change.revision, change.previous), (expected, expected - 1));
    }
    loop {
        let message = tokio::time::timeout(TIMEOUT, bookmarks.next()).await.expect("in time").expect("open");
        let bookmark: Bookmark = kubus_proto::codec::decode(&message.payload).expect("decodes");
        if bookmark.revision == 10 {
            assert_eq!(bookmark.resources["/configmaps"], 10);
            break;
        }
    }
    let more = tokio::time::timeout(Duration::from_millis(200), events.next()).await;
    assert!(more.is_err(), "an event came twice");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_alone_leads_at_once_and_comes_back() {
    let mut cluster = Cluster::start(1).await;
    for round in 0..3 {
        assert_eq!(cluster.write(put(round, &format!("n{round}"))).await, Outcome::Done { revisions: vec![round + 1] });
        cluster.replicas[&1].barrier().await.expect("reads");
        cluster.stop_one(1).await;
        cluster.start_one(1, 1).await;
    }
    assert_eq!(cluster.leader().await.state().len(), 3);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_over_when_a_leader_stops_in_order() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(put(0, "a")).await;
    let leader = cluster.leader().await.status().id;
    let stopped = Instant::now();
    cluster.replicas.remove(&leader).expect("runs").shutdown().await;
    cluster.write(put(1, "b")).await;
    eprintln!("a write succeeded {:?} after its leader handed over", stopped.elapsed());
    cluster.stop().await;
}

#[tokio::test]
async fn a_damaged_store_is_moved_away_and_its_member_stays_away() {
    let nats = NatsServer::start(&[]);
    let directory = tempfile::tempdir().expect("a directory");
    let start = |path: &Path, nats| Replica::start(RaftOptions::new(1, vec![1], path, nats));
    std::fs::create_dir_all(directory.path().join("store")).expect("a directory");
    std::fs::write(directory.path().join("store/conf"), "these are not the settings of a database").expect("file");
    let first = start(directory.path(), connect(&nats).await).await.err();
    assert!(
        matches!(&first, Some(StartError::Damaged { moved_to, .. }) if moved_to.join("conf").exists()),
        "{first:?}"
    );
    let second = start(directory.path(), connect(&nats).await).await.err();
    assert!(matches!(second, Some(StartError::WasDamaged { .. })), "{second:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_remembers_that_it_began_with_a_backup() {
    let cluster = Cluster::start(1).await;
    cluster.write(put(0, "a")).await;
    let file = cluster.directory.path().join("backup");
    std::fs::write(&file, cluster.leader().await.backup().await.expect("a backup")).expect("a file");
    let options = RaftOptions::new(7, vec![7], cluster.directory.path().join("7"), connect(&cluster.nats).await);
    let options = RaftOptions { keyring: cluster.keyring.clone(), restore: Some(file), ..options };
    for round in 0..3 {
        let replica = Replica::start(options.clone()).await.expect("starts");
        let mut leadership = replica.leadership();
        let leads = tokio::time::timeout(TIMEOUT, leadership.wait_for(|leads| *leads)).await;
        drop(leads.expect("in time").expect("it leads"));
        let state = replica.state();
        assert_eq!(state.began(), Some(1_000_000_001), "round {round}");
        assert_eq!(history(&replica), history(&cluster.replicas[&1]), "round {round}");
        assert!(&*history(&replica)[0].1.user == "jane" && state.history().is_lost(5) && !state.history().is_lost(1));
        // Clients of the old cluster may have seen this revision, which the backup does not have.
        assert!(state.changes("/configmaps", None, 5, usize::MAX).is_err(), "round {round}");
        replica.stop().await;
    }
    cluster.stop().await;
}

#[test]
fn the_previous_release_reads_entries_and_snapshots_that_have_a_trailer() {
    let (old, new) = (keyring(&["A"]), keyring(&["E", "A"]));
    let command = Command { transactions: vec![put_text(&secret::ROW, 1, "s", SECRET)], now_ms: 1 };
    let mut origin = Origin::new(Retention::default());
    origin.push(1, jane());
    // `open` and `decode` are what that release runs.
    for origin in [None, Some(origin)] {
        let proposal = Proposal::with_origin(&command, origin.as_ref(), &old).expect("encodes");
        assert_eq!(proposal.open(&old).expect("decodes"), command);
        let renewed = proposal.renew(&new).expect("renews");
        assert_eq!(renewed.open_with_origin(&new).expect("decodes"), (command.clone(), origin));
    }
    for trailer in [None, Some("history".to_owned()), Some("x".repeat(3 << 20))] {
        let frame = wire::frame_with_trailer(&7, trailer.as_ref()).expect("encodes");
        let receive = || wire::Message(wire::Frame::parse(frame.clone()).expect("a frame").data);
        assert_eq!(receive().decode::<u8>().expect("decodes"), 7);
        assert!(receive().decode_with_trailer::<u8, String>().expect("decodes") == (7, trailer));
    }
}
