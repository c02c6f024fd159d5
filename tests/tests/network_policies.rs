//! NetworkPolicies with real connections: pods of two namespaces, every one to every one, on two ports.

use kubus_tests::{Cluster, images};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);
const PORTS: [u16; 2] = [80, 81];
/// Namespace and name of each pod.
type Pod = (&'static str, &'static str);
const PODS: [Pod; 4] = [("here", "a"), ("here", "b"), ("there", "a"), ("there", "b")];
/// Begins a connection and keeps it, saying a word when it is told to.
const PATIENT: &str = "(until [ -f /tmp/go ]; do sleep 1; done; printf 'GET / HTTP/1.0\r\n\r\n'; sleep 5) | \
    nc ADDRESS 80 >/tmp/heard 2>&1 & sleep 0";

fn manifest() -> String {
    let serve = "trap 'exit 0' TERM; httpd -p 81 -h /www; httpd -f -p 80 -h /www & wait";
    let pod = |(namespace, name): (&str, &str)| {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, namespace: {namespace}, labels: {{pod: {name}}}}}\nspec:\n  \
             containers:\n  - name: web\n    image: nginx:1.14.2\n    command: [sh, -c, \"{serve}\"]\n    \
             ports: [{{name: web, containerPort: 80}}, {{name: other, containerPort: 81}}]\n    \
             readinessProbe: {{httpGet: {{port: 80}}, periodSeconds: 1}}\n---\n"
        )
    };
    let namespace = |name: &str| format!("apiVersion: v1\nkind: Namespace\nmetadata: {{name: {name}}}\n---\n");
    ["here", "there"].map(namespace).into_iter().chain(PODS.map(pod)).collect()
}

fn policy(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {{name: {name}, namespace: here}}\nspec: {spec}\n"
    )
}

struct Story {
    cluster: Cluster,
    addresses: Vec<String>,
}

impl Story {
    fn shell(&self, pod: usize, script: &str) -> String {
        let (namespace, name) = PODS[pod];
        let mut command = self.cluster.command(&["exec", "-n", namespace, name, "--", "sh", "-c", script]);
        kubus_tests::cluster::text(&command.output().expect("kubus runs").stdout)
    }

    /// Whom a pod reaches, as `there/a:80`; it asks all at once, since what is dropped is not answered.
    fn reached(&self, from: usize) -> Vec<String> {
        let mut script = String::new();
        for (to, address) in self.addresses.iter().enumerate().filter(|(to, _)| *to != from) {
            for port in PORTS {
                let (namespace, name) = PODS[to];
                let ask = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 2 {address} {port}");
                script.push_str(&format!("({ask} | while read -r line; do case $line in nginx*) echo {namespace}/{name}:{port};; esac; done) & "));
            }
        }
        let mut all: Vec<String> = self.shell(from, &(script + "wait")).lines().map(str::to_owned).collect();
        all.sort();
        all
    }

    /// Waits until exactly those connections are possible that `expected` says.
    fn holds(&self, what: &str, expected: fn(Pod, Pod, u16) -> bool) {
        for (from, client) in PODS.into_iter().enumerate() {
            let mut wanted = Vec::new();
            for to in (0..PODS.len()).filter(|to| *to != from) {
                let open = PORTS.into_iter().filter(|port| expected(client, PODS[to], *port));
                wanted.extend(open.map(|port| format!("{}/{}:{port}", PODS[to].0, PODS[to].1)));
            }
            wanted.sort();
            let about = format!("{what}: {client:?} reaches {wanted:?} and nobody else");
            self.cluster.wait(&about, SOON, || (self.reached(from) == wanted).then_some(()));
        }
    }

    fn apply(&self, name: &str, spec: &str) {
        let file = self.cluster.manifest("policy.yaml", &policy(name, spec));
        self.cluster.run(&format!("kubus apply -f {file}"));
    }
}

/// Replaces the policy `some` while the one allowed peer keeps connecting. A dropped SYN is resent after a second.
fn assert_replacing_drops_nothing(story: &Story) {
    let resent = || story.shell(3, "busybox awk '/^Tcp: [0-9]/ {print $13}' /proc/net/snmp");
    let before = resent();
    let connect = format!("until [ -f /tmp/stop ]; do nc {} 81 </dev/null; echo; done", story.addresses[0]);
    let file = story.cluster.home().join("policy.yaml");
    std::thread::scope(|scope| {
        let client = scope.spawn(|| story.shell(3, &connect));
        for _ in 0..10 {
            story.cluster.run(&format!("kubus replace -f {}", file.display()));
        }
        story.shell(3, "touch /tmp/stop");
        assert!(client.join().expect("the client ends").lines().count() > 1);
    });
    assert_eq!(resent().trim().parse::<u64>().expect("a counter"), before.trim().parse::<u64>().expect("a counter"));

    // An exported manifest may have old addresses.
    story.cluster.run("kubus annotate networkpolicy -n here some network.kubus.io/rules={}");
    let annotations = "kubus get networkpolicy -n here some -o jsonpath={.metadata.annotations}";
    story
        .cluster
        .wait_for(annotations, std::time::Duration::from_secs(30), |text| !text.contains("network.kubus.io/rules"));
}

#[test]
fn policies_say_who_reaches_whom() {
    images::ensure();
    let cluster = Cluster::up(&["--nodes", "2"]);
    let file = cluster.manifest("pods.yaml", &manifest());
    cluster.run(&format!("kubus apply -f {file}"));
    let ready = |out: String| out.matches("1/1").count() == PODS.len();
    cluster.wait("all pods", SOON, || ready(cluster.run("kubus get pods -A --no-headers")).then_some(()));
    let address = |(namespace, name): (&str, &str)| {
        cluster.run(&format!("kubus get pod -n {namespace} {name} -o jsonpath={{.status.podIP}}"))
    };
    let addresses = PODS.map(address).to_vec();
    let story = Story { cluster, addresses };
    story.holds("no policy", |_, _, _| true);

    // A connection that is there when a policy comes goes on.
    story.shell(2, &PATIENT.replace("ADDRESS", &story.addresses[0]));
    story
        .cluster
        .wait("a connection", SOON, || story.shell(2, "busybox netstat -tn").contains("ESTABLISHED").then_some(()));
    story.apply("none", "{podSelector: {}, policyTypes: [Ingress]}");
    story.holds("nobody comes here", |_, to, _| to.0 != "here");
    story.shell(2, "touch /tmp/go");
    story
        .cluster
        .wait("the connection goes on", SOON, || story.shell(2, "cat /tmp/heard").contains("nginx").then_some(()));

    // The node still reaches its pods: they stay ready.
    let from = "{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: there}}, podSelector: {matchLabels: {pod: b}}}], ports: [{port: other}]}";
    story.apply("some", &format!("{{podSelector: {{matchLabels: {{pod: a}}}}, ingress: [{from}]}}"));
    story.holds("one pod from there reaches one port", |from, to, port| {
        to.0 != "here" || (from == ("there", "b") && to == ("here", "a") && port == 81)
    });
    assert_replacing_drops_nothing(&story);
    let conditions = story.cluster.run("kubus get pods -A --no-headers");
    assert_eq!(conditions.matches("1/1").count(), PODS.len(), "{conditions}");

    story.cluster.run("kubus delete networkpolicies -n here --all");
    let target = format!("{{to: [{{ipBlock: {{cidr: 0.0.0.0/0, except: [{}/32]}}}}]}}", story.addresses[2]);
    story.apply(
        "out",
        &format!("{{podSelector: {{matchLabels: {{pod: a}}}}, policyTypes: [Egress], egress: [{target}]}}"),
    );
    story.holds("one address is out of reach", |from, to, _| from != ("here", "a") || to != ("there", "a"));

    let resolves = |what: &str, expected: bool| {
        let script = "busybox timeout 1 busybox nslookup -type=a kubernetes.default.svc.cluster.local";
        story.cluster.wait(what, SOON, || (story.shell(0, script).contains("10.96.0.1\n") == expected).then_some(()));
    };
    let egress =
        |rules: &str| story.apply("out", &format!("{{podSelector: {{}}, policyTypes: [Egress], egress: [{rules}]}}"));
    let system = "namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}";
    let pods = "podSelector: {matchLabels: {k8s-app: kube-dns}}";
    let subnet = story.addresses[0].split('.').take(2).collect::<Vec<_>>().join(".");
    for peer in [format!("{system}, {pods}"), format!("ipBlock: {{cidr: {subnet}.0.0/16}}")] {
        egress(&format!("{{to: [{{{peer}}}], ports: [{{port: 53, protocol: UDP}}]}}"));
        resolves(&format!("{peer} admits DNS"), true);
        egress("{ports: [{port: 443}]}");
        resolves("DNS is blocked", false);
    }
    story.cluster.run("kubus annotate namespace kube-system network.kubus.io/dns-egress-");
    resolves("DNS is exempt, as in an upgraded cluster", true);

    // No policy widens the hold of a restored copy.
    egress("{}");
    story.cluster.run("kubus annotate namespace here kubus.io/held=true");
    story.holds("a copy reaches only itself", |from, to, _| from.0 != "here" || to.0 == "here");
    resolves("a copy has DNS", true);
    let reaches_api = |what: &str, expected: bool| {
        let script = "nc -w 1 10.96.0.1 443 </dev/null && echo open";
        story.cluster.wait(what, SOON, || (story.shell(0, script).contains("open") == expected).then_some(()));
    };
    reaches_api("a copy does not reach its host", false);
    let on_host = "{apiVersion: v1, kind: Pod, metadata: {name: host, namespace: here},
        spec: {hostNetwork: true, containers: [{name: web, image: 'nginx:1.14.2'}]}}";
    story.cluster.run(&format!("kubus create -f {}", story.cluster.manifest("host.yaml", on_host)));
    story.cluster.wait_for("kubus get events -n here", SOON, |events| events.contains("a hold cannot confine"));
    story.cluster.run("kubus delete pod host -n here");
    story.cluster.run("kubus annotate namespace kube-system kubus.io/held=true");
    story.cluster.run("kubus annotate namespace here kubus.io/held-");
    reaches_api("a drill reaches its API", true);

    story.cluster.run("kubus delete networkpolicies -n here --all");
    story.holds("no policy again, and a drill's pods reach each other", |_, _, _| true);
}
