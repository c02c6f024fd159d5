//! Scheduling by node labels, affinity, taints and priorities, on simulated nodes.

use kubus_tests::Cluster;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// A pod with a part of a spec of its own.
fn apply(cluster: &Cluster, name: &str, labels: &str, spec: &str) {
    let manifest = format!(
        "apiVersion: v1\nkind: Pod\nmetadata:\n  name: {name}\n  labels: {{{labels}}}\nspec:\n  \
         terminationGracePeriodSeconds: 0\n  containers:\n  - name: c\n    image: nginx\n{spec}"
    );
    let file = cluster.manifest(&format!("{name}.yaml"), &manifest);
    cluster.run(&format!("kubectl apply -f {file}"));
}

/// The node of a pod, once it has one.
fn node_of(cluster: &Cluster, pod: &str) -> String {
    cluster.run(&format!("kubectl wait pod/{pod} --for=condition=PodScheduled --timeout=60s"));
    cluster.run(&format!("kubectl get pod {pod} -o 'jsonpath={{.spec.nodeName}}'"))
}

/// Why a pod has no node, once that is said.
fn refusal_of(cluster: &Cluster, pod: &str) -> String {
    let line = format!("kubectl get events --field-selector=involvedObject.name={pod},reason=FailedScheduling");
    cluster.wait_for(&format!("{line} -o 'jsonpath={{.items[*].message}}'"), SOON, |out| !out.is_empty())
}

#[test]
fn selectors_affinity_taints_and_priorities_place_pods() {
    let cluster = Cluster::up(&["--nodes", "3", "--runtime", "sim"]);
    let nodes = cluster.run("kubectl get nodes -o 'jsonpath={.items[*].metadata.name}'");
    let [one, two, three] = nodes.split_whitespace().collect::<Vec<_>>()[..] else { panic!("three nodes: {nodes}") };
    let hopeless = "preemption: 0/3 nodes are available: 3 Preemption is not helpful for scheduling.";

    // A node selector: the pod waits for the label.
    apply(&cluster, "renderer", "", "  nodeSelector:\n    gpu: \"true\"\n");
    let selector = "0/3 nodes are available: 3 node(s) didn't match Pod's node affinity/selector.";
    assert_eq!(refusal_of(&cluster, "renderer"), format!("{selector} {hopeless}"));
    let told = cluster.run("kubus why pod/renderer");
    assert!(told.starts_with("pod/renderer is unschedulable: it fits on none of the 3 nodes\n"), "{told}");
    assert_eq!(
        told.matches("node(s) didn't match Pod's node affinity/selector").count(),
        3,
        "each node says it: {told}"
    );
    cluster.run(&format!("kubectl label node {two} gpu=true"));
    assert_eq!(node_of(&cluster, "renderer"), two);

    // Node affinity: any node of the architecture will do, and the one with the better disk is chosen.
    cluster.run(&format!("kubectl label node {three} storage=ssd"));
    let affinity = "  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
        - matchExpressions:
          - {key: beta.kubernetes.io/arch, operator: Exists}
      preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 1
        preference:
          matchExpressions:
          - {key: storage, operator: In, values: [ssd]}
";
    apply(&cluster, "cache", "", affinity);
    assert_eq!(node_of(&cluster, "cache"), three);

    // Pods beside and away from another: n1 and n2 are one zone.
    for (node, zone) in [(one, "a"), (two, "a"), (three, "b")] {
        cluster.run(&format!("kubectl label node {node} failure-domain.beta.kubernetes.io/zone={zone}"));
    }
    apply(&cluster, "anchor", "team: red, app: web", &format!("  nodeSelector: {{kubernetes.io/hostname: {one}}}\n"));
    assert_eq!(node_of(&cluster, "anchor"), one);
    let term = |label: &str, value: &str, key: &str| {
        format!(
            "      requiredDuringSchedulingIgnoredDuringExecution:\n      - labelSelector:\n          matchExpressions:\n          \
             - {{key: {label}, operator: In, values: [{value}]}}\n        topologyKey: {key}\n"
        )
    };
    let beside = term("team", "red", "kubernetes.io/hostname");
    apply(&cluster, "pod-affinity", "", &format!("  affinity:\n    podAffinity:\n{beside}"));
    assert_eq!(node_of(&cluster, "pod-affinity"), one);
    let (zone, away) =
        (term("team", "red", "failure-domain.beta.kubernetes.io/zone"), term("app", "web", "kubernetes.io/hostname"));
    apply(&cluster, "anti-affinity", "", &format!("  affinity:\n    podAffinity:\n{zone}    podAntiAffinity:\n{away}"));
    assert_eq!(node_of(&cluster, "anti-affinity"), two, "the same zone, another node");

    // Taints keep pods away that do not tolerate them.
    cluster.run(&format!("kubectl taint nodes {three} reserved=ci:NoSchedule"));
    let there = format!("  nodeSelector: {{kubernetes.io/hostname: {three}}}\n");
    apply(&cluster, "intolerant", "", &there);
    let said = refusal_of(&cluster, "intolerant");
    assert!(said.contains("1 node(s) had untolerated taint {reserved: ci}"), "{said}");
    let toleration = "  tolerations:\n  - {key: reserved, operator: Equal, value: ci, effect: NoSchedule}\n";
    apply(&cluster, "tolerant", "", &format!("{there}{toleration}"));
    assert_eq!(node_of(&cluster, "tolerant"), three);

    // A more important pod gets the place of another.
    cluster.run("kubectl create priorityclass high-priority --value=1000");
    let taking = |port: &str| format!("    ports: [{{containerPort: 80, hostPort: {port}}}]\n{there}{toleration}");
    apply(&cluster, "humble", "", &taking("8080"));
    assert_eq!(node_of(&cluster, "humble"), three);
    apply(&cluster, "important", "", &format!("{}  priorityClassName: high-priority\n", taking("8080")));
    assert_eq!(node_of(&cluster, "important"), three);
    let uid = cluster.run("kubectl get pod important -o 'jsonpath={.metadata.uid}'");
    let events = "kubectl get events --field-selector=reason=Preempted -o 'jsonpath={.items[*].message}'";
    assert_eq!(
        cluster.wait_for(events, SOON, |out| !out.is_empty()),
        format!("Preempted by pod {uid} on node {three}")
    );
    assert!(cluster.fails("kubectl get pod humble").contains("not found"));

    // A gated pod waits until its gates are gone.
    apply(&cluster, "gated", "", "  schedulingGates:\n  - name: example.com/quota\n");
    cluster.wait_for("kubectl get pod gated --no-headers", SOON, |out| out.contains("SchedulingGated"));
    cluster.run("kubectl patch pod gated --type=json -p '[{\"op\":\"remove\",\"path\":\"/spec/schedulingGates\"}]'");
    node_of(&cluster, "gated");
}
