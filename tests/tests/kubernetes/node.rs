//! A whole Kubernetes with one node, beside a Kubus cluster in the same sandbox. `node.sh` runs the node.

use super::{FEATURE_GATES, Process, REFERENCE_PORT, TIMEOUT, reference, source};
use kubus_tests::https::Https;
use kubus_tests::{Cluster, require, tools};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The node's name.
pub const NODE_NAME: &str = "reference";
/// The node's address. Its network namespace is `/run/netns/reference`.
pub const NODE_ADDRESS: &str = "192.0.2.2";
/// The sandbox's address on the link to the node.
const SANDBOX_ADDRESS: &str = "192.0.2.1";

/// Whether CoreDNS serves the `kube-dns` Service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dns {
    None,
    CoreDns,
}

/// The running reference. Dropping it ends its processes and pods.
pub struct Kubernetes {
    /// A client of its kube-apiserver.
    pub client: Https,
    /// For kubectl.
    pub kubeconfig: PathBuf,
    _processes: Vec<Process>,
}

impl Kubernetes {
    /// Starts it with the images that the sandbox's Docker daemon has now, and waits until pods can be created.
    pub async fn start(cluster: &Cluster, dns: Dns) -> Self {
        require::docker();
        let flags = format!(
            "--bind-address 0.0.0.0 --advertise-address {SANDBOX_ADDRESS} --endpoint-reconciler-type lease
             --kubelet-preferred-address-types InternalIP"
        );
        let (client, api_server) = reference(cluster, &flags).await;
        let kubeconfig = PathBuf::from(cluster.manifest("reference.kubeconfig", &kubeconfig(cluster).to_string()));
        let mut processes = vec![start_node(cluster, &kubeconfig, dns)];
        let common = format!(
            "--kubeconfig reference.kubeconfig --master https://localhost:{REFERENCE_PORT} --secure-port 0 --leader-elect=false"
        );
        processes.push(Process::start(cluster, "kube-scheduler", &common));
        let flags = format!("{common} --root-ca-file pki/ca.crt --kube-api-qps 200 --pvclaimbinder-sync-period 2s");
        processes.push(Process::start(cluster, "kube-controller-manager", &flags));
        processes.extend(api_server);
        if dns == Dns::CoreDns {
            create_dns_service(&client).await;
        }
        let deadline = Instant::now() + TIMEOUT;
        while !is_ready(&client).await {
            let directory = directory();
            let log = |name| std::fs::read_to_string(directory.join(name)).unwrap_or_default();
            assert!(Instant::now() < deadline, "the node is not ready\n{}\n{}", log("kubelet.log"), cluster.logs());
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Self { client, kubeconfig, _processes: processes }
    }
}

/// The node's files and logs.
fn directory() -> PathBuf {
    std::env::temp_dir().join(NODE_NAME)
}

fn kubeconfig(cluster: &Cluster) -> Value {
    let pki = cluster.home().join("pki");
    let server = json!({
        "server": format!("https://{SANDBOX_ADDRESS}:{REFERENCE_PORT}"),
        "tls-server-name": "localhost",
        "certificate-authority": pki.join("ca.crt"),
    });
    let user = json!({"client-certificate": pki.join("admin.crt"), "client-key": pki.join("admin.key")});
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "reference",
        "contexts": [{"name": "reference", "context": {"cluster": "reference", "user": "admin"}}],
        "clusters": [{"name": "reference", "cluster": server}],
        "users": [{"name": "admin", "user": user}],
    })
}

fn start_node(cluster: &Cluster, kubeconfig: &Path, dns: Dns) -> Process {
    let mut path: Vec<PathBuf> = tools::require("kubelet").parent().map(PathBuf::from).into_iter().collect();
    path.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    let mut command = Command::new(source("node.sh"));
    command.arg(directory()).arg(kubeconfig).arg(FEATURE_GATES).args((dns == Dns::CoreDns).then_some("dns"));
    command.env("PATH", std::env::join_paths(path).expect("a search path"));
    Process::spawn(cluster, "reference-node", &mut command)
}

/// CoreDNS is a process of the node, so the Service gets its endpoint by hand.
async fn create_dns_service(client: &Https) {
    let ports = json!([{"name": "dns", "port": 53, "protocol": "UDP"}, {"name": "dns-tcp", "port": 53}]);
    let service = json!({"metadata": {"name": "kube-dns"}, "spec": {"clusterIP": "10.96.0.10", "ports": ports}});
    client.create("/api/v1/namespaces/kube-system/services", &service).await;
    let slice = json!({
        "metadata": {"name": "kube-dns", "labels": {"kubernetes.io/service-name": "kube-dns"}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [NODE_ADDRESS]}],
        "ports": ports,
    });
    client.create("/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices", &slice).await;
}

/// A new node has a taint until it is Ready.
async fn is_ready(client: &Https) -> bool {
    let node = client.get(&format!("/api/v1/nodes/{NODE_NAME}")).await;
    node.code == 200
        && node.json()["spec"]["taints"].is_null()
        && client.get("/api/v1/namespaces/default/serviceaccounts/default").await.code == 200
}
