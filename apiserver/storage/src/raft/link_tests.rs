//! Replicas on a virtual clock, with links that are slow, long, lossy or cut.

use super::simulation::{Environment, SimulatedReplica};
use super::tests::{put, put_text};
use super::*;
use crate::state::Key;
use crate::store::disk::MemoryDisk;
use kubus_proto::kinds::config_map;
use openraft::raft::VoteRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const RECOVERY: Duration = Duration::from_secs(5);
const RETRANSMISSION: Duration = Duration::from_millis(200);

#[derive(Default)]
struct Links {
    members: BTreeMap<u64, SimulatedReplica>,
    cut: BTreeSet<(u64, u64)>,
    latency: Duration,
    time_per_byte: Duration,
    /// When each host has sent what it has queued.
    free_at: BTreeMap<u64, Instant>,
    /// Without the heartbeats of the liveness table, whose size is fixed.
    sent_bytes: usize,
    /// A third of the messages to these hosts arrive only with a retransmission.
    lossy: BTreeSet<u64>,
    lossy_messages: usize,
}

impl Links {
    fn retransmission_delay(&mut self, to: u64) -> Duration {
        if !self.lossy.contains(&to) {
            return Duration::ZERO;
        }
        self.lossy_messages += 1;
        if self.lossy_messages.is_multiple_of(3) { RETRANSMISSION } else { Duration::ZERO }
    }
}

#[derive(Clone, Default)]
struct Network(Arc<Mutex<Links>>);

impl Network {
    /// Member 1 leads.
    async fn start(size: u64) -> Self {
        let network = Self::default();
        for id in 1..=size {
            let member = SimulatedReplica::start(Environment {
                id,
                disk: Arc::new(MemoryDisk::default()),
                transport: Arc::new(Host { network: network.clone(), id }),
                clock: || 1,
                commit_latency: Box::new(|| Duration::from_millis(1)),
                snapshot_entries: 5_000,
                kept_entries: 2_000,
            });
            let member = member.await.expect("starts");
            network.links().members.insert(id, member);
        }
        network.replica(1).bootstrap(&Vec::from_iter(1..=size)).await.expect("bootstraps");
        sleep(RECOVERY).await;
        assert!(network.replica(1).is_leader());
        network
    }

    fn links(&self) -> std::sync::MutexGuard<'_, Links> {
        self.0.lock().expect("links")
    }

    fn replica(&self, id: u64) -> Arc<Replica> {
        self.links().members[&id].replica().clone()
    }

    async fn transmit(&self, from: u64, to: u64, bytes: usize) -> Option<()> {
        let arrival = {
            let mut links = self.links();
            let start = links.free_at.get(&from).copied().max(Some(Instant::now()))?;
            let end = start + links.time_per_byte * bytes as u32;
            links.free_at.insert(from, end);
            end + links.latency + links.retransmission_delay(to)
        };
        sleep_until(arrival).await;
        (!self.links().cut.contains(&(from, to))).then_some(())
    }
}

struct Host {
    network: Network,
    id: u64,
}

impl Transport for Host {
    fn ask(&self, to: u64, rpc: &str, frame: Bytes, limit: Duration) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let network = self.network.clone();
        let from = self.id;
        let rpc = rpc.to_owned();
        let exchange = tokio::spawn(async move {
            network.transmit(from, to, frame.len()).await?;
            let member = network.links().members.get(&to).cloned()?;
            let response = member.handle_frame(&rpc, &frame).await;
            if rpc != liveness::heartbeat::RPC {
                network.links().sent_bytes += frame.len() + response.len();
            }
            network.transmit(to, from, response.len()).await.map(|()| response)
        });
        let response =
            async { if let Ok(Some(response)) = exchange.await { response } else { std::future::pending().await } };
        timeout(limit, response).map(move |response| response.map_err(|_| CallError::Timeout(to))).boxed()
    }

    fn publish(&self, _: String, message: Bytes) -> BoxFuture<'_, Result<(), String>> {
        self.network.links().sent_bytes += message.len();
        self.network.transmit(self.id, 0, message.len()).map(|_| Ok(())).boxed()
    }

    fn max_payload(&self) -> usize {
        4 << 20
    }
}

fn large_write() -> Vec<Transaction> {
    let text: String = (0..1_000_000).map(|_| char::from(b'0' + (kubus_proto::rng::random() % 64) as u8)).collect();
    vec![put_text(&config_map::ROW, 1, "large", &text)]
}

#[tokio::test(start_paused = true)]
async fn large_entry_is_sent_once_and_keeps_the_leader() {
    for (size, megabits, latency_ms) in [(3, 5, 1), (3, 1, 1), (5, 5, 1), (3, 5, 150)] {
        let network = Network::start(size).await;
        network.links().time_per_byte = Duration::from_micros(8) / megabits;
        network.links().latency = Duration::from_millis(latency_ms);
        let mut leadership = network.replica(1).leadership();
        leadership.mark_unchanged();
        network.replica(1).propose(large_write()).await.expect("commits");
        sleep(RECOVERY).await;
        let case = format!("{size} members, {megabits} Mbit/s, {latency_ms} ms");
        assert!(!leadership.has_changed().expect("runs"), "{case}");
        assert!((1..=size).all(|id| network.replica(id).state().revision() == 1), "{case}");
        let sent = network.links().sent_bytes as u64;
        assert!(sent < (size - 1) * 1_250_000, "{case}: {sent} bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn entry_over_the_limit_is_refused_and_fails_no_other_write() {
    let network = Network::start(3).await;
    let leader = network.replica(1);
    let oversized = put_text(&config_map::ROW, 1, "large", &"x".repeat(propose::ENTRY_LIMIT_BYTES));
    let (batched, refused) = tokio::join!(leader.propose(vec![put(2, "small")]), leader.propose(vec![oversized]));
    assert!(matches!(refused, Err(StoreError::TooLarge)), "{refused:?}");
    assert!(batched.err().is_none_or(|error| error.retryable()));
    leader.propose(vec![put(2, "small")]).await.expect("commits");
    sleep(RECOVERY).await;
    assert!((1..=3).all(|id| network.replica(id).state().revision() == 1));
}

#[tokio::test(start_paused = true)]
async fn leader_keeps_its_lease_at_a_round_trip_of_300_ms() {
    let network = Network::start(3).await;
    network.links().latency = Duration::from_millis(150);
    for i in 0..10 {
        sleep(Duration::from_secs(3)).await;
        network.replica(1).propose(vec![put(i, &format!("n{i}"))]).await.expect("commits");
        network.replica(2).barrier().await.expect("reads");
    }
}

#[tokio::test(start_paused = true)]
async fn write_waits_for_the_heartbeat_that_renews_a_lapsed_lease() {
    let network = Network::start(3).await;
    network.links().latency = Duration::from_millis(300);
    for i in 0..10 {
        // The lease is valid for a third of the time. These writes come at different points of that cycle.
        sleep(Duration::from_millis(3_000 + 60 * i)).await;
        network.replica(1).propose(vec![put(i, &format!("n{i}"))]).await.expect("commits");
    }
}

#[tokio::test(start_paused = true)]
async fn member_without_a_link_to_the_leader_replicates_and_reads_through_a_third() {
    let network = Network::start(3).await;
    for (i, cut) in (0..).zip([&[(1, 2)][..], &[(2, 1)], &[(1, 3), (3, 1)], &[]]) {
        network.links().cut = cut.iter().copied().collect();
        sleep(RECOVERY / 2).await;
        network.replica(1).propose(vec![put(i, &format!("n{i}"))]).await.expect("commits");
        for id in [2, 3] {
            network.replica(id).barrier().await.expect("reads");
            assert!(
                network.replica(id).state().get(&Key::new("/configmaps", "d", format!("n{i}"))).is_some(),
                "{cut:?}"
            );
        }
    }
    assert!([2, 3].iter().all(|id| !network.replica(1).peers.router.is_relayed(*id)));
}

#[tokio::test(start_paused = true)]
async fn leader_that_only_sends_or_only_receives_is_replaced() {
    for (cut, latency_ms) in [([(2, 1), (3, 1)], 1), ([(1, 2), (1, 3)], 1), ([(1, 2), (1, 3)], 150)] {
        let network = Network::start(3).await;
        network.links().latency = Duration::from_millis(latency_ms);
        network.links().cut = cut.into();
        sleep(RECOVERY).await;
        assert!(network.replica(2).is_leader() || network.replica(3).is_leader(), "{cut:?} {latency_ms}");
        assert!(network.replica(1).barrier().await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn leader_with_a_lossy_link_hands_over_to_a_member_with_good_links() {
    for (size, lossy) in [(3, &[1][..]), (5, &[1]), (5, &[1, 2])] {
        let network = Network::start(size).await;
        network.links().lossy = lossy.iter().copied().collect();
        sleep(3 * RECOVERY).await;
        let leader = (1..=size).find(|id| network.replica(*id).is_leader()).expect("a leader");
        assert!(!lossy.contains(&leader), "{leader} of {size} leads, with {lossy:?} lossy");
        network.replica(leader).propose(vec![put(1, "after")]).await.expect("commits");
    }
}

#[tokio::test(start_paused = true)]
async fn leader_stays_unless_another_member_offers_better_links() {
    type Impair = fn(&mut Links);
    let cases: [(&str, u64, Impair); 4] = [
        ("a lossy follower", 3, |links| links.lossy = [2].into()),
        ("two lossy followers of four", 5, |links| links.lossy = [2, 3].into()),
        ("all members are distant", 3, |links| links.latency = Duration::from_millis(150)),
        ("every quorum needs the leader", 2, |links| links.lossy = [1].into()),
    ];
    for (case, size, impair) in cases {
        let network = Network::start(size).await;
        let mut leadership = network.replica(1).leadership();
        leadership.mark_unchanged();
        impair(&mut network.links());
        sleep(3 * RECOVERY).await;
        assert!(!leadership.has_changed().expect("runs"), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn reads_that_wait_for_a_silent_leader_complete_after_the_election() {
    let network = Network::start(3).await;
    network.links().cut = [(1, 2), (2, 1), (1, 3), (3, 1)].into();
    // The election comes about 0.4 s later, well before these reads time out.
    sleep(Duration::from_millis(400)).await;
    let followers = [2, 3].map(|id| network.replica(id));
    let reads = futures::future::join_all(followers.iter().map(|follower| follower.barrier())).await;
    assert!(reads.iter().all(Result::is_ok), "{reads:?}");
}

#[tokio::test(start_paused = true)]
async fn leader_survives_a_vote_that_it_collected_for_a_later_term() {
    let network = Network::start(3).await;
    network.links().cut = [(1, 2), (2, 1), (3, 2), (2, 3)].into();
    sleep(RECOVERY).await;
    let metrics = network.replica(1).raft.wait(None).metrics(|_| true, "any").await.expect("runs");
    let request = VoteRequest::new(types::Vote::new(metrics.current_term + 1, 1), metrics.last_applied);
    assert!(network.replica(2).raft.vote(request).await.expect("responds").vote_granted);

    network.links().cut.clear();
    sleep(RECOVERY).await;
    let leader = (1..=3).find(|id| network.replica(*id).is_leader()).expect("a leader");
    network.replica(leader).propose(vec![put(1, "after")]).await.expect("commits");
    for id in 1..=3 {
        network.replica(id).barrier().await.expect("reads");
    }
}
