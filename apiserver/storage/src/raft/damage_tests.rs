//! A damaged store either opens with all its data or is refused.

use super::tests::{Cluster, connect, put, put_sized};
use super::*;
use crate::state::Require;
use crate::store::disk::Batch;
use crate::store::journal::JOURNAL_FILE;
use crate::store::{SledDisk, layout};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Number of corruptions tried, unless `KUBUS_SEEDS` is set.
const CORRUPTIONS: u64 = 24;
const SEGMENT_BYTES: usize = 2 << 20;

fn copy(from: &Path, to: &Path) {
    _ = std::fs::remove_dir_all(to);
    kubus_testbed::command::output(std::process::Command::new("cp").arg("-a").arg(from).arg(to)).expect("copies");
}

/// Flips a bit, zeroes a block or truncates. Segment headers and the tail are hit more often than by chance.
fn corrupt(file: &Path, random: &mut StdRng) {
    let mut bytes = std::fs::read(file).expect("reads");
    let anywhere = random.random_range(0..bytes.len());
    let at = match random.random_range(0..8) {
        0 => (anywhere / SEGMENT_BYTES * SEGMENT_BYTES + anywhere % 20).min(anywhere),
        1 => bytes.len() - 1 - anywhere % 20_000,
        _ => anywhere,
    };
    match random.random_range(0..3) {
        0 => bytes[at] ^= 1 << random.random_range(0..8),
        1 => bytes.iter_mut().skip(at / 4_096 * 4_096).take(4_096).for_each(|byte| *byte = 0),
        _ => bytes.truncate(at),
    }
    std::fs::write(file, bytes).expect("writes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_corruption_loses_a_write_silently() {
    let mut cluster = Cluster::start(1).await;
    let root = cluster.directory.path().to_owned();
    let mut originals = Vec::new();
    // After a restart sled reads from its snapshot file, which is another code path.
    for life in 0..2 {
        for i in life * 150..(life + 1) * 150 {
            let mut write = put_sized(i, &format!("n{}", i % 110), i as usize * 37 % 6_000);
            write.ops[0].require = Require::default();
            cluster.write(write).await;
        }
        let snapshot = cluster.leader().await.state().snapshot();
        // The files of a running replica are what kill -9 leaves.
        let [killed, stopped] = ["killed", "stopped"].map(|name| root.join(format!("{name}-{life}")));
        copy(&root.join("1"), &killed);
        cluster.stop_one(1).await;
        copy(&root.join("1"), &stopped);
        originals.extend([(killed, snapshot.clone()), (stopped, snapshot)]);
        cluster.start_one(1, 1).await;
    }
    cluster.stop_one(1).await;

    let seeds = std::env::var("KUBUS_SEEDS").map_or(CORRUPTIONS, |count| count.parse().expect("a number"));
    let intact = originals.iter().map(|original| (None, original));
    let mut outcomes: BTreeMap<&str, u64> = BTreeMap::new();
    for (seed, (original, snapshot)) in intact.chain((0..seeds).map(Some).zip(originals.iter().cycle())) {
        let directory = tempfile::tempdir().expect("a directory");
        copy(original, directory.path());
        if let Some(seed) = seed {
            let mut random = StdRng::seed_from_u64(seed);
            let files = std::fs::read_dir(directory.path().join("store")).expect("lists").flatten();
            let mut files: Vec<_> = files.map(|file| file.path()).filter(|file| file.is_file()).collect();
            files.sort();
            files.push(directory.path().join(JOURNAL_FILE));
            files.resize(20, directory.path().join("store/db"));
            corrupt(&files[random.random_range(0..files.len())], &mut random);
        }
        let options = RaftOptions::new(1, vec![1], directory.path(), connect(&cluster.nats).await);
        let outcome = match Replica::start(RaftOptions { keyring: cluster.keyring.clone(), ..options }).await {
            Ok(replica) => {
                let leads =
                    tokio::time::timeout(Duration::from_secs(20), replica.leadership().wait_for(|leads| *leads))
                        .await
                        .is_ok();
                assert!(
                    leads && replica.state().snapshot() == *snapshot,
                    "seed {seed:?}: the store opened with other content"
                );
                replica.stop().await;
                "whole"
            }
            Err(error) => {
                assert!(
                    seed.is_some() && error.to_string().contains("kubus recover --backup"),
                    "seed {seed:?}: {error}"
                );
                if matches!(error, StartError::Damaged { .. }) { "refused" } else { "refused after a timeout" }
            }
        };
        *outcomes.entry(outcome).or_default() += u64::from(seed.is_some());
    }
    println!("{outcomes:?}");
    assert!(outcomes["refused"] > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_rows_are_named() {
    let mut cluster = Cluster::start(1).await;
    for i in 0..3 {
        cluster.write(put(i, &format!("n{i}"))).await;
    }
    cluster.stop_one(1).await;
    let [data, original] = ["1", "original"].map(|name| cluster.directory.path().join(name));
    copy(&data, &original);
    let last = SledDisk::open(&data.join("store")).expect("opens").last(b"s\0\0\0\0d", b"s\0\0\0\0e");
    let (segment, _) = last.expect("reads").expect("a segment of changes");
    for (key, value, expected) in [
        (layout::log_key(2), None, "log entries before 3 are missing"),
        (layout::meta_key(layout::VOTE), None, "lost its last vote"),
        (layout::meta_key(layout::STORE_ID), Some(vec![7]), "another member or cluster"),
        (segment, None, "do not match their digest"),
        (layout::meta_key(layout::FORMAT), Some(vec![4]), "the store has format 4"),
    ] {
        copy(&original, &data);
        let disk = SledDisk::open(&data.join("store")).expect("opens");
        disk.write(Batch { writes: [(key, value)].into(), ..Batch::default() })
            .and_then(|()| disk.sync())
            .expect("writes");
        drop(disk);
        let error = cluster.try_start(1, 1).await.err().expect(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert!(data.join("store/db").exists(), "a newer store stays in place");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_store_needs_no_journal_and_only_a_new_store_gets_one() {
    let mut cluster = Cluster::start(1).await;
    for i in 0..5 {
        cluster.write(put(i, &format!("n{i}"))).await;
    }
    cluster.stop_one(1).await;
    let journal = cluster.directory.path().join("1").join(JOURNAL_FILE);
    std::fs::remove_file(&journal).expect("a new store has a journal");
    cluster.start_one(1, 1).await;
    assert_eq!(cluster.leader().await.state().len(), 5);
    assert!(!journal.exists());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_members_cannot_undo_a_restore() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(put(0, "old")).await;
    let file = cluster.directory.path().join("backup");
    std::fs::write(&file, cluster.leader().await.backup().await.expect("a backup")).expect("writes");
    cluster.stop_one(1).await;
    let options = RaftOptions::new(1, vec![1], cluster.directory.path().join("new"), connect(&cluster.nats).await);
    let options = RaftOptions { keyring: cluster.keyring.clone(), restore: Some(file), ..options };
    let restored = start(options, Safeguards { epoch: 1, ..Safeguards::default() }).await.expect("starts");
    cluster.write(put(1, "late")).await;
    let call = cluster.replicas[&2].peers.call::<(), i64>(1, wire::rpc::CLOCK, &(), Duration::from_secs(20)).await;
    assert!(call.expect_err("another epoch").to_string().contains("kubus join"));
    assert_eq!((restored.status().members, restored.state().len()), (vec![1], 1));
    restored.stop().await;
    cluster.stop().await;
}

/// A cluster with a stopped follower whose whole data directory lacks the last writes.
async fn with_rolled_back_follower() -> (Cluster, u64) {
    let mut cluster = Cluster::start(3).await;
    let id = cluster.leader().await.id % 3 + 1;
    let [data, old] = [id.to_string(), "old".to_owned()].map(|name| cluster.directory.path().join(name));
    cluster.stop_one(id).await;
    copy(&data, &old);
    cluster.start_one(id, 3).await;
    for i in 0..3 {
        cluster.write(put(i, &format!("n{i}"))).await;
        cluster.all_equal().await;
    }
    cluster.stop_one(id).await;
    copy(&old, &data);
    (cluster, id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_notice_a_rollback_that_includes_the_watermark() {
    let (cluster, id) = with_rolled_back_follower().await;
    let error = cluster.try_start(id, 3).await.err().expect("rolled back").to_string();
    assert!(error.contains("acknowledged to the leader"), "{error}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_notices_a_rollback_of_a_member_that_starts_before_its_network() {
    let (mut cluster, id) = with_rolled_back_follower().await;
    let network = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let nats = async_nats::ConnectOptions::new().retry_on_initial_connect().ignore_discovered_servers();
    let nats = nats.connect(network.local_addr().expect("an address").to_string()).await.expect("a client");
    let options = RaftOptions::new(id, vec![1, 2, 3], cluster.directory.path().join(id.to_string()), nats);
    let replica = Replica::start(RaftOptions { keyring: cluster.keyring.clone(), ..options }).await.expect("starts");
    let server = cluster.nats.url().rsplit('/').next().expect("an address").to_owned();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = network.accept().await {
            let mut server = tokio::net::TcpStream::connect(server.as_str()).await.expect("connects");
            _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
        }
    });
    tokio::time::timeout(Duration::from_secs(20), replica.failed()).await.expect("it stops");
    replica.stop().await;
    for other in (1..=3).filter(|other| *other != id) {
        cluster.stop_one(other).await;
    }
    let error = cluster.try_start(id, 3).await.err().expect("refused without a leader too").to_string();
    assert!(error.contains("acknowledged to the leader"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_other_objects_is_reported() {
    use kubus_proto::server_status::Health::{Diverged, Healthy};
    let cluster = Cluster::start(3).await;
    cluster.write(put(0, "a")).await;
    let earlier = cluster.leader().await.state();
    cluster.write(put(1, "b")).await;
    cluster.all_equal().await;
    let health = async || cluster.replicas[&1].members().await.iter().map(|member| member.health).collect::<Vec<_>>();
    assert_eq!(health().await, [Healthy; 3]);
    let state = cluster.replicas[&2].state();
    assert_eq!(state.digest_at(earlier.revision()), Some(earlier.digest()));
    let mut snapshot = state.snapshot();
    snapshot.objects.pop();
    cluster.replicas[&2].shared.state.store(State::restore(snapshot, Default::default()).expect("a state").into());
    assert_eq!(health().await, [Healthy, Diverged, Healthy]);
    cluster.stop().await;
}
