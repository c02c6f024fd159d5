//! Elections over a real NATS server.
#![allow(clippy::unwrap_used)]

use crate::support::apiserver::Apiserver;
use crate::support::{Nats, eventually, soon};
use kubus_client::election::{self, ElectionConfig, Role, elected};
use std::time::{Duration, Instant};

fn config(holder: &str) -> ElectionConfig {
    ElectionConfig { lease_ms: 800, renew_ms: 150, ..ElectionConfig::new("kube-scheduler", holder) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_leads_and_another_follows_when_it_resigns_or_dies() {
    let nats = Nats::start();
    let server = Apiserver::start(nats.port).await;
    let (one, two) = (nats.connect("scheduler-1").await, nats.connect("scheduler-2").await);
    let first = election::start(&one, config("scheduler-1"));
    let mut first_leads = first.leads();
    soon("the first leads", first_leads.wait_for(|leads| *leads)).await.unwrap();
    let second = election::start(&two, config("scheduler-2"));
    let mut second_leads = second.leads();
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    assert!(*first_leads.borrow() && !*second_leads.borrow(), "renewals hold the lease");

    drop(first_leads);
    let begun = Instant::now();
    soon("resigned", first.resign()).await;
    soon("the second leads", second_leads.wait_for(|leads| *leads)).await.unwrap();
    assert!(begun.elapsed() < Duration::from_millis(700), "a lease that is given up need not expire");
    let lease = &server.objects("leases")[0];
    assert!(lease["spec"]["holderIdentity"].as_str().unwrap().starts_with("scheduler-2_"));
    assert_eq!(lease["spec"]["leaseTransitions"], 1);

    // The second can write no more, as if cut off: it must stop by itself before the third begins.
    let third = election::start(&one, config("scheduler-1"));
    let mut third_leads = third.leads();
    two.nats().expect("NATS").drain().await.unwrap();
    let mut overlap = false;
    eventually("the third leads", || {
        overlap |= *third_leads.borrow_and_update() && *second_leads.borrow_and_update();
        *third_leads.borrow()
    })
    .await;
    assert!(!overlap && !*second_leads.borrow());
    assert_eq!(server.objects("leases")[0]["spec"]["leaseTransitions"], 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_many_candidates_one_leads() {
    let nats = Nats::start();
    let _server = Apiserver::start(nats.port).await;
    let bus = nats.connect("controllers-1").await;
    let candidates: Vec<_> = (0..5).map(|i| election::run(&bus, config(&format!("c{i}")))).collect();
    let leaders = || candidates.iter().filter(|leads| *leads.borrow()).count();
    eventually("somebody leads", || leaders() == 1).await;
    for _ in 0..50 {
        assert_eq!(leaders(), 1);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_candidate_competes_only_once_it_is_ready() {
    let nats = Nats::start();
    let _server = Apiserver::start(nats.port).await;
    let bus = nats.connect("controllers-1").await;
    let (ready, until_ready) = tokio::sync::oneshot::channel::<()>();
    let early = election::start_after(&bus, config("early"), async { until_ready.await.unwrap() });
    for name in ["second", "third"] {
        let other = election::start(&bus, config(name));
        eventually("the ready candidate leads", || *other.leads().borrow()).await;
        soon("resigned", other.resign()).await;
    }
    assert!(!*early.leads().borrow());
    ready.send(()).unwrap();
    eventually("the early candidate leads", || *early.leads().borrow()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sole_replica_takes_a_live_lease_only_from_its_own_earlier_process() {
    let nats = Nats::start();
    let server = Apiserver::start(nats.port).await;
    let bus = nats.connect("scheduler-1").await;
    let start = |holder| Role::Sole.start(&bus, ElectionConfig::new("kube-scheduler", holder), async {});
    let earlier = start("scheduler-1");
    assert!(soon("the first process leads", elected(&earlier)).await);
    let (other, restarted) = (start("scheduler-2"), start("scheduler-1"));
    assert!(soon("its successor leads", elected(&restarted)).await);
    soon("the first process stops", earlier.leads().wait_for(|leads| !*leads)).await.unwrap();
    assert!(!*other.leads().borrow());
    assert_eq!(server.objects("leases")[0]["spec"]["leaseTransitions"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sole_replica_keeps_its_lease_by_reading_until_it_meets_a_competitor() {
    let nats = Nats::start();
    let server = Apiserver::start(nats.port).await;
    let bus = nats.connect("scheduler-1").await;
    let start = |holder| Role::Sole.start(&bus, ElectionConfig::new("kube-scheduler", holder), async {});
    let lease = || server.objects("leases").remove(0);
    let first = start("scheduler-1");
    assert!(soon("the first replica leads", elected(&first)).await);
    let acquired = lease();
    assert_eq!(acquired["spec"]["leaseDurationSeconds"], 90);
    let requests = server.seen.lock().unwrap().len();
    eventually("it checks its Lease", || server.seen.lock().unwrap().len() > requests).await;
    assert_eq!(lease(), acquired);
    assert!(*first.leads().borrow());

    // It takes the Lease at once, as a restarted process does, but the first one lives on.
    let competitor = start("scheduler-1");
    assert!(soon("the competitor leads", elected(&competitor)).await);
    soon("the first replica stops", first.leads().wait_for(|leads| !*leads)).await.unwrap();
    competitor.resign().await;
    assert!(soon("the first replica leads again", elected(&first)).await);
    assert_eq!(lease()["spec"]["leaseDurationSeconds"], 10);
}
