//! Three replicas in one process over a real nats-server.

use super::*;
use crate::encryption::Keyring;
use crate::state::{Action, Conflict, Draft, Key, Op, RequestId, Require};
use crate::store::Place;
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

const PATIENCE: Duration = Duration::from_secs(20);

pub(super) async fn connect(nats: &NatsServer) -> async_nats::Client {
    async_nats::connect(nats.url()).await.expect("connects")
}

/// Seals Secrets with the first of the keys that these letters make; base64 has room for every fourth one.
fn keyring(letters: &[&str]) -> Arc<Keyring> {
    let key = |letter: &&str| json!({"name": letter, "secret": format!("{}=", letter.repeat(43))});
    let keys: Vec<_> = letters.iter().map(key).collect();
    let resources = json!([{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": keys}}]}]);
    let text = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
        "resources": resources});
    Arc::new(Keyring::parse(Path::new("keys.yaml"), &text.to_string()).expect("keys"))
}

pub(super) struct Group {
    pub(super) nats: NatsServer,
    pub(super) folder: tempfile::TempDir,
    pub(super) keyring: Arc<Keyring>,
    pub(super) replicas: BTreeMap<u64, Arc<Replica>>,
}

impl Group {
    pub(super) async fn start(size: u64) -> Self {
        let nats = NatsServer::start(&[]);
        let folder = tempfile::tempdir().expect("folder");
        let mut group = Self { nats, folder, keyring: keyring(&["A"]), replicas: BTreeMap::new() };
        for id in 1..=size {
            group.start_one(id, size).await;
        }
        group
    }

    pub(super) async fn start_one(&mut self, id: u64, size: u64) {
        let replica = self.try_start(id, size).await.expect("starts");
        self.replicas.insert(id, replica);
    }

    pub(super) async fn try_start(&self, id: u64, size: u64) -> Result<Arc<Replica>, StartError> {
        let data_dir = self.folder.path().join(id.to_string());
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
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(leader) = self.replicas.values().find(|replica| replica.is_leader()) {
                return leader.clone();
            }
            assert!(Instant::now() < deadline, "no leader");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Proposes until somebody takes it, as a client does.
    pub(super) async fn write(&self, transaction: Transaction) -> Outcome {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let leader = self.leader().await;
            match leader.propose(vec![transaction.clone()]).await {
                Ok(mut outcomes) => return outcomes.remove(0),
                Err(error) => assert!(error.retryable() && Instant::now() < deadline, "{error}"),
            }
        }
    }

    pub(super) async fn all_equal(&self) {
        for replica in self.replicas.values() {
            let deadline = Instant::now() + PATIENCE;
            while let Err(error) = replica.barrier().await {
                assert!(error.retryable() && Instant::now() < deadline, "{error}");
            }
        }
        let images: Vec<_> = self.replicas.values().map(|replica| replica.state().image()).collect();
        assert!(images.windows(2).all(|pair| pair[0] == pair[1]), "replicas differ");
    }
}

pub(super) fn put(i: u64, name: &str) -> Transaction {
    put_sized(i, name, 1)
}

pub(super) fn put_sized(i: u64, name: &str, size: usize) -> Transaction {
    put_text(&config_map::ROW, i, name, &"x".repeat(size))
}

fn put_text(row: &KindRow, i: u64, name: &str, text: &str) -> Transaction {
    let data = json!({"i": i.to_string(), "v": text});
    let object = json!({"metadata": {"name": name, "namespace": "d", "uid": i.to_string()}, "data": data});
    let key = Key::new(row.resource_key(), "d", name);
    let action = Action::Put(Draft::encode(row, &object).expect("encodes"));
    let id = RequestId { request: Uuid::from_u128(u128::from(i)), part: 0 };
    Transaction { id, ops: vec![Op { key, require: Require::absent(), action }] }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_survive_the_death_of_leaders_and_a_restart_of_all() {
    let mut group = Group::start(3).await;
    let mut next = 0;
    for _ in 0..3 {
        for _ in 0..20 {
            let outcome = group.write(put(next, &format!("n{next}"))).await;
            assert!(matches!(outcome, Outcome::Done { .. } | Outcome::Repeated { .. }), "{outcome:?}");
            next += 1;
        }
        // A repeated request is answered once, whoever leads.
        let last = next - 1;
        let outcome = group.write(put(last, &format!("n{last}"))).await;
        let revision = group.leader().await.state().revision();
        assert_eq!(outcome, Outcome::Repeated { revisions: vec![revision] });
        let leader = group.leader().await.status().id;
        let died = Instant::now();
        group.stop_one(leader).await;
        let outcome = group.write(put(next, &format!("n{next}"))).await;
        next += 1;
        assert!(matches!(outcome, Outcome::Done { .. } | Outcome::Repeated { .. }), "{outcome:?}");
        eprintln!("a write succeeded {:?} after its leader stopped", died.elapsed());
        let outcome = group.write(put(next, "n0")).await;
        assert_eq!(outcome, Outcome::Failed { op: 0, conflict: Conflict::Exists });
        next += 1;
        group.start_one(leader, 3).await;
        group.all_equal().await;
    }
    let image = group.leader().await.state().image();
    for id in 1..=3 {
        group.stop_one(id).await;
    }
    for id in 1..=3 {
        group.start_one(id, 3).await;
    }
    group.leader().await;
    group.all_equal().await;
    assert_eq!(group.replicas[&1].state().image(), image);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_far_behind_is_given_a_snapshot() {
    let mut group = Group::start(3).await;
    let leader = group.leader().await.status().id;
    let behind = leader % 3 + 1;
    group.write(put(0, "before")).await;
    group.stop_one(behind).await;
    group.write(put_text(&secret::ROW, 200, "s", SECRET)).await;
    group.write(put_text(&config_map::ROW, 201, "c", OPEN)).await;
    // Larger than one message of the bus in all.
    for i in 1..=40 {
        group.write(put_sized(i, &format!("n{i}"), 100_000)).await;
    }
    let leader = group.leader().await;
    let index = leader.shown.position.borrow().index;
    leader.raft.trigger().snapshot().await.expect("snapshot");
    let wait = leader.raft.wait(Some(PATIENCE));
    let enough = |metrics: &openraft::RaftMetrics<TypeConfig>| metrics.snapshot.is_some_and(|id| id.index >= index);
    wait.metrics(enough, "snapshot").await.expect("built");
    leader.raft.trigger().purge_log(index).await.expect("purge");
    let gone = |metrics: &openraft::RaftMetrics<TypeConfig>| metrics.purged.is_some_and(|id| id.index >= index);
    leader.raft.wait(Some(PATIENCE)).metrics(gone, "purged").await.expect("purged");
    drop(leader);
    group.start_one(behind, 3).await;
    group.all_equal().await;
    group.write(put(100, "after")).await;
    group.all_equal().await;
    // What was installed is on its disk.
    group.stop_one(behind).await;
    group.start_one(behind, 3).await;
    group.all_equal().await;
    // It came sealed, and lies so on every disk.
    let folder = group.folder.path().to_owned();
    assert_eq!((holders(&folder, SECRET), holders(&folder, OPEN)), (0, 3));
    group.stop().await;
}

/// In how many members' folders a text can be read.
fn holders(folder: &Path, text: &str) -> usize {
    let finder = |path: &Path| std::fs::read(path).is_ok_and(|b| b.windows(text.len()).any(|w| w == text.as_bytes()));
    let files = |member: &Path| {
        let store = std::fs::read_dir(Place::within(member).current().expect("a folder")).expect("store");
        store.map(|file| file.expect("file").path()).any(|path| finder(&path))
    };
    let members = std::fs::read_dir(folder).expect("members");
    members.filter(|member| files(&member.as_ref().expect("member").path())).count()
}

const SECRET: &str = "correct horse battery staple";
const OPEN: &str = "to be or not to be";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_changed_while_the_group_goes_on() {
    let mut group = Group::start(3).await;
    group.write(put_text(&secret::ROW, 0, "s", SECRET)).await;
    group.write(put_text(&config_map::ROW, 1, "c", OPEN)).await;
    let mut next = 2;
    // A new key comes behind, then first, then alone. Each member restarts while the others write with the keys before.
    for letters in [&["A", "E"][..], &["E", "A"], &["E"]] {
        group.keyring = keyring(letters);
        for id in 1..=3 {
            group.stop_one(id).await;
            group.start_one(id, 3).await;
            let outcome = group.write(put_text(&secret::ROW, next, &format!("s{next}"), SECRET)).await;
            assert!(matches!(outcome, Outcome::Done { .. } | Outcome::Repeated { .. }), "{letters:?}: {outcome:?}");
            next += 1;
            group.all_equal().await;
        }
    }
    for id in 1..=3 {
        group.stop_one(id).await;
    }
    assert_eq!((holders(group.folder.path(), SECRET), holders(group.folder.path(), OPEN)), (0, 3));
    // Without its key a store is refused, and left as it is.
    group.keyring = keyring(&["A"]);
    let error = group.try_start(1, 3).await.err().expect("a wrong key").to_string();
    assert!(
        error.starts_with("cannot read the store of apiserver 1: it is encrypted with a key (fingerprint "),
        "{error}"
    );
    assert!(error.contains(" that is not in keys.yaml, which has A ("), "{error}");
    group.keyring = keyring(&["E"]);
    for id in 1..=3 {
        group.start_one(id, 3).await;
    }
    group.leader().await;
    group.all_equal().await;
    assert_eq!(group.replicas[&1].state().revision(), next);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_and_bookmarks_are_published_by_the_leader_alone() {
    let group = Group::start(3).await;
    let nats = connect(&group.nats).await;
    let mut events = nats.subscribe(subject::events_of("", "configmaps", None)).await.expect("subscribes");
    let mut bookmarks = nats.subscribe(subject::BOOKMARKS).await.expect("subscribes");
    nats.flush().await.expect("flushes");
    group.leader().await;
    for i in 0..10 {
        group.write(put(i, &format!("n{i}"))).await;
    }
    for expected in 1..=10 {
        let message = tokio::time::timeout(PATIENCE, events.next()).await.expect("in time").expect("open");
        let change: Change = kubus_proto::codec::decode(&message.payload).expect("decodes");
        assert_eq!((change.revision, change.previous), (expected, expected - 1));
    }
    loop {
        let message = tokio::time::timeout(PATIENCE, bookmarks.next()).await.expect("in time").expect("open");
        let bookmark: Bookmark = kubus_proto::codec::decode(&message.payload).expect("decodes");
        if bookmark.revision == 10 {
            assert_eq!(bookmark.resources["/configmaps"], 10);
            break;
        }
    }
    let more = tokio::time::timeout(Duration::from_millis(200), events.next()).await;
    assert!(more.is_err(), "an event came twice");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_alone_leads_at_once_and_comes_back() {
    let mut group = Group::start(1).await;
    for round in 0..3 {
        assert_eq!(group.write(put(round, &format!("n{round}"))).await, Outcome::Done { revisions: vec![round + 1] });
        group.replicas[&1].barrier().await.expect("reads");
        group.stop_one(1).await;
        group.start_one(1, 1).await;
    }
    assert_eq!(group.leader().await.state().len(), 3);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_over_when_a_leader_stops_in_order() {
    let mut group = Group::start(3).await;
    group.write(put(0, "a")).await;
    let leader = group.leader().await.status().id;
    let stopped = Instant::now();
    group.replicas.remove(&leader).expect("runs").shutdown().await;
    group.write(put(1, "b")).await;
    eprintln!("a write succeeded {:?} after its leader handed over", stopped.elapsed());
    group.stop().await;
}

#[tokio::test]
async fn a_damaged_store_is_moved_away_and_its_member_stays_away() {
    let nats = NatsServer::start(&[]);
    let folder = tempfile::tempdir().expect("folder");
    let start = |path: &Path, nats| Replica::start(RaftOptions::new(1, vec![1], path, nats));
    std::fs::create_dir_all(folder.path().join("store")).expect("folder");
    std::fs::write(folder.path().join("store/conf"), "these are not the settings of a database").expect("file");
    let first = start(folder.path(), connect(&nats).await).await.err();
    assert!(
        matches!(&first, Some(StartError::Damaged { moved_to, .. }) if moved_to.join("conf").exists()),
        "{first:?}"
    );
    let second = start(folder.path(), connect(&nats).await).await.err();
    assert!(matches!(second, Some(StartError::WasDamaged { .. })), "{second:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_remembers_that_it_began_with_a_backup() {
    let group = Group::start(1).await;
    group.write(put(0, "a")).await;
    let file = group.folder.path().join("backup");
    std::fs::write(&file, group.leader().await.backup().await.expect("a backup")).expect("a file");
    let options = RaftOptions::new(7, vec![7], group.folder.path().join("7"), connect(&group.nats).await);
    let options = RaftOptions { keyring: group.keyring.clone(), restore: Some(file), ..options };
    for round in 0..3 {
        let replica = Replica::start(options.clone()).await.expect("starts");
        let mut leadership = replica.leadership();
        let leads = tokio::time::timeout(PATIENCE, leadership.wait_for(|leads| *leads)).await;
        drop(leads.expect("in time").expect("it leads"));
        let state = replica.state();
        assert_eq!(state.began(), Some(1_000_000_001), "round {round}");
        // Clients of the old group may know this revision, which the backup does not have.
        assert!(state.changes("/configmaps", None, 5, usize::MAX).is_err(), "round {round}");
        replica.stop().await;
    }
    group.stop().await;
}
