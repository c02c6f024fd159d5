//! Kubus' CronJob controller and kube-controller-manager must choose the same last run of generated schedules.

use super::{Process, TIMEOUT, merge_patch, setting, stop_controllers};
use jiff::{SignedDuration, Timestamp};
use kubus_tests::Cluster;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use std::time::{Duration, Instant};

/// Schedules of a short run; `KUBUS_CASES` sets another number.
const CASES: u64 = 40;
/// Values of each field. Every combination runs at least twice in [`MISSED`], and at most a few times a day.
const FIELDS: [&[&str]; 5] = [
    &["0", "59", "7,8", "50/5", "10-20/7"],
    &["0", "23", "2", "3-4", "*/13", "1,,22"],
    &["*", "?", "*/1", "?/1", "*/2", "1", "28", "*,5", "1-31", "10-20/3", "25/2"],
    &["*", "?", "*/2", "jan-JUN", "3/4", "Feb,nov"],
    &["*", "?", "*/1", "*/2", "0", "0-6", "sat", "MON-wed", "1,*", "4/2"],
];
const DESCRIPTORS: [&str; 5] = ["@yearly", "@monthly", "@weekly", "@daily", "@midnight"];
const ZONES: [&str; 4] = ["Etc/UTC", "America/New_York", "Asia/Kathmandu", "Australia/Lord_Howe"];
const MISSED: SignedDuration = SignedDuration::from_hours(24 * 800);

/// Creates CronJobs that last ran at the times in `since`, and returns when each one then runs.
async fn runs(cluster: &Cluster, namespace: &str, schedules: &[(String, &str)], since: &[Timestamp]) -> Vec<Timestamp> {
    let (client, path) = (cluster.https(1), format!("/apis/batch/v1/namespaces/{namespace}/cronjobs"));
    client.create("/api/v1/namespaces", &json!({"metadata": {"name": namespace}})).await;
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
    for (index, ((schedule, zone), since)) in schedules.iter().zip(since).enumerate() {
        let job = json!({"spec": {"suspend": true, "template": {"spec": pod}}});
        let spec = json!({"schedule": schedule, "timeZone": zone, "suspend": true, "jobTemplate": job});
        client.create(&path, &json!({"metadata": {"name": format!("c{index:06}")}, "spec": spec})).await;
        for (below, patch) in
            [("/status", json!({"status": {"lastScheduleTime": since}})), ("", json!({"spec": {"suspend": false}}))]
        {
            assert_eq!(merge_patch(&client, &format!("{path}/c{index:06}{below}"), &patch).await.code, 200);
        }
    }
    let (get, deadline) = (format!("kubus -n {namespace} get cronjobs"), Instant::now() + TIMEOUT);
    loop {
        let times = cluster.run(&format!("{get} -o jsonpath={{..status.lastScheduleTime}}"));
        let times: Vec<Timestamp> = times.split_whitespace().map(|time| time.parse().expect("a time")).collect();
        let waiting = schedules.iter().zip(since).zip(&times).filter(|((_, since), time)| since == time);
        let waiting: Vec<_> = waiting.collect();
        if waiting.is_empty() {
            return times;
        }
        assert!(Instant::now() < deadline, "these do not run in {namespace}: {waiting:?}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[tokio::test]
async fn schedules_agree_with_kube_controller_manager() {
    let mut random = StdRng::seed_from_u64(setting("KUBUS_SEED").unwrap_or(1));
    let schedule = |_| {
        let fields = FIELDS.map(|values| *values.choose(&mut random).expect("a value")).join(" ");
        let descriptor = (*DESCRIPTORS.choose(&mut random).expect("a descriptor")).to_owned();
        (if random.random_ratio(1, 8) { descriptor } else { fields }, *ZONES.choose(&mut random).expect("a zone"))
    };
    let schedules: Vec<_> = (0..setting("KUBUS_CASES").unwrap_or(CASES)).map(schedule).collect();
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=0"]);
    let start = Timestamp::from_second(Timestamp::now().as_second()).expect("a time");
    let ours = runs(&cluster, "ours", &schedules, &vec![start - MISSED; schedules.len()]).await;
    stop_controllers(&cluster);
    let arguments =
        "--kubeconfig kubeconfig --secure-port 0 --leader-elect=false --controllers cronjob --kube-api-qps 500";
    let _manager = Process::start(&cluster, "kube-controller-manager", arguments);
    // It finds the last of many missed runs only if they are evenly spaced, so it starts just before ours.
    let since: Vec<Timestamp> = ours.iter().map(|run| *run - SignedDuration::from_secs(1)).collect();
    let theirs = runs(&cluster, "theirs", &schedules, &since).await;

    assert_eq!([ours.len(), theirs.len()], [schedules.len(); 2]);
    // A schedule that came due during the test cannot be compared.
    let compared = schedules.iter().zip(ours.iter().zip(&theirs)).filter(|(_, (_, theirs))| **theirs < start);
    let differing: Vec<_> = compared.filter(|(_, (ours, theirs))| ours != theirs).collect();
    assert!(differing.is_empty(), "{differing:#?}");
}
