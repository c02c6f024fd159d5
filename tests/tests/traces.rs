//! What a node has of pods that are gone: nothing. Needs root.

use kubus_tests::cluster::nft;
use kubus_tests::{Cluster, images};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Variable for how many pods come and go.
const PODS: &str = "KUBUS_PODS";
/// How many without it.
const FEW: u32 = 24;
/// How long a pod may take, in seconds; several run at the same time.
const PATIENCE_S: u32 = 10;
const SOON: Duration = Duration::from_secs(60);
/// What has not changed for so long is as it stays.
const SETTLED: Duration = Duration::from_secs(2);

/// Pods behind a service, each with a volume, a port of the host and a file of configuration.
const MANIFEST: &str = r#"
apiVersion: v1
kind: Service
metadata: {name: brief}
spec: {type: NodePort, sessionAffinity: ClientIP, selector: {job-name: brief}, ports: [{port: 80}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: brief}
spec:
  completions: COUNT
  parallelism: 12
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: sh
        image: busybox
        command: [sh, -c, "date >/scratch/date; sleep 0.3"]
        volumeMounts: [{name: scratch, mountPath: /scratch}]
      volumes: [{name: scratch, emptyDir: {medium: Memory}}]
"#;

/// What a node has of its pods.
#[derive(Debug, PartialEq, Eq)]
struct Traces {
    containers: usize,
    volumes: usize,
    devices: usize,
    /// Where something is mounted.
    mounts: BTreeSet<String>,
    folders: usize,
    /// Lines of the kernel's tables: chains, rules, elements.
    rules: usize,
}

impl Traces {
    fn of(cluster: &Cluster) -> Self {
        let lines = |text: String| text.lines().count();
        let entries = |folder: &Path| std::fs::read_dir(folder).map_or(0, Iterator::count);
        let volumes = Command::new("docker").args(["volume", "ls", "--quiet"]).output().expect("docker runs");
        let mounts = std::fs::read_to_string("/proc/self/mounts").expect("mounts");
        let rules = cluster.tables().into_iter().map(|table| nft(&["list", "table", "ip", &table]));
        Self {
            containers: cluster.containers(true, &[]).len(),
            volumes: lines(kubus_tests::cluster::text(&volumes.stdout)),
            devices: entries(Path::new("/sys/class/net")),
            mounts: mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(str::to_owned).collect(),
            folders: entries(&cluster.home().join("data/nodeagent-kubus/pods")),
            rules: rules.map(|text| text.split([',', '\n']).count()).sum(),
        }
    }

    /// Whether nothing is more than in `before`. It may be less: what tests before this one left to the kernel to remove
    /// goes when it pleases.
    fn is_within(&self, before: &Self) -> bool {
        let counts = |traces: &Self| [traces.containers, traces.volumes, traces.devices, traces.folders, traces.rules];
        counts(self).iter().zip(counts(before)).all(|(now, before)| *now <= before)
            && self.mounts.is_subset(&before.mounts)
    }
}

#[test]
fn pods_leave_nothing_behind() {
    images::ensure();
    let count: u32 = std::env::var(PODS).map_or(FEW, |count| count.parse().expect("a number"));
    let cluster = Cluster::up(&[]);
    let file = |count: u32| cluster.manifest("brief.yaml", &MANIFEST.replace("COUNT", &count.to_string()));
    let begun = Instant::now();
    let mut before = None;
    // The first ones show what a node keeps for all that come.
    for count in [2, count] {
        cluster.run(&format!("kubus apply -f {}", file(count)));
        cluster.run(&format!("kubus wait --for=condition=complete job/brief --timeout={}s", PATIENCE_S * count));
        assert!(cluster.containers(true, &[]).len() >= 2, "there are traces while there are pods");
        cluster.run(&format!("kubus delete -f {} --cascade=foreground", file(count)));
        let (mut last, mut since) = (Traces::of(&cluster), Instant::now());
        println!("{count} pods are deleted after {:?}: {last:?}", begun.elapsed());
        cluster.wait("everything of the pods is gone", SOON, || {
            let traces = Traces::of(&cluster);
            if traces != last {
                println!("after {:?}: {traces:?}", begun.elapsed());
                (last, since) = (traces, Instant::now());
            }
            let is_clean = before.as_ref().map_or(last.containers == 0, |before| last.is_within(before));
            (is_clean && since.elapsed() > SETTLED).then_some(())
        });
        before = Some(last);
    }
}
