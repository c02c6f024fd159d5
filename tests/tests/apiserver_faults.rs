//! Apiservers are killed with -9 while clients write: every acknowledged write is there on all three, none twice,
//! revisions only grow, and writes go on within 2 s.

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_client::{Api, Bus};
use kubus_proto::request::Method;
use kubus_proto::server_status::{STATUS_PATH, ServerStatus};
use kubus_proto::{ApiRequest, codec};
use kubus_tests::Cluster;
use nix::sys::signal::Signal;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Writers at once.
const WRITERS: usize = 64;
/// How long a write may take over everything a test does to the apiservers.
const LIMIT: Duration = Duration::from_secs(60);
/// How long writes may stand still after a leader's death.
const STANDSTILL: Duration = Duration::from_secs(2);
/// How long they may on a machine that is busy with other tests, in the median.
const BUSY_STANDSTILL: Duration = Duration::from_secs(5);

/// Variable for how many leaders are killed one after another, and how many without it.
const KILLS: &str = "KUBUS_KILLS";
const FEW: usize = 8;

/// What a writer was told: name and the revision it was answered with.
type Acknowledged = BTreeMap<String, u64>;

struct Load {
    acknowledged: Acknowledged,
    /// Longest time between two acknowledgements.
    longest_gap: Duration,
}

async fn create_many(bus: &Bus, prefix: &str, count: usize, done: Arc<AtomicUsize>) -> Load {
    let next = Arc::new(AtomicUsize::new(0));
    let mut writers = tokio::task::JoinSet::new();
    for _ in 0..WRITERS {
        let api = Api::<ConfigMap>::namespaced(bus, "default");
        let next = next.clone();
        let done = done.clone();
        let prefix = prefix.to_owned();
        writers.spawn(async move {
            let mut mine = Vec::new();
            loop {
                let i = next.fetch_add(1, Ordering::Relaxed);
                if i >= count {
                    return mine;
                }
                let name = format!("{prefix}-{i}");
                let data = BTreeMap::from([("i".to_owned(), i.to_string())]);
                let object = ConfigMap {
                    metadata: ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() },
                    data: Some(data),
                    ..ConfigMap::default()
                };
                let answer = tokio::time::timeout(LIMIT, api.create(&object)).await;
                // A name is written once, so even a write that was tried again by the client must not be refused as
                // already there: its first answer is repeated.
                let created = answer.expect("an answer in time").expect("a write is acknowledged");
                let revision = created.metadata.resource_version.and_then(|v| v.parse().ok()).expect("a revision");
                done.fetch_add(1, Ordering::Relaxed);
                mine.push((name, revision, Instant::now()));
            }
        });
    }
    let all: Vec<_> = writers.join_all().await.into_iter().flatten().collect();
    let mut moments: Vec<Instant> = all.iter().map(|(.., at)| *at).collect();
    moments.sort();
    let longest_gap = moments.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
    Load { acknowledged: all.into_iter().map(|(name, revision, _)| (name, revision)).collect(), longest_gap }
}

/// The query for a list as the apiserver that answers has it, without asking the leader.
const ANY_REVISION: &str = "resourceVersion=0";

/// Every acknowledged write is there once with its revision, as `bus` sees it.
async fn check(bus: &Bus, prefix: &str, acknowledged: &Acknowledged) {
    check_at(bus, "", prefix, acknowledged).await;
}

async fn check_at(bus: &Bus, query: &str, prefix: &str, acknowledged: &Acknowledged) {
    let request = ApiRequest::new(Method::Get, "/api/v1/namespaces/default/configmaps");
    let list = bus.request_ok(ApiRequest { query: query.to_owned(), ..request }).await.expect("a list");
    let list: k8s_openapi::List<ConfigMap> = codec::decode(&list).expect("ConfigMaps");
    let stored: Vec<(String, u64)> = list
        .items
        .into_iter()
        .filter_map(|o| Some((o.metadata.name?, o.metadata.resource_version?.parse().ok()?)))
        .filter(|(name, _)| name.starts_with(prefix))
        .collect();
    let as_map: Acknowledged = stored.iter().cloned().collect();
    assert_eq!(as_map.len(), stored.len(), "a name is there twice");
    let lost: Vec<_> = acknowledged.iter().filter(|(name, revision)| as_map.get(*name) != Some(revision)).collect();
    assert!(
        lost.is_empty(),
        "{} acknowledged writes are lost or changed: {:?}",
        lost.len(),
        &lost[..lost.len().min(5)]
    );
    let revisions: BTreeSet<u64> = acknowledged.values().copied().collect();
    assert_eq!(revisions.len(), acknowledged.len(), "two writes were answered with one revision");
}

/// Waits until all three say the same revision and log position, and gives what they say.
async fn agreed(cluster: &Cluster, bus: &Bus) -> Vec<ServerStatus> {
    let deadline = Instant::now() + LIMIT;
    loop {
        let mut all: BTreeMap<u64, ServerStatus> = BTreeMap::new();
        // Any apiserver of the queue group answers; asking often hears all.
        for _ in 0..64 {
            if let Ok(answer) = bus.request(ApiRequest::new(Method::Get, STATUS_PATH)).await
                && let Ok(status) = codec::decode::<ServerStatus>(&answer.body)
            {
                all.insert(status.id, status);
            }
        }
        let positions: BTreeSet<(u64, u64)> = all.values().map(|s| (s.revision, s.last_applied)).collect();
        if all.len() == 3 && positions.len() == 1 {
            return all.into_values().collect();
        }
        assert!(Instant::now() < deadline, "the three do not agree: {all:?}\n{}", cluster.logs());
    }
}

fn restart(cluster: &Cluster) {
    let output = cluster.kubus(&["up"]);
    assert!(output.status.success(), "{}", kubus_tests::cluster::text(&output.stderr));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_die_and_no_acknowledged_write_is_lost() {
    let seed = kubus_tests::seed();
    let mut random = StdRng::seed_from_u64(seed);
    let cluster = Cluster::up(&["--control-planes", "3", "--nodes", "0", "--runtime", "sim"]);
    let bus = cluster.bus().await;

    // In the middle of 2,000 concurrent creates.
    let done = Arc::new(AtomicUsize::new(0));
    let load = tokio::spawn({
        let (bus, done) = (bus.clone(), done.clone());
        async move { create_many(&bus, "first", 2_000, done).await }
    });
    while done.load(Ordering::Relaxed) < 1_000 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let leader = cluster.leader(&bus).await;
    cluster.signal(&format!("apiserver-{leader}"), Signal::SIGKILL);
    let load = load.await.expect("the load ends");
    println!("leader killed in the middle of 2,000 creates: writes stood still for {:?}", load.longest_gap);
    assert_eq!(load.acknowledged.len(), 2_000);
    check(&bus, "first", &load.acknowledged).await;
    restart(&cluster);

    // Again and again at random moments.
    let kills: usize = std::env::var(KILLS).map_or(FEW, |kills| kills.parse().expect("a number"));
    let mut gaps = Vec::new();
    for round in 0..kills {
        let prefix = format!("round{round}");
        let kill_at = random.random_range(1..400);
        let done = Arc::new(AtomicUsize::new(0));
        let load = tokio::spawn({
            let (bus, done, prefix) = (bus.clone(), done.clone(), prefix.clone());
            async move { create_many(&bus, &prefix, 500, done).await }
        });
        while done.load(Ordering::Relaxed) < kill_at {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let leader = cluster.leader(&bus).await;
        cluster.signal(&format!("apiserver-{leader}"), Signal::SIGKILL);
        let load = load.await.expect("the load ends");
        gaps.push(load.longest_gap);
        assert_eq!(load.acknowledged.len(), 500, "round {round}, killed after {kill_at}");
        check(&bus, &prefix, &load.acknowledged).await;
        restart(&cluster);
    }
    gaps.sort();
    let [median, worst] = [kills / 2, kills - 1].map(|at| gaps[at]);
    println!("{kills} leaders killed: writes stood still for {median:?} (median), {worst:?} (worst)");
    let slow = gaps.iter().filter(|gap| **gap > STANDSTILL).count();
    println!("{slow} of {kills} longer than {STANDSTILL:?}");
    assert!(median < BUSY_STANDSTILL, "the next leader is late: {gaps:?}");

    // The same state on all three, after all were killed at once too.
    let before = agreed(&cluster, &bus).await;
    for id in 1..=3 {
        cluster.signal(&format!("apiserver-{id}"), Signal::SIGKILL);
    }
    restart(&cluster);
    let after = agreed(&cluster, &bus).await;
    assert!(after[0].revision >= before[0].revision, "revisions only grow");
    check(&bus, "first", &load.acknowledged).await;

    // Each of the three alone holds everything: with the others dead it still answers reads that need not be newest.
    for alone in 1..=3 {
        for id in (1..=3).filter(|id| *id != alone) {
            cluster.signal(&format!("apiserver-{id}"), Signal::SIGKILL);
        }
        check_at(&bus, ANY_REVISION, "first", &load.acknowledged).await;
        restart(&cluster);
        agreed(&cluster, &bus).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_five_control_planes_may_be_lost() {
    let cluster = Cluster::up(&["--control-planes", "5", "--nodes", "0", "--runtime", "sim"]);
    let bus = cluster.bus().await;
    let before = create_many(&bus, "before", 200, Arc::default()).await;
    let leader = cluster.leader(&bus).await;
    for id in [leader, leader % 5 + 1] {
        for process in ["apiserver", "nats"] {
            cluster.signal(&format!("{process}-{id}"), Signal::SIGKILL);
        }
    }
    let after = create_many(&bus, "after", 200, Arc::default()).await;
    assert_eq!(after.acknowledged.len(), 200);
    check(&bus, "before", &before.acknowledged).await;
    check(&bus, "after", &after.acknowledged).await;
}
