//! Hosts that are down or rebooting, and the standbys of claims.

use super::*;
use crate::{endangered_claims, explain_redacted};

const DOWN: &str = "status: {conditions: [{type: Ready, status: Unknown, lastTransitionTime: '2027-01-08T12:00:00Z'}]}";
const BEHIND: &str = "status: {primary: {behindSince: AGO:300, error: disk full}}";
const AUTOMATIC: &str = "metadata: {annotations: {kubus.io/failover: automatic}}";
const OLD_COPY: &str = r#"metadata: {annotations: {kubus.io/deleted-volumes:
    '{"copy": {"kind": "OldCopy", "directory": "d", "dataTime": "2027-01-08T11:59:00Z"}}'}}"#;
const CLAIM: usize = 0;
const NODE: usize = 1;
const STANDBY: usize = 2;
const STANDBY_NODE: usize = 3;
const SET: usize = 4;
const POD: usize = 5;
const LEDGER: usize = 6;
const VOLUME: usize = 7;

/// The StatefulSet `db`, whose claim is on n1 and has a standby on n2.
fn site(patches: &[(usize, &str)]) -> Fake {
    let mut objects = vec![
        object("v1 PersistentVolumeClaim d", "spec: {volumeName: v}, status: {phase: Bound}"),
        node(),
        object(
            "kubus.io/v1alpha1 VolumeStandby v",
            "metadata: {namespace: null}, spec: {claim: {namespace: a, name: d}, primary: n1, standby: n2},
             status: {primary: {node: n1}, standby: {node: n2, hasCopy: true}}",
        ),
        patched(node(), "metadata: {name: n2}"),
        object(
            "apps/v1 StatefulSet db",
            "spec: {selector: {matchLabels: {app: web}}},
             status: {replicas: 1, readyReplicas: 1, updatedReplicas: 1, updateRevision: r}",
        ),
        pod(
            "db-0",
            "metadata: {labels: {controller-revision-hash: r}, ownerReferences: [{apiVersion: apps/v1,
               kind: StatefulSet, name: db, uid: StatefulSet-db, controller: true}]},
             spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: d}}]}",
        ),
        object("kubus.io/v1alpha1 BackupLedger volumes", "metadata: {namespace: null}"),
        object(
            "v1 PersistentVolume v",
            "spec: {local: {path: /v/d}, claimRef: {namespace: a, name: d, uid: PersistentVolumeClaim-d},
              nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [
                {key: kubernetes.io/hostname, operator: In, values: [n1]}]}]}}}, status: {phase: Bound}",
        ),
    ];
    for (index, patch) in patches {
        objects[*index] = patched(objects[*index].clone(), patch);
    }
    Fake::with(objects)
}

/// The checker of problems.
struct Unattended(Fake);

impl Source for Unattended {
    fn request(&self, request: ApiRequest) -> BoxFuture<'_, Result<ApiResponse, BusError>> {
        self.0.request(request)
    }

    fn is_unattended(&self) -> bool {
        true
    }
}

async fn notification(fake: Fake, index: usize) -> Report {
    let source = Unattended(fake);
    explain_redacted(&source, &source.0.objects[index]).await
}

fn rebooting(seconds_left: i64) -> String {
    format!("metadata: {{annotations: {{kubus.io/rebooting-until: '{}'}}}}", ago(-seconds_left))
}

#[tokio::test]
async fn notification_of_a_dead_node_names_its_claims_their_sources_and_the_command() {
    let no_standby = (STANDBY, "spec: {standby: ''}");
    let backup = (LEDGER, "status: {volumes: {v: {newestBackup: 20270108T114800Z-c}}}");
    for (patches, source) in [
        (vec![backup], "has a standby on n2"),
        (vec![no_standby, backup], "has a backup from 12m before the failure"),
        (vec![(STANDBY, "spec: {obstacle: StandbyUnavailable}"), backup], "has a backup from 12m"),
        (vec![(STANDBY, "spec: {obstacle: NewerCopy}"), backup], "has a backup from 12m"),
        (
            vec![no_standby, backup, (STANDBY_NODE, OLD_COPY)],
            "has an old copy on n2, with data from 2027-01-08T11:59:00Z",
        ),
        (vec![no_standby], "has no usable standby and no known backup"),
        (vec![(STANDBY, "spec: {obstacle: TooOld}")], "has a standby on n2, but is not failed over: its standby lacks"),
        (vec![(STANDBY, "spec: {takeover: Automatic}")], "is being failed over to its standby on n2"),
    ] {
        let fake = site(&[&patches[..], &[(NODE, DOWN)]].concat());
        let expected = format!("claim a/d of statefulset/db is on n1, and {source}");
        assert!(endangered_claims(&fake, &["n1".to_owned()]).await[0].starts_with(&expected), "{source}");
        let report = notification(fake, NODE).await;
        assert!(report.cause.as_ref().is_some_and(|cause| cause.message.contains(&expected)), "{report:#?}");
        assert!(report.next.is_some_and(|next| next.starts_with("kubus host lost n1 ")));
    }
}

#[tokio::test]
async fn claim_that_is_being_failed_over_advises_no_command() {
    let report = site(&[(NODE, DOWN), (STANDBY, "spec: {takeover: Automatic}")]).explain().await;
    assert_eq!(report.summary, "is being failed over to its standby on n2");
    assert_eq!(report.next.as_deref(), Some("kubus get volumestandby v --watch"));
}

#[tokio::test]
async fn claim_that_is_older_than_its_standby_offers_both_copies() {
    let fake = site(&[(STANDBY, "status: {primary: {newerRound: {id: r, time: '2027-01-08T12:00:00Z'}}}")]);
    let report = fake.explain().await;
    assert_eq!(verdict(&report), "persistentvolumeclaim/d VolumeLost");
    assert!(report.next.is_some_and(|next| next.starts_with("kubus volume adopt d -n a --node n2 ")));
    assert!(endangered_claims(&fake, &[]).await[0].contains("has gone back in time on n1"));
}

#[tokio::test]
async fn node_on_a_machine_that_is_up_is_not_called_lost() {
    for (status, next) in [
        ("address: 127.0.0.1, stoppedNodes: [n1]", "kubus node start n1"),
        ("address: 127.0.0.1", "kubus status"),
        ("address: 192.0.2.1, node: n1", "kubus status    # on n1"),
    ] {
        let mut fake = site(&[(NODE, DOWN)]);
        let rest = format!("metadata: {{namespace: null}}, status: {{{status}}}");
        fake.objects.push(object("kubus.io/v1alpha1 ClusterHost control-plane-1", &rest));
        assert_eq!(fake.explain().await.next.as_deref(), Some(next));
    }
}

#[tokio::test]
async fn stateful_set_with_a_terminating_pod_on_a_dead_node_has_no_rollout() {
    let stuck = "metadata: {deletionTimestamp: AGO:60}, status: {conditions: [{type: Ready, status: 'False'}]}";
    let short = (SET, "status: {readyReplicas: null, updatedReplicas: null}");
    for (revision, is_rolling) in [("r", false), ("older", true)] {
        let label = format!("metadata: {{labels: {{controller-revision-hash: {revision}}}}}");
        let fake = site(&[(NODE, DOWN), short, (POD, stuck), (POD, &label)]);
        let report = explain(&fake, &fake.objects[SET]).await;
        assert_eq!(report.summary.contains("rollout"), is_rolling, "{report:#?}");
        assert!(!format!("{report:?}").contains("rollout undo"), "{report:#?}");
        assert!(report.next.is_some_and(|next| next.starts_with("kubus host lost n1 ")));
    }
}

#[tokio::test]
async fn planned_reboot_is_a_failure_only_once_it_is_overdue() {
    let unready = (POD, "status: {conditions: [{type: Ready, status: 'False'}]}");
    for (seconds_left, expected) in [(60, "Progressing"), (-1, "node/n1 NodeUnreachable")] {
        let annotation = rebooting(seconds_left);
        let cordon = (NODE, "spec: {unschedulable: true}");
        let fake = site(&[(NODE, DOWN), cordon, (NODE, &annotation), unready, (SET, "status: {readyReplicas: 0}")]);
        for index in [NODE, CLAIM, SET] {
            assert_eq!(verdict(&explain(&fake, &fake.objects[index]).await), expected, "{index}");
        }
    }
}

#[tokio::test]
async fn standby_is_a_warning_if_it_is_behind_or_defeats_automatic_failover() {
    let reboot = rebooting(60);
    let first_copy = (STANDBY, "status: {standby: {hasCopy: false}}");
    let no_node = (STANDBY, "spec: {standby: '', obstacle: NoSuitableNode}");
    for (patches, expected) in [
        (vec![], "Healthy"),
        (vec![(STANDBY, BEHIND)], "persistentvolumeclaim/d StandbyBehind"),
        (vec![(STANDBY, BEHIND), (STANDBY_NODE, DOWN)], "node/n2 NodeUnreachable"),
        (vec![(STANDBY, BEHIND), (STANDBY_NODE, DOWN), (STANDBY_NODE, &reboot)], "Healthy"),
        (vec![(STANDBY, BEHIND), first_copy], "persistentvolumeclaim/d StandbyBehind"),
        (vec![(STANDBY, "status: {primary: {behindSince: AGO:300}}"), first_copy], "Healthy"),
        (vec![no_node], "Healthy"),
        (vec![no_node, (CLAIM, AUTOMATIC)], "persistentvolumeclaim/d FailoverUnavailable"),
        (vec![(STANDBY, "spec: {obstacle: FewControlPlanes}")], "persistentvolumeclaim/d FailoverUnavailable"),
    ] {
        let fake = site(&patches);
        assert_eq!(verdict(&fake.explain().await), expected, "{patches:?}");
        let lines = endangered_claims(&fake, &[]).await;
        assert_eq!(lines.len(), usize::from(expected.starts_with("persistent")), "{lines:?}");
    }
    assert_eq!(verdict(&notification(site(&[no_node]), CLAIM).await), "persistentvolumeclaim/d NoStandby");
    let unsuitable = notification(site(&[(STANDBY, "spec: {obstacle: NoSuitableNode}")]), CLAIM).await;
    assert!(unsuitable.summary.starts_with("has a standby on n2, which has no room"), "{}", unsuitable.summary);
    let behind = site(&[(STANDBY, BEHIND)]);
    assert!(behind.explain().await.summary.contains("the last 5m"));
    assert!(behind.explain().await.summary.ends_with(": disk full"));
    let tenant = Fake { forbidden: vec!["volumestandbys"], ..behind }.explain().await;
    assert_eq!((tenant.health, tenant.unchecked), (Health::Healthy, Vec::new()));
}

#[tokio::test]
async fn directory_claim_that_asks_for_automatic_failover_is_a_warning() {
    let without_standby = (STANDBY, "metadata: {name: other}, spec: {claim: {name: other}}");
    let report = site(&[without_standby, (CLAIM, AUTOMATIC)]).explain().await;
    assert_eq!(verdict(&report), "persistentvolumeclaim/d FailoverUnavailable");
    assert_eq!(verdict(&site(&[without_standby]).explain().await), "Healthy");
}

#[tokio::test]
async fn claim_without_the_standby_that_its_class_promises_is_reported() {
    const BTRFS: &str = r#"metadata: {annotations: {kubus.io/local-capacity: '{"formats": ["btrfs"]}'}}"#;
    const NO_TOOLS: &str = "metadata: {annotations: {kubus.io/local-capacity: '{}'}}";
    const NO_ROOT: &str = "metadata: {}";
    const SIMULATED: &str = "status: {nodeInfo: {containerRuntimeVersion: 'sim://0.1.0'}}";
    const THIN: &str = "parameters: {enforceSize: auto}";
    const DECLINED: (usize, &str) = (CLAIM, "metadata: {annotations: {kubus.io/failover: none}}");
    const IMAGE: (usize, &str) = (VOLUME, "metadata: {annotations: {kubus.io/format: btrfs}}");
    // The class and its fields, the two nodes, a further patch, and whether it is a problem and fails `kubus status`.
    for (class, fields, nodes, patch, is_problem, fails_status) in [
        ("standard", THIN, [BTRFS, BTRFS], None, true, true),
        ("standard", THIN, [NO_TOOLS, BTRFS], None, true, true),
        ("standard", "", [BTRFS, BTRFS], None, true, true),
        ("standard", THIN, [NO_ROOT, NO_ROOT], None, true, false),
        ("standard", THIN, [SIMULATED, SIMULATED], None, false, false),
        ("standard", THIN, [BTRFS, BTRFS], Some(DECLINED), false, false),
        ("standard", "parameters: {enforceSize: 'false'}", [BTRFS, BTRFS], None, false, false),
        ("directory", "", [BTRFS, BTRFS], None, false, false),
        ("standard", THIN, [BTRFS, NO_TOOLS], Some(IMAGE), true, false),
        ("standard", THIN, [BTRFS, BTRFS], Some(IMAGE), false, false),
    ] {
        let of_class = format!("spec: {{storageClassName: {class}}}");
        let provisioned = format!("metadata: {{finalizers: [{}]}}", kubus_proto::storage::LOCAL_FINALIZER);
        let mut patches = vec![
            (STANDBY, "metadata: {name: other}, spec: {claim: {name: other}}"),
            (CLAIM, &of_class),
            (VOLUME, &provisioned),
            (NODE, nodes[0]),
            (STANDBY_NODE, nodes[1]),
        ];
        patches.extend(patch);
        let mut fake = site(&patches);
        let body = format!("metadata: {{namespace: null}}, provisioner: kubus.io/local-path, {fields}");
        fake.objects.push(object(&format!("storage.k8s.io/v1 StorageClass {class}"), &body));
        let expected = |is_reported| if is_reported { "persistentvolumeclaim/d NoStandby" } else { "Healthy" };
        assert_eq!(verdict(&fake.explain().await), expected(fails_status), "{body} {patches:?}");
        let lines = endangered_claims(&fake, &[]).await;
        assert_eq!(lines.concat().contains("kubus volume convert d -n a"), fails_status, "{lines:?}");
        assert_eq!(verdict(&notification(fake, CLAIM).await), expected(is_problem), "{body} {patches:?}");
    }
}

#[tokio::test]
async fn failover_is_sent_with_its_lost_interval_and_fails_no_command() {
    for (cause, age_s, is_sent) in
        [("Automatic", 30, true), ("Declared", 30, true), ("Switchover", 30, false), ("Automatic", 3_600, false)]
    {
        let promotion = format!(
            "spec: {{promotion: {{cause: {cause}, from: n0, time: AGO:{age_s}, failureTime: '2027-01-08T12:00:10Z',
               round: {{time: '2027-01-08T11:59:57.25Z'}}}}}}"
        );
        let fake = site(&[(STANDBY, &promotion)]);
        assert_eq!(fake.explain().await.health, Health::Healthy);
        let report = notification(fake, CLAIM).await;
        let interval =
            "after 2027-01-08T11:59:57Z; n0 had stopped responding by 2027-01-08T12:00:10Z, and keeps them aside";
        assert_eq!(report.cause.is_some_and(|cause| cause.message.ends_with(interval)), is_sent, "{cause}");
    }
}
