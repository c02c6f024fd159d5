//! One of the two clusters: its API, its node and its pods.

use super::probe::DEADLINE;
use kubus_tests::https::Https;
use kubus_tests::testbed::command::run;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

pub const PODS: &str = "/api/v1/namespaces/default/pods";
pub const SERVICES: &str = "/api/v1/namespaces/default/services";
pub const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";

/// A cluster with one node.
pub struct Site {
    /// Tells its processes and external addresses from those of the other.
    pub number: u8,
    client: Https,
    runtime: Handle,
    pub node_address: Ipv4Addr,
    /// The node's network namespace.
    pub node: PathBuf,
    /// The network namespace of a machine whose default route is the node.
    pub outside: PathBuf,
}

/// A running pod.
pub struct Pod {
    pub address: String,
    /// Its process's directory in `/proc`.
    pub process: PathBuf,
}

impl Pod {
    pub fn network(&self) -> PathBuf {
        self.process.join("ns/net")
    }
}

impl Site {
    pub fn new(number: u8, client: Https, runtime: &Handle, node: &str, address: &str) -> Self {
        let (name, on_node) = (format!("outside{number}"), format!("nsenter --net={node} ip"));
        for line in [
            format!("ip netns add {name}"),
            format!("{on_node} link add outside type veth peer name eth0 netns {name}"),
            format!("{on_node} address add 203.0.113.1/30 dev outside"),
            format!("{on_node} link set outside up"),
            format!("ip -n {name} address add 203.0.113.2/30 dev eth0"),
            format!("ip -n {name} link set eth0 up"),
            format!("ip -n {name} route add default via 203.0.113.1"),
        ] {
            run(&line).expect(&line);
        }
        let (node_address, outside) = (address.parse().expect("an address"), format!("/run/netns/{name}").into());
        Self { number, client, runtime: runtime.clone(), node_address, node: node.into(), outside }
    }

    pub fn create(&self, path: &str, object: &Value) {
        self.runtime.block_on(self.client.create(path, object));
    }

    pub fn patch(&self, path: &str, patch: &Value) {
        let response = self.runtime.block_on(super::super::merge_patch(&self.client, path, patch));
        assert_eq!(response.code, 200, "{path}: {}", response.text());
    }

    /// Creates a slice for `service` with more `labels`.
    pub fn create_slice(&self, service: &str, mut labels: Value, ports: &Value, endpoints: &Value) {
        labels["kubernetes.io/service-name"] = service.into();
        let metadata = json!({"name": service, "labels": labels});
        self.create(
            SLICES,
            &json!({"metadata": metadata, "addressType": "IPv4", "ports": ports, "endpoints": endpoints}),
        );
    }

    /// Creates an idle pod with this `spec` and these `ports`.
    pub fn create_pod(&self, name: &str, mut spec: Value, ports: &Value) {
        let script = format!("trap 'exit 0' TERM; sleep 1000 & wait # {}", self.marker(name));
        let container =
            json!({"name": "idle", "image": "busybox:1.36", "command": ["sh", "-c", script], "ports": ports});
        spec["containers"] = json!([container]);
        self.create(PODS, &json!({"metadata": {"name": name}, "spec": spec}));
    }

    /// Waits until the pod runs.
    pub fn pod(&self, name: &str) -> Pod {
        let marker = self.marker(name);
        self.wait_for_pod(name, |pod| {
            let address = pod["status"]["podIP"].as_str()?.to_owned();
            let mut processes = std::fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path());
            let process = processes
                .find(|path| std::fs::read_to_string(path.join("cmdline")).is_ok_and(|line| line.contains(&marker)))?;
            Some(Pod { address, process })
        })
    }

    /// Deletes a pod and waits until it is gone.
    pub fn delete_pod(&self, name: &str) {
        self.runtime.block_on(self.client.ask("DELETE", &format!("{PODS}/{name}"), &[], ""));
        self.wait_for_pod(name, |pod| (pod["code"] == 404).then_some(()));
    }

    fn wait_for_pod<T>(&self, name: &str, done: impl Fn(&Value) -> Option<T>) -> T {
        let deadline = Instant::now() + 4 * DEADLINE;
        loop {
            let pod = self.runtime.block_on(self.client.get(&format!("{PODS}/{name}"))).json();
            if let Some(found) = done(&pod) {
                return found;
            }
            assert!(Instant::now() < deadline, "pod {name} of cluster {}: {}", self.number, pod["status"]);
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    fn marker(&self, pod: &str) -> String {
        format!("<{pod} of {}>", self.number)
    }
}
