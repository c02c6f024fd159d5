//! DaemonSets and StatefulSets as the documents tell of them, on real containers: the ssd-monitor that follows a label,
//! and the mongo members that keep their names.

use kubus_tests::transcript::assert_reads_like;
use kubus_tests::{Cluster, images};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

const SSD_MONITOR: &str = "apiVersion: apps/v1
kind: DaemonSet
metadata:
   name: ssd-monitor
spec:
   selector:
      matchLabels:
         app: ssd-monitor
   template:
      metadata:
         labels:
           app: ssd-monitor
      spec:
         nodeSelector:
           disk: ssd
         containers:
         - name: main
           image: nginx
";

const MONGO: &str = "apiVersion: v1
kind: Service
metadata:
  name: mongo
  labels:
    name: mongo
spec:
  ports:
  - port: 27017
    targetPort: 27017
  clusterIP: None
  selector:
    role: mongo
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mongo
spec:
  serviceName: \"mongo\"
  replicas: 3
  selector:
    matchLabels:
      role: mongo
  template:
    metadata:
      labels:
        role: mongo
        environment: test
    spec:
      terminationGracePeriodSeconds: 10
      containers:
      - name: mongo
        image: nginx
        ports:
        - containerPort: 27017
";

const VOLUME_AND_CLAIM: &str = "apiVersion: v1
kind: PersistentVolume
metadata:
  name: by-hand
spec:
  capacity:
    storage: 2Gi
  accessModes: [ReadWriteOnce]
  storageClassName: manual
  hostPath:
    path: /tmp
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: manual
  resources:
    requests:
      storage: 1Gi
";

#[test]
fn sets_do_what_the_documents_say() {
    images::ensure();
    let cluster = Cluster::up(&["--nodes", "2"]);
    a_daemon_follows_a_label(&cluster);
    a_daemon_set_is_updated_and_rolled_back(&cluster);
    members_keep_their_names(&cluster);
    claims_find_their_volumes(&cluster);
}

fn nodes(cluster: &Cluster) -> Vec<String> {
    let out = cluster.run("kubectl get nodes -o name");
    out.lines().map(|line| line.trim_start_matches("node/").to_owned()).collect()
}

/// Waits until the pods with that label are as many as wanted, and all run.
fn running(cluster: &Cluster, label: &str, count: usize) -> String {
    cluster.wait_for(&format!("kubectl get pods -l {label} --show-labels --no-headers"), SOON, |out| {
        out.lines().count() == count && out.lines().all(|line| line.contains("1/1") && line.contains("Running"))
    })
}

fn a_daemon_follows_a_label(cluster: &Cluster) {
    let file = cluster.manifest("ssd-monitor-daemonset.yaml", SSD_MONITOR);
    assert_reads_like("daemonset.apps/ssd-monitor created", &cluster.run(&format!("kubectl create -f {file}")));
    assert_reads_like(
        "NAME          DESIRED   CURRENT   READY   UP-TO-DATE   AVAILABLE   NODE SELECTOR   AGE\n\
         ssd-monitor   0         0         0       0            0           disk=ssd        {age}",
        &cluster.run("kubectl get ds"),
    );
    let first = &nodes(cluster)[0];
    assert_reads_like(&format!("node/{first} labeled"), &cluster.run(&format!("kubectl label node {first} disk=ssd")));
    let pods = running(cluster, "app=ssd-monitor", 1);
    for part in ["ssd-monitor-", "app=ssd-monitor,controller-revision-hash=", ",pod-template-generation=1"] {
        assert!(pods.contains(part), "{part} in {pods}");
    }
    let relabel = format!("kubectl label node {first} disk=hdd --overwrite");
    assert_reads_like(&format!("node/{first} labeled"), &cluster.run(&relabel));
    cluster.wait_for("kubectl get pods --no-headers", SOON, str::is_empty);
}

fn a_daemon_set_is_updated_and_rolled_back(cluster: &Cluster) {
    cluster.run("kubectl label node --all disk=ssd --overwrite");
    running(cluster, "app=ssd-monitor", 2);
    assert_reads_like(
        "daemonset.apps/ssd-monitor image updated",
        &cluster.run("kubectl set image ds/ssd-monitor main=nginx:1.16.1"),
    );
    let told = cluster.run("kubectl rollout status ds/ssd-monitor");
    assert!(told.ends_with("daemon set \"ssd-monitor\" successfully rolled out\n"), "{told}");
    assert_reads_like(
        "daemonset.apps/ssd-monitor\nREVISION  CHANGE-CAUSE\n1         <none>\n2         <none>",
        &cluster.run("kubectl rollout history ds/ssd-monitor"),
    );
    let second = cluster.run("kubectl rollout history ds/ssd-monitor --revision=2");
    assert!(second.contains("ssd-monitor with revision #2") && second.contains("nginx:1.16.1"), "{second}");
    assert_reads_like("daemonset.apps/ssd-monitor rolled back", &cluster.run("kubectl rollout undo ds/ssd-monitor"));
    cluster.run("kubectl rollout status ds/ssd-monitor");
    let images = cluster.run("kubectl get pods -o jsonpath={.items[*].spec.containers[0].image}");
    assert_eq!(images.trim(), "nginx nginx");
    assert_reads_like(
        "daemonset.apps \"ssd-monitor\" deleted from default namespace",
        &cluster.run("kubectl delete ds ssd-monitor"),
    );
    cluster.wait_for("kubectl get pods --no-headers", SOON, str::is_empty);
}

fn members_keep_their_names(cluster: &Cluster) {
    let file = cluster.manifest("statefulset-mongo.yaml", MONGO);
    assert_reads_like(
        "service/mongo created\nstatefulset.apps/mongo created",
        &cluster.run(&format!("kubectl create -f {file}")),
    );
    running(cluster, "role=mongo", 3);
    assert_reads_like("NAME READY AGE\nmongo 3/3 {age}", &cluster.run("kubectl get sts"));
    let names = |cluster: &Cluster| cluster.run("kubectl get pod -l role=mongo -o name");
    assert_eq!(names(cluster), "pod/mongo-0\npod/mongo-1\npod/mongo-2\n");
    assert_reads_like("statefulset.apps/mongo scaled", &cluster.run("kubectl scale --replicas=4 statefulset mongo"));
    running(cluster, "role=mongo", 4);
    let uid = cluster.json("kubectl get pod mongo-1")["metadata"]["uid"].clone();
    cluster.run("kubectl delete pod mongo-1");
    running(cluster, "role=mongo", 4);
    assert_ne!(cluster.json("kubectl get pod mongo-1")["metadata"]["uid"], uid, "another pod has the name");
    assert_reads_like("statefulset.apps/mongo restarted", &cluster.run("kubectl rollout restart sts/mongo"));
    let told = cluster.run("kubectl rollout status sts/mongo");
    assert!(told.ends_with("partitioned roll out complete: 4 new pods have been updated...\n"), "{told}");
    cluster.run("kubectl scale --replicas=1 statefulset mongo");
    running(cluster, "role=mongo", 1);
    assert_eq!(names(cluster), "pod/mongo-0\n");
}

fn claims_find_their_volumes(cluster: &Cluster) {
    assert_reads_like(
        "NAME PROVISIONER RECLAIMPOLICY VOLUMEBINDINGMODE ALLOWVOLUMEEXPANSION AGE\n\
         standard (default) kubus.io/local-path Delete WaitForFirstConsumer true {age}",
        &cluster.run("kubectl get storageclass"),
    );
    let file = cluster.manifest("volume.yaml", VOLUME_AND_CLAIM);
    cluster.run(&format!("kubectl create -f {file}"));
    cluster.wait_for("kubectl get pvc data --no-headers", SOON, |out| out.contains("Bound") && out.contains("by-hand"));
    cluster.run("kubectl delete pvc data");
    cluster.wait_for("kubectl get pv by-hand --no-headers", SOON, |out| out.contains("Released"));
}
