//! Configuration and volumes as the documents have them, on real containers: ConfigMaps and Secrets as variables and files
//! that follow their changes, the downward API, shared and local volumes; and what pods use, as `top` shows it.

use kubus_tests::cluster::text;
use kubus_tests::transcript::assert_reads_like;
use kubus_tests::{Cluster, images, tools};
use serde_json::json;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

const CONFIG_MAP: &str = "
apiVersion: v1
kind: ConfigMap
metadata:
  name: cm-appvars
data:
  apploglevel: info
  appdatadir: /var/data
";

const PODS: &str = r#"
apiVersion: v1
kind: Pod
metadata:
  name: cm-test
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: cm-test
    image: busybox
    imagePullPolicy: IfNotPresent
    command: ["sh", "-c", "env; echo level=$(APPLOGLEVEL) '$(NOBODY)'; sleep 3600"]
    env:
    - name: APPLOGLEVEL
      valueFrom: {configMapKeyRef: {name: cm-appvars, key: apploglevel}}
    - name: APPDATADIR
      valueFrom: {configMapKeyRef: {name: cm-appvars, key: appdatadir}}
    envFrom:
    - secretRef: {name: db}
      prefix: DB_
    volumeMounts:
    - {name: serverxml, mountPath: /configfiles}
    - {name: serverxml, mountPath: /single.properties, subPath: logging.properties}
  volumes:
  - name: serverxml
    configMap:
      name: cm-appvars
      items:
      - {key: apploglevel, path: server.xml}
      - {key: appdatadir, path: logging.properties}
---
apiVersion: v1
kind: Pod
metadata:
  name: test
  labels:
    zone: us-est-coast
    cluster: test-cluster1
    rack: rack-22
  annotations:
    build: two
    builder: john-doe
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: test-container
    image: busybox
    imagePullPolicy: IfNotPresent
    command: ["/bin/sh", "-c"]
    args:
    - while true; do
        echo $MY_POD_NAME $MY_POD_NAMESPACE $MY_POD_IP;
        echo $MY_CPU_REQUEST $MY_CPU_LIMIT $MY_MEM_REQUEST $MY_MEM_LIMIT;
        sleep 3600;
      done;
    resources:
      requests: {memory: "32Mi", cpu: "125m"}
      limits: {memory: "64Mi", cpu: "250m"}
    volumeMounts:
    - {name: podinfo, mountPath: /etc, readOnly: false}
    env:
    - name: MY_POD_NAME
      valueFrom: {fieldRef: {fieldPath: metadata.name}}
    - name: MY_POD_NAMESPACE
      valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
    - name: MY_POD_IP
      valueFrom: {fieldRef: {fieldPath: status.podIP}}
    - name: MY_CPU_REQUEST
      valueFrom: {resourceFieldRef: {containerName: test-container, resource: requests.cpu}}
    - name: MY_CPU_LIMIT
      valueFrom: {resourceFieldRef: {containerName: test-container, resource: limits.cpu}}
    - name: MY_MEM_REQUEST
      valueFrom: {resourceFieldRef: {containerName: test-container, resource: requests.memory}}
    - name: MY_MEM_LIMIT
      valueFrom: {resourceFieldRef: {containerName: test-container, resource: limits.memory}}
  volumes:
  - name: podinfo
    downwardAPI:
      items:
      - path: "labels"
        fieldRef: {fieldPath: metadata.labels}
      - path: "annotations"
        fieldRef: {fieldPath: metadata.annotations}
---
apiVersion: v1
kind: Pod
metadata:
  name: fortune
spec:
  terminationGracePeriodSeconds: 0
  initContainers:
  - name: install
    image: busybox
    imagePullPolicy: IfNotPresent
    command: ["sh", "-c", "echo written before > /work-dir/index.html"]
    volumeMounts: [{name: html, mountPath: /work-dir}]
  containers:
  - name: html-generator
    image: busybox
    imagePullPolicy: IfNotPresent
    command: ["sh", "-c", "cat /htdocs/index.html > /htdocs/first; while true; do echo fortune > /htdocs/index.html; sleep 1; done"]
    volumeMounts: [{name: html, mountPath: /htdocs}]
  - name: web-server
    image: busybox
    imagePullPolicy: IfNotPresent
    command: ["httpd", "-f", "-h", "/www"]
    volumeMounts: [{name: html, mountPath: /www, readOnly: true}]
  volumes:
  - name: html
    emptyDir: {medium: Memory}
---
apiVersion: v1
kind: Pod
metadata:
  name: picky
spec:
  containers:
  - name: c
    image: busybox
    imagePullPolicy: IfNotPresent
    volumeMounts: [{name: host, mountPath: /host}]
  volumes:
  - name: host
    hostPath: {path: /nowhere/at/all, type: Directory}
"#;

#[test]
fn pods_are_configured_as_the_documents_say() {
    images::ensure();
    let cluster = Cluster::up(&[]);
    let pods = cluster.manifest("pods.yaml", PODS);
    cluster.run(&format!("kubectl apply -f {pods}"));
    what_is_missing_is_waited_for(&cluster);
    variables_and_files(&cluster);
    files_follow_changes(&cluster);
    volumes_are_shared(&cluster);
    a_deleted_local_volume_takes_its_folder_with_it(&cluster);
    usage_is_shown(&cluster);
}

fn what_is_missing_is_waited_for(cluster: &Cluster) {
    cluster.wait_for("kubectl describe pod cm-test", SOON, |out| {
        out.contains("MountVolume.SetUp failed for volume \"serverxml\" : configmap \"cm-appvars\" not found")
    });
    let file = cluster.manifest("appvars.yaml", CONFIG_MAP);
    assert_reads_like("configmap/cm-appvars created", &cluster.run(&format!("kubectl create -f {file}")));
    assert_reads_like("NAME DATA AGE\ncm-appvars 2 {age}", &cluster.run("kubectl get configmap cm-appvars"));
    // The files are there now; a variable still is not.
    cluster.wait_for("kubectl get pod cm-test", SOON, |out| out.contains("CreateContainerConfigError"));
    let pod = cluster.json("kubectl get pod cm-test");
    let waiting = &pod["status"]["containerStatuses"][0]["state"]["waiting"];
    assert_eq!(waiting, &json!({"reason": "CreateContainerConfigError", "message": "secret \"db\" not found"}));
    cluster.run("kubectl create secret generic db --from-literal=password=s3cret");
    for pod in ["cm-test", "test", "fortune"] {
        cluster.run(&format!("kubectl wait --for=condition=Ready pod/{pod} --timeout=60s"));
    }
    let described = cluster.wait_for("kubectl describe pod picky", SOON, |out| out.contains("FailedMount"));
    let why =
        "MountVolume.SetUp failed for volume \"host\" : hostPath type check failed: /nowhere/at/all is not a directory";
    assert!(described.contains(why), "{described}");
    cluster.run("kubectl delete pod picky");
}

fn variables_and_files(cluster: &Cluster) {
    let log = cluster.run("kubectl logs cm-test");
    for line in [
        "APPLOGLEVEL=info",
        "APPDATADIR=/var/data",
        "DB_password=s3cret",
        "level=info $(NOBODY)",
        "KUBERNETES_SERVICE_PORT=443",
    ] {
        assert!(log.lines().any(|known| known == line), "{line} in\n{log}");
    }
    assert_eq!(cluster.run("kubectl exec cm-test -- cat /configfiles/server.xml"), "info");
    assert_eq!(cluster.run("kubectl exec cm-test -- cat /configfiles/logging.properties"), "/var/data");
    assert_eq!(cluster.run("kubectl exec cm-test -- cat /single.properties"), "/var/data");
    assert_eq!(cluster.run("kubectl exec cm-test -- ls /configfiles"), "logging.properties\nserver.xml\n");
    let pod = cluster.json("kubectl get pod test");
    let address = pod["status"]["podIP"].as_str().expect("an address");
    assert_eq!(cluster.run("kubectl logs test"), format!("test default {address}\n1 1 33554432 67108864\n"));
}

fn files_follow_changes(cluster: &Cluster) {
    assert_eq!(
        cluster.run("kubectl exec test -- cat /etc/labels"),
        "cluster=\"test-cluster1\"\nrack=\"rack-22\"\nzone=\"us-est-coast\""
    );
    cluster.run("kubectl label pod test rack=rack-23 --overwrite");
    cluster.wait_for("kubectl exec test -- cat /etc/labels", SOON, |out| out.contains("rack=\"rack-23\""));
    let annotations = cluster.run("kubectl exec test -- cat /etc/annotations");
    assert!(annotations.contains("build=\"two\"\nbuilder=\"john-doe\""), "{annotations}");
    let file = cluster.manifest("appvars.yaml", &CONFIG_MAP.replace("info", "debug"));
    cluster.run(&format!("kubectl replace -f {file}"));
    // Much sooner than anybody would look again without being told.
    let seconds = Duration::from_secs(15);
    cluster.wait_for("kubectl exec cm-test -- cat /configfiles/server.xml", seconds, |out| out == "debug");
}

fn volumes_are_shared(cluster: &Cluster) {
    cluster.wait_for("kubectl exec fortune -c web-server -- cat /www/index.html", SOON, |out| out == "fortune\n");
    assert_eq!(cluster.run("kubectl exec fortune -c web-server -- cat /www/first"), "written before\n");
    assert!(cluster.fails("kubectl exec fortune -c web-server -- touch /www/x").contains("Read-only file system"));
}

fn a_deleted_local_volume_takes_its_folder_with_it(cluster: &Cluster) {
    let node = &cluster.json("kubectl get nodes")["items"][0];
    let parent = node["metadata"]["annotations"]["kubus.io/local-volumes"].as_str().expect("the agent says where");
    let folder = Path::new(parent).join("default_data_1");
    std::fs::create_dir_all(folder.join("deep")).expect("made");
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In",
        "values": [node["metadata"]["name"]]}]});
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": "local", "finalizers": ["kubus.io/local-volume"]},
        "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": folder},
            "persistentVolumeReclaimPolicy": "Delete",
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
    let file = cluster.manifest("volume.json", &volume.to_string());
    cluster.run(&format!("kubectl create -f {file}"));
    cluster.run("kubectl delete pv local --wait=false");
    cluster.wait("the end of the folder and of what waits for it", SOON, || {
        let left = text(&cluster.kubus(&["get", "pv", "local", "-o", "jsonpath={.metadata.finalizers}"]).stdout);
        (!folder.exists() && !left.contains("kubus.io/local-volume")).then_some(())
    });
    assert!(Path::new(parent).exists());
}

fn usage_is_shown(cluster: &Cluster) {
    let all = |out: &str| ["cm-test", "test", "fortune"].iter().all(|pod| out.contains(pod));
    let pods = cluster.wait_for("kubectl top pod", SOON, all);
    let row = "{any}m {any}Mi";
    assert_reads_like(&format!("NAME CPU(cores) MEMORY(bytes)\ncm-test {row}\nfortune {row}\ntest {row}"), &pods);
    let containers = cluster.run("kubectl top pod fortune --containers --no-headers");
    assert_reads_like(&format!("fortune html-generator {row}\nfortune web-server {row}"), &containers);
    let node = cluster.json("kubectl get nodes")["items"][0]["metadata"]["name"].as_str().expect("a name").to_owned();
    let nodes = cluster.run("kubectl top node");
    assert_reads_like(
        &format!("NAME CPU(cores) CPU(%) MEMORY(bytes) MEMORY(%)\n{node} {{any}}m {{any}}% {{any}}Mi {{any}}%"),
        &nodes,
    );
    let kubectl = tools::versions("kubectl");
    for (name, program) in &kubectl {
        for (arguments, expected) in [(&["top", "pod"][..], "fortune"), (&["top", "node"], &node)] {
            let output = Command::new(program).args(arguments).env("KUBECONFIG", cluster.kubeconfig()).output();
            let output = output.expect("kubectl runs");
            let (out, err) = (text(&output.stdout), text(&output.stderr));
            assert!(output.status.success() && out.contains(expected), "{name} {arguments:?}\n{out}{err}");
        }
    }
}
