//! Tables and properties of evictions.

use super::*;
use crate::change::Change;
use crate::cycle;
use crate::fixtures::{PodFixture, budget, cluster, node, pod};
use crate::object_cache::CacheChange;
use crate::profile::Profile;
use crate::snapshot::Snapshot;
use proptest::prelude::*;
use serde_json::json;

fn preempt(snapshot: &Snapshot, pod: &PodInfo) -> Result<Eviction, String> {
    let case = CycleContext { pod, snapshot, profile: &Profile::default() };
    let mut error = cycle::schedule(&case, 0, 0).expect_err("fits nowhere");
    find(&case, &error, 0).map_err(|failure| {
        error.preemption = Some(failure);
        error.to_string()
    })
}

/// `n1: a b`, or why not.
fn outcome(snapshot: &Snapshot, pod: PodFixture) -> String {
    match preempt(snapshot, &pod.info()) {
        Ok(eviction) => {
            let victims: Vec<&str> = eviction.victims.iter().map(|victim| &*victim.name).collect();
            format!("{}: {}", eviction.node, victims.join(" "))
        }
        Err(why) => why.split_once(" preemption: ").expect("says so").1.to_owned(),
    }
}

fn one(name: &str, cpu: &str, priority: i32) -> PodFixture {
    pod(name).cpu(cpu).priority(priority)
}

fn started(pod: PodFixture, time: &str) -> PodFixture {
    let mut pod = pod;
    pod.json["status"]["startTime"] = json!(time);
    pod
}

#[test]
fn the_least_is_lost() {
    let two =
        |a: Vec<PodFixture>, b: Vec<PodFixture>| cluster(vec![(node("n1").cpu("2"), a), (node("n2").cpu("2"), b)]);
    let (old, new) = ("2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z");
    for (why, snapshot, expected) in [
        ("the less important victim", two(vec![one("a", "2", 5)], vec![one("b", "2", 4)]), "n2: b"),
        (
            "only as many as needed, the least important of them",
            two(vec![one("a", "1", 1), one("b", "1", 2)], vec![one("x", "2", 50)]),
            "n1: a",
        ),
        (
            "the smaller sum of priorities",
            two(vec![one("a", "1500m", 3), one("b", "500m", 3)], vec![one("c", "1500m", 3), one("d", "500m", 90)]),
            "n1: a",
        ),
        (
            "the younger victim",
            two(vec![started(one("a", "2", 1), old)], vec![started(one("b", "2", 1), new)]),
            "n2: b",
        ),
    ] {
        assert_eq!(outcome(&snapshot, one("p", "1", 100)), expected, "{why}");
    }
}

#[test]
fn budgets_are_kept_where_possible() {
    let web = |name: &str, priority| one(name, "1", priority).labels(json!({"app": "web"}));
    let protect = |snapshot: &mut Snapshot, allowed| {
        let budget = ("default/web".into(), budget("web", json!({"app": "web"}), allowed));
        snapshot.observe(CacheChange::Budget(Change::Seen(budget)));
    };
    let mut snapshot =
        cluster(vec![(node("n1").cpu("1"), vec![web("a", 1)]), (node("n2").cpu("1"), vec![one("b", "1", 9)])]);
    assert_eq!(outcome(&snapshot, one("p", "1", 10)), "n1: a");
    protect(&mut snapshot, 0);
    assert_eq!(outcome(&snapshot, one("p", "1", 10)), "n2: b");
    protect(&mut snapshot, 1);
    assert_eq!(outcome(&snapshot, one("p", "1", 10)), "n1: a");
    let mut snapshot = cluster(vec![(node("n1").cpu("2"), vec![web("a", 1), one("b", "1", 9)])]);
    protect(&mut snapshot, 0);
    assert_eq!(outcome(&snapshot, one("p", "1", 10)), "n1: b", "on one node too");
    assert_eq!(outcome(&snapshot, one("p", "2", 10)), "n1: b a", "where nothing else helps they are broken");
}

#[test]
fn why_nobody_is_evicted() {
    let full = |priority| vec![one("a", "1", priority)];
    let snapshot = cluster(vec![
        (node("n1").cpu("1"), full(10)),
        (node("n2").cpu("1").cordoned(), vec![]),
        (node("n3").cpu("3"), vec![one("b", "2", 10), one("c", "1", 0)]),
    ]);
    for (pod, expected) in [
        (one("p", "1", 5), "n3: c"),
        (
            one("p", "1", 0),
            "0/3 nodes are available: 1 Preemption is not helpful for scheduling, \
             2 No preemption victims found for incoming pod.",
        ),
        (one("p", "2", 5), "0/3 nodes are available: 1 Insufficient cpu, 2 Preemption is not helpful for scheduling."),
        (one("p", "1", 5).spec("preemptionPolicy", json!("Never")), "not eligible due to preemptionPolicy=Never."),
    ] {
        assert_eq!(outcome(&snapshot, pod), expected);
    }
}

#[test]
fn nodes_that_have_gone_meanwhile_are_passed_over() {
    let full = |name: &str, pod: &str| (node(name).cpu("1"), vec![one(pod, "1", 0)]);
    let mut snapshot = cluster(vec![full("n1", "a"), full("n2", "b")]);
    let (wants, profile) = (one("p", "1", 10).info(), Profile::default());
    let error = cycle::schedule(&CycleContext { pod: &wants, snapshot: &snapshot, profile: &profile }, 0, 0);
    snapshot.remove_node("n2");
    let case = CycleContext { pod: &wants, snapshot: &snapshot, profile: &profile };
    let eviction = find(&case, &error.expect_err("fits nowhere"), 0).expect("room can be made");
    assert_eq!(&*eviction.node, "n1");
}

#[test]
fn one_eviction_at_a_time() {
    let mut snapshot = cluster(vec![(node("n1").cpu("2"), vec![one("a", "1", 0), one("b", "1", 1)])]);
    let first = one("p", "1", 10).arc();
    let eviction = preempt(&snapshot, &first).expect("room can be made");
    snapshot.mark_victim(eviction.victims[0].uid.clone());
    snapshot.nominate(first, "n1".into());
    assert_eq!(outcome(&snapshot, one("p", "1", 10)), "not eligible due to a terminating pod on the nominated node.");
    assert_eq!(outcome(&snapshot, one("q", "1", 10)), "n1: b", "another does not take the room that is made for it");
}

#[test]
fn pods_that_keep_others_away_are_evicted() {
    let alone = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname"}]}});
    let web = |name: &str, priority| one(name, "1", priority).labels(json!({"app": "web"}));
    let snapshot = cluster(vec![(node("n1"), vec![one("x", "1", 0), web("a", 0)])]);
    assert_eq!(outcome(&snapshot, one("p", "1", 5).spec("affinity", alone.clone())), "n1: a");
    let snapshot = cluster(vec![(node("n1"), vec![one("x", "1", 0), one("a", "1", 0).spec("affinity", alone)])]);
    assert_eq!(outcome(&snapshot, web("p", 5)), "n1: a");
}

proptest! {
    /// The victims are sufficient, minimal, and all of lower priority than the pod.
    #[test]
    fn an_eviction_helps_and_takes_no_more_than_needed(
        nodes in proptest::collection::vec((1..6u32, proptest::collection::vec((1..5u32, 0..4i32, 0..3u16, any::<bool>()), 0..6)), 1..5),
        (cpu, priority, port, alone) in (1..9u32, 0..5i32, 0..3u16, any::<bool>()),
        seed: u64,
    ) {
        let rule = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"shy": "true"}}, "topologyKey": "zone"}]}});
        let make = |name: String, cpu: u32, priority: i32, port: u16, shy: bool| {
            let pod = one(&name, &format!("{}m", cpu * 500), priority);
            let pod = if port > 0 { pod.port(8_000 + i32::from(port)) } else { pod };
            if shy { pod.labels(json!({"shy": "true"})).spec("affinity", rule.clone()) } else { pod }
        };
        let cluster = cluster(nodes.iter().enumerate().map(|(i, (size, pods))| {
            let pods = pods.iter().enumerate().map(|(j, (c, p, port, shy))| make(format!("p{i}-{j}"), *c, *p, *port, *shy));
            (node(&format!("n{i}")).cpu(&size.to_string()).label("zone", if i % 2 == 0 { "a" } else { "b" }), pods.collect())
        }));
        let wants = make("new".to_owned(), cpu, priority, port, alone).info();
        let profile = Profile::default();
        let case = CycleContext { pod: &wants, snapshot: &cluster, profile: &profile };
        if let Err(error) = cycle::schedule(&case, 0, seed)
            && let Ok(eviction) = find(&case, &error, seed)
        {
            let fits_there = |gone: &[Arc<PodInfo>]| {
                let mut after = cluster.clone();
                gone.iter().for_each(|victim| _ = after.remove_pod(&victim.uid));
                let case = CycleContext { pod: &wants, snapshot: &after, profile: &profile };
                let prepared = CycleState::new(&case).expect("prepared");
                prepared.filter(&case, after.node(&eviction.node).expect("node")).is_ok()
            };
            prop_assert!(!eviction.victims.is_empty());
            prop_assert!(fits_there(&eviction.victims));
            prop_assert!(eviction.victims.iter().all(|victim| victim.priority < wants.priority));
            for spared in 0..eviction.victims.len() {
                let mut fewer = eviction.victims.clone();
                fewer.remove(spared);
                prop_assert!(!fits_there(&fewer), "{} need not go", eviction.victims[spared].name);
            }
        }
    }
}
