//! Objects whose present state looks fine, judged by their results over time.

use super::*;
use kubus_telemetry::{EXITS_PATH, SPACE_PATH};

fn with_space(objects: impl IntoIterator<Item = Value>, patch: &str) -> Fake {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let item = json!({"namespace": "a", "claim": "data", "node": "n1", "atMs": now_ms, "bytes": {"total": 1_000, "left": 900}});
    Fake { documents: vec![(SPACE_PATH, json!({"items": [patched(item, patch)]}))], ..Fake::with(objects) }
}

fn claim(patch: &str) -> Value {
    patched(object("v1 PersistentVolumeClaim data", "spec: {volumeName: v}, status: {phase: Bound}"), patch)
}

#[tokio::test]
async fn claim_is_judged_by_space_inodes_and_trend() {
    for (patch, space, expected) in [
        ("", "bytes: {left: 100}", "Healthy"),
        ("", "bytes: {left: 100, usedPerHour: 1}", "Healthy"),
        ("", "bytes: {left: 100, usedPerHour: 2}", "persistentvolumeclaim/data VolumeFillingUp"),
        ("", "bytes: {left: 300, usedPerHour: 100}", "persistentvolumeclaim/data VolumeFillingUp"),
        ("", "bytes: {left: 20}", "persistentvolumeclaim/data VolumeFull"),
        ("", "inodes: {total: 100, left: 0}", "persistentvolumeclaim/data VolumeFull"),
        ("", "bytes: {left: 0}, isOnNodeDisk: true", "node/n1 DiskFull"),
        ("", "bytes: {left: 0}, atMs: 1", "Healthy"),
        ("spec: {accessModes: [ReadOnlyMany]}", "bytes: {left: 0}", "Healthy"),
        ("metadata: {labels: {excluded-from-alerts: 'true'}}", "bytes: {left: 0}", "Healthy"),
    ] {
        assert_eq!(verdict(&with_space([claim(patch)], space).explain().await), expected, "{patch} {space}");
    }
}

#[tokio::test]
async fn full_claim_shows_on_its_workload_but_hides_no_failure() {
    let user = pod("p", "spec: {volumes: [{name: d, persistentVolumeClaim: {claimName: data}}]}");
    let mut fake = with_space([deployment(1, 1), user.clone(), claim(""), node()], "bytes: {left: 0}");
    assert_eq!(verdict(&fake.explain().await), "persistentvolumeclaim/data VolumeFull");
    fake.objects[1] = patched(user, &waiting("ErrImagePull", "not found"));
    assert_eq!(verdict(&fake.explain().await), "pod/p ImagePullBackOff");
}

#[tokio::test]
async fn node_is_judged_by_its_disk_and_kernel() {
    for (space, expected) in [
        ("kernel: {}", "Healthy"),
        ("bytes: {left: 140, usedPerHour: 9}", "node/n1 DiskFillingUp"),
        ("kernel: {connections: {total: 100, left: 20}}", "node/n1 KernelLimitNear"),
        ("kernel: {degradedArrays: [md0]}", "node/n1 RaidDegraded"),
    ] {
        assert_eq!(verdict(&with_space([node()], space).explain().await), expected);
    }
}

#[tokio::test]
async fn lost_claim_blames_a_missing_volume_only_if_it_is_missing() {
    let mut fake = Fake::with([claim("status: {phase: Lost}")]);
    assert_eq!(verdict(&fake.explain().await), "persistentvolume/v PersistentVolumeNotFound");
    fake.objects.push(object("v1 PersistentVolume v", "spec: {claimRef: {namespace: a, name: data, uid: old}}"));
    assert_eq!(verdict(&fake.explain().await), "persistentvolume/v ClaimMisbound");
    fake.forbidden.push("persistentvolumes/");
    assert_eq!(verdict(&fake.explain().await), "persistentvolumeclaim/data ClaimLost");
}

fn restarted(name: &str, restarts: usize, reason: &str, code: i32, ago_s: i64, lasted_s: i64) -> Value {
    let run =
        format!("reason: {reason}, exitCode: {code}, startedAt: AGO:{}, finishedAt: AGO:{ago_s}", ago_s + lasted_s);
    let states = format!("state: {{running: {{startedAt: AGO:{ago_s}}}}}, lastState: {{terminated: {{{run}}}}}");
    pod(name, &format!("status: {{containerStatuses: [{{name: c, ready: true, restartCount: {restarts}, {states}}}]}}"))
}

#[tokio::test]
async fn slow_crashes_count_until_they_stop_recurring() {
    for (reason, code, minutes_ago, expected) in [
        ("OOMKilled", 137, &[1, 13][..], "deployment/web RepeatedOOMKills"),
        ("OOMKilled", 137, &[400, 900], "deployment/web RepeatedOOMKills"),
        ("OOMKilled", 137, &[1], "Healthy"),
        ("OOMKilled", 137, &[70, 82, 94], "Healthy"),
        ("Error", 1, &[1, 60], "Healthy"),
        ("Error", 1, &[1, 60, 120], "deployment/web RepeatedCrashes"),
        ("Completed", 0, &[1, 60, 120], "Healthy"),
        ("NodeShutdown", 137, &[1, 60, 120], "Healthy"),
    ] {
        let now_s = jiff::Timestamp::now().as_second();
        let exit =
            |minutes: &i64| json!({"container": "c", "atS": now_s - minutes * 60, "code": code, "reason": reason});
        let mut fake =
            Fake::with([deployment(1, 1), restarted("p", 9, reason, code, minutes_ago[0] * 60, 720), node()]);
        fake.documents.push((EXITS_PATH, minutes_ago.iter().map(exit).collect()));
        assert_eq!(verdict(&fake.explain().await), expected, "{reason} {minutes_ago:?}");
    }
}

#[tokio::test]
async fn statuses_alone_show_repeated_kills_and_planned_stops() {
    let killed = |name, restarts, ago_s| restarted(name, restarts, "OOMKilled", 137, ago_s, 720);
    for (pods, expected) in [
        ([killed("p", 1, 60), killed("q", 1, 900)], "deployment/web RepeatedOOMKills"),
        ([killed("p", 1, 60), killed("q", 1, 70)], "Healthy"),
        ([killed("p", 41, 60), pod("q", "")], "deployment/web RepeatedOOMKills"),
        ([restarted("p", 3, "NodeShutdown", 137, 5, 10), pod("q", "")], "Healthy"),
    ] {
        assert_eq!(verdict(&Fake::with([deployment(2, 2), node()].into_iter().chain(pods)).explain().await), expected);
    }
}

#[tokio::test]
async fn certificate_warns_late_in_its_life() {
    let expiring = "secret/tls CertificateExpiring";
    for (age_days, left_days, expected) in
        [(89, 1, expiring), (70, 20, "Healthy"), (4, 2, "Healthy"), (900, 13, expiring)]
    {
        let now = rcgen::date_time_ymd(1970, 1, 1) + std::time::UNIX_EPOCH.elapsed().expect("a clock");
        let mut parameters = rcgen::CertificateParams::default();
        parameters.not_before = now - std::time::Duration::from_hours(24 * age_days);
        parameters.not_after = now + std::time::Duration::from_hours(24 * left_days);
        let data = super::causes::tls_data(&parameters);
        let ingress = "spec: {tls: [{secretName: tls}]}, status: {loadBalancer: {ingress: [{ip: 10.0.0.9}]}}";
        let mut fake =
            Fake::with([object("networking.k8s.io/v1 Ingress web", ingress), object("v1 Secret tls", &data)]);
        assert_eq!(verdict(&fake.explain().await), expected, "{left_days}");
        fake.objects.swap(0, 1);
        assert_eq!(verdict(&fake.explain().await), expected, "{left_days}");
    }
}

#[tokio::test]
async fn cron_job_is_judged_by_its_last_success() {
    // The seconds since the last schedule, the last success and the creation of its one Job, and that Job's state.
    for (schedule, [scheduled, succeeded, created], state, expected) in [
        ("* * * * *", [30, 20, 30], "Complete", "Healthy"),
        ("* * * * *", [30, 80, 90], "Complete", "cronjob/c JobFailed"),
        ("* * * * *", [30, 20, 90], "Failed", "Healthy"),
        ("* * * * *", [900, 890, 900], "Complete", "cronjob/c MissedSchedule"),
        ("@every 5m", [900, 890, 900], "Complete", "cronjob/c MissedSchedule"),
        ("0 0 31 2 *", [900, 890, 900], "Complete", "Healthy"),
        ("* * * * *", [30, 80, 30], "Running", "Healthy"),
        ("* * * * *", [30, 200, 30], "Running", "Progressing"),
        ("*/5 * * * *", [100, 2_000, 100], "Running", "cronjob/c NoRecentSuccess"),
        ("*/5 * * * *", [100, 2_000, 10], "Running", "Progressing"),
        ("0 0 31 2 *", [50_000, 90_000, 50_000], "Running", "job/j JobRunsLong"),
    ] {
        let active = if state == "Running" { "{name: j}" } else { "" };
        let times = format!("lastScheduleTime: AGO:{scheduled}, lastSuccessfulTime: AGO:{succeeded}");
        let cron_job = format!("spec: {{schedule: '{schedule}'}}, status: {{active: [{active}], {times}}}");
        let job = format!(
            "metadata: {{creationTimestamp: AGO:{created}, ownerReferences: [{{uid: CronJob-c}}]}},
             status: {{startTime: AGO:{created}, conditions: [{{type: {state}, status: 'True', reason: R}}]}}"
        );
        let report =
            Fake::with([object("batch/v1 CronJob c", &cron_job), object("batch/v1 Job j", &job)]).explain().await;
        assert_eq!(verdict(&report), expected, "{cron_job}\n{report:#?}");
    }
}

#[tokio::test]
async fn autoscaler_warns_after_a_while_at_its_maximum() {
    for (minimum, seconds, expected) in
        [(1, 1_000, "horizontalpodautoscaler/h AtMaxReplicas"), (1, 60, "Healthy"), (3, 1_000, "Healthy")]
    {
        let rest = format!(
            "spec: {{minReplicas: {minimum}, maxReplicas: 3}}, status: {{conditions: [{{type: AbleToScale, status: 'True'}},
               {{type: ScalingLimited, status: 'True', reason: TooManyReplicas, lastTransitionTime: AGO:{seconds}}}]}}"
        );
        assert_eq!(
            verdict(&Fake::with([object("autoscaling/v2 HorizontalPodAutoscaler h", &rest)]).explain().await),
            expected
        );
    }
}
