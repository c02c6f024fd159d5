//! A cluster over several hosts, each with its own network, and what happens when hosts are lost. Needs root.
#![allow(clippy::unwrap_used)]

use kubus_tests::chaos::faults::{Fault, Step, mix, schedule};
use kubus_tests::chaos::workload::{CLIENTS, PAUSE, Workload};
use kubus_tests::chaos::{self, changes, pods, runner};
use kubus_tests::cluster::program;
use kubus_tests::history;
use kubus_tests::testbed::{Host, Link, Size, Testbed};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Faults of the short run.
const FAULTS: usize = 8;
/// How soon a host without power is to count as lost: bus servers see its connections end. Without that it would take
/// as long as for one that is cut off.
const NOTICED: Duration = Duration::from_secs(8);
/// How long a name is looked at that must not run elsewhere.
const LONG_ENOUGH: Duration = Duration::from_secs(8);
/// Variable for how many seconds a host stays cut off after it counts as lost.
const CUT_SECONDS: &str = "KUBUS_CUT_SECONDS";

fn programs() -> PathBuf {
    program("kubus").parent().unwrap().to_owned()
}

fn testbed(control_planes: u8, workers: u8, has_engines: bool) -> Testbed {
    Testbed::up(Size { control_planes, workers, has_engines, ..Size::default() }, &programs()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_while_hosts_fail() {
    let seed = kubus_tests::seed();
    let testbed = testbed(3, 0, false);
    let mut steps = schedule(seed, 3, FAULTS);
    let on = (seed % 3) as usize;
    let always = [Fault::Corruption(on, (seed % 100) as u8), Fault::Mistake((on + 1) % 3, on)];
    steps.extend(always.map(|fault| Step { fault, lasts: Duration::ZERO, rest: Duration::from_secs(1) }));
    let outcome = runner::run(&testbed, 3, seed, &steps, Duration::MAX, PAUSE).await;
    let outcome = outcome.unwrap_or_else(|error| panic!("{error:#}\n{}", testbed.logs()));
    println!("{}", outcome.markdown());
    assert!(outcome.violations.is_empty(), "{}", outcome.violations.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_while_only_nats_or_only_direct_connections_are_partitioned() {
    let (seed, testbed) = (kubus_tests::seed(), testbed(3, 0, false));
    let all = mix(seed, &schedule(seed, 3, 100));
    let plan = ["NATS partitioned", "direct connections partitioned"]
        .map(|name| all.iter().find(|step| step.fault.name() == name).unwrap().clone());
    let outcome = runner::run(&testbed, 3, seed, &plan, Duration::MAX, PAUSE).await;
    let outcome = outcome.unwrap_or_else(|error| panic!("{error:#}\n{}", testbed.logs()));
    assert_eq!((outcome.violations, outcome.faults.len()), (Vec::new(), plan.len()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn control_planes_come_and_go_and_no_write_fails() {
    let testbed = testbed(3, 1, false);
    let [first, second, third, worker] = &testbed.hosts[..] else { panic!("four hosts") };
    let workload = Workload::start(&chaos::credentials(&testbed, 2).unwrap(), CLIENTS, PAUSE).await.unwrap();
    let members = |host: &Host| {
        let list = host.kubus(&["member", "list"]).unwrap();
        list.lines().skip(1).filter_map(|line| line.split_whitespace().next()?.parse::<u64>().ok()).collect::<Vec<_>>()
    };
    assert_eq!(members(first), [1, 2, 3]);
    // The first host's agent finds the others by itself, though they came later.
    let credentials = first.home().join("credentials").join(format!("node:{}.json", first.name));
    let knows_others = || {
        let text = std::fs::read_to_string(&credentials)?;
        Ok([second, third].iter().all(|host| text.contains(&host.address.to_string())))
    };
    testbed.wait("what the first host's agent knows", knows_others).unwrap();

    // A new release: every program of every host starts anew.
    for host in [first, second, third, worker] {
        let before = host.process("nodeagent-sim").unwrap();
        host.upgrade(&programs()).unwrap();
        assert_ne!(host.process("nodeagent-sim").unwrap(), before);
        let running = host.running_programs().unwrap();
        let old: Vec<_> = running.iter().filter(|file| file.to_string_lossy().ends_with(" (deleted)")).collect();
        assert!(running.len() >= 2 && old.is_empty(), "{running:?}");
        testbed.wait("all control planes behind the Service", || Ok(api_endpoints(first)?.len() == 3)).unwrap();
    }
    println!("after a new release: {:?} writes answered and unknown", workload.writes());

    // A host loses its disk. It comes back as another member, since it has forgotten what it promised.
    testbed.wait("the nodes after a new release", || Ok(testbed.ready_nodes()?.len() == 4)).unwrap();
    third.lose_disk().unwrap();
    let began = Instant::now();
    testbed.wait("the lost node", || Ok(!testbed.ready_nodes()?.contains(&third.name))).unwrap();
    println!("a control plane without power counts as a lost node after {:.1} s", began.elapsed().as_secs_f32());
    let is_seen = began.elapsed() < NOTICED;
    assert!(is_seen, "its bus server died with it, and nobody else has seen its agent hang up\n{}", testbed.logs());
    first.kubus(&["member", "remove", "3"]).unwrap();
    assert_eq!(members(first), [1, 2]);
    // A token lets hosts in for a while only.
    let token = third.folder.join("old-token");
    std::fs::write(&token, second.kubus(&["token", "create", "--ttl-minutes", "0"]).unwrap()).unwrap();
    let made = Instant::now();
    // Tokens know seconds only.
    testbed.wait("the end of a token", || Ok(made.elapsed() > Duration::from_secs(2))).unwrap();
    let refused = third.kubus(&["join", &format!("@{}", token.display())]).unwrap_err();
    assert!(format!("{refused:#}").contains("the token may have expired"), "{refused:#}");
    testbed.join(third, second, true).unwrap();
    assert_eq!(members(first), [1, 2, 4]);

    // One leaves in order.
    let objects = third.kubus(&["get", "configmaps", "-A", "--no-headers"]).unwrap().lines().count();
    third.kubus(&["leave"]).unwrap();
    assert_eq!(members(second), [1, 2]);
    assert!(objects > 10);
    assert!(!third.home().exists() && third.process("apiserver-4").is_err());

    let record = workload.stop().await;
    let (answered, unknown) = record.writes();
    println!(
        "{answered} writes answered, {unknown} not; longest standstill {:?}",
        record.write_unavailability(Duration::ZERO, record.length)
    );
    let mut wrong = record.violations();
    wrong.extend(history::check(&record.calls).err());
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(unknown, 0, "writes failed");
    an_unplugged_control_plane_without_a_node_leaves_the_service(&testbed, first, third);
}

/// The addresses behind the `kubernetes` Service, as `host` reads them.
fn api_endpoints(host: &Host) -> anyhow::Result<Vec<String>> {
    let addresses = host.kubus(&["get", "endpoints", "kubernetes", "-o", "jsonpath={.subsets[0].addresses[*].ip}"])?;
    Ok(addresses.split_whitespace().map(str::to_owned).collect())
}

fn an_unplugged_control_plane_without_a_node_leaves_the_service(testbed: &Testbed, other: &Host, cut: &Host) {
    other.kubus(&["delete", "node", &cut.name]).unwrap();
    let token = cut.folder.join("token");
    std::fs::write(&token, other.kubus(&["token", "create", "--control-plane"]).unwrap()).unwrap();
    cut.kubus(&["join", &format!("@{}", token.display()), "--no-node"]).unwrap();
    assert!(!other.kubus(&["get", "nodes", "-o", "name"]).unwrap().contains(&cut.name));
    let is_ready = |host: &Host| {
        let mut curl = host.command("curl");
        curl.args(["-sf", "-m", "10", "--noproxy", "*", "--cacert"]).arg(host.home().join("pki/ca.crt"));
        curl.arg(format!("https://{}:6443/readyz", host.address)).output().unwrap().status.success()
    };
    for is_cut in [false, true, false] {
        cut.set_link(&Link { is_cut, ..Link::default() }).unwrap();
        let began = Instant::now();
        let is_shown = || {
            let listed = api_endpoints(other)?;
            let is_listed = listed.contains(&cut.address.to_string());
            Ok((listed.len(), is_listed) == if is_cut { (2, false) } else { (3, true) })
        };
        testbed.wait("the endpoints of the kubernetes Service", is_shown).unwrap();
        testbed.wait("/readyz", || Ok(is_ready(cut) != is_cut && is_ready(other))).unwrap();
        println!("unplugged: {is_cut}; shown after {:.1} s", began.elapsed().as_secs_f32());
    }
}

#[test]
fn pods_outlive_a_cut_cable_and_come_back_after_a_power_cut() {
    let testbed = testbed(1, 2, true);
    pods::begin(&testbed).unwrap();
    let [_, cut, dead] = &testbed.hosts[..] else { panic!("three hosts") };
    let is_lost = |host: &Host| testbed.ready_nodes().map(|ready| !ready.contains(&host.name));

    let before = pods::containers(cut).unwrap();
    assert!(before.len() >= 2, "{before:?}");
    cut.set_link(&Link { is_cut: true, ..Link::default() }).unwrap();
    let began = Instant::now();
    testbed.wait("a host that is cut off", || is_lost(cut)).unwrap();
    println!("a host that was cut off counts as lost after {:.1} s", began.elapsed().as_secs_f32());
    let longer = std::env::var(CUT_SECONDS).map_or(0, |seconds| seconds.parse().unwrap());
    let healed = Instant::now() + Duration::from_secs(longer);
    while Instant::now() < healed {
        assert_eq!(pods::containers(cut).unwrap(), before, "its pods run on");
        std::thread::sleep(Duration::from_secs(1));
    }
    cut.set_link(&Link::default()).unwrap();
    let began = Instant::now();
    pods::settle(&testbed).unwrap();
    println!("it is back {:.1} s after its cable", began.elapsed().as_secs_f32());
    assert_eq!(pods::containers(cut).unwrap(), before, "containers were restarted");
    a_name_runs_once(&testbed, cut);

    dead.power_off().unwrap();
    let began = Instant::now();
    testbed.wait("a host without power", || is_lost(dead)).unwrap();
    let noticed = began.elapsed();
    println!("a host without power counts as lost after {:.1} s", noticed.as_secs_f32());
    assert!(noticed < NOTICED, "its silence was waited for");
    dead.power_on().unwrap();
    let began = Instant::now();
    pods::settle(&testbed).unwrap();
    println!("its pods run again {:.1} s after it has power", began.elapsed().as_secs_f32());
    assert_eq!(pods::strays(&testbed).unwrap(), Vec::<String>::new());
}

/// A pod of a StatefulSet that is evicted from a host that is cut off runs on there, so that its name must wait.
fn a_name_runs_once(testbed: &Testbed, cut: &Host) {
    let file = cut.folder.join("named.json");
    std::fs::write(&file, changes::set("named", 1).to_string()).unwrap();
    let others: Vec<&str> = testbed.hosts.iter().map(|h| h.name.as_str()).filter(|name| *name != cut.name).collect();
    let kubus = |words: &[&str]| testbed.kubus(words).unwrap();
    others.iter().for_each(|name| drop(kubus(&["cordon", name])));
    kubus(&["create", "-f", &file.display().to_string()]);
    let shown = |path: &str| testbed.kubus(&["get", "pod", "named-0", "-o", &format!("jsonpath={{{path}}}")]);
    let hosts = || pods::hosts_of(testbed, "named-0").unwrap();
    testbed.wait("a pod with a name", || Ok(shown(".status.phase")? == "Running")).unwrap();
    let first = shown(".metadata.uid").unwrap();
    others.iter().for_each(|name| drop(kubus(&["uncordon", name])));

    cut.set_link(&Link { is_cut: true, ..Link::default() }).unwrap();
    testbed.wait("its eviction", || Ok(!shown(".metadata.deletionTimestamp")?.is_empty())).unwrap();
    let end = Instant::now() + LONG_ENOUGH;
    while Instant::now() < end {
        assert_eq!(hosts(), [cut.name.as_str()], "the name runs elsewhere");
        std::thread::sleep(Duration::from_millis(200));
    }
    cut.set_link(&Link::default()).unwrap();
    let is_replaced = || {
        assert!(hosts().len() <= 1, "the name runs twice");
        Ok(shown(".metadata.uid")? != first && shown(".status.phase")? == "Running")
    };
    testbed.wait("another pod with the name", is_replaced).unwrap();
    kubus(&["delete", "statefulset", "named"]);
    testbed.wait("the end of the name", || Ok(hosts().is_empty())).unwrap();
}

#[test]
fn every_daemon_has_the_thread_that_returns_free_memory() {
    let testbed = testbed(1, 0, false);
    let host = &testbed.hosts[0];
    // From now on, the supervisor runs as it does under systemd.
    host.power_off().unwrap();
    host.power_on().unwrap();
    testbed.wait("the API server", || Ok(host.kubus(&["get", "namespaces"]).is_ok())).unwrap();
    let has_thread = |process: i32| {
        let threads = std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
        threads.flat_map(|thread| std::fs::read(thread.path().join("comm"))).any(|name| name == b"return-memory\n")
    };
    let all_have_it = || {
        let daemons = kubus_tests::testbed::daemons(host)?;
        for (name, process) in &daemons {
            anyhow::ensure!(name.starts_with("nats") || has_thread(*process), "{name} lacks it");
        }
        Ok(daemons.iter().any(|(name, _)| name == "supervisor"))
    };
    testbed.wait("the thread in every daemon", all_have_it).unwrap();
}
