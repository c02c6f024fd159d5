//! Runs etcd and the control plane of Kubernetes as child processes, with their client rate limits lifted.

use super::client::Client;
use crate::processes::Processes;
use anyhow::Context;
use kubus_tests::https::Https;
use kubus_tests::tools;
use serde_json::json;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

/// The script that runs the reference node of the tests, and this machine's address on the link to that node.
const NODE: (&str, &str) = ("../tests/kubernetes/node.sh", "192.0.2.1");

/// A running control plane. Dropping it kills its processes.
pub struct ControlPlane {
    /// A client of the first API server.
    pub admin: Client,
    children: Vec<(String, Child)>,
    directory: tempfile::TempDir,
}

/// Prints the versions of the peer's binaries.
pub fn print_versions(binaries: &[&str]) -> anyhow::Result<()> {
    for binary in binaries {
        let version = kubus_tests::testbed::command::output(Command::new(tools::require(binary)).arg("--version"))?;
        println!("{}", version.lines().next().unwrap_or_default());
    }
    Ok(())
}

impl ControlPlane {
    /// Starts `replicas` etcd members and API servers, one scheduler and one controller manager.
    pub async fn start(replicas: u8) -> anyhow::Result<Self> {
        // The nodes have no kubelets, and must stay ready.
        Self::start_on("127.0.0.1", replicas, "*,-nodelifecycle,-ttl", 1).await
    }

    /// Starts `replicas` of each component, as on that many hosts.
    pub async fn with_standbys(replicas: u8) -> anyhow::Result<Self> {
        Self::start_on("127.0.0.1", replicas, "*", replicas).await
    }

    /// Starts one replica and a node with a kubelet, kube-proxy and containerd. Only for the sandbox.
    pub async fn with_node() -> anyhow::Result<Self> {
        kubus_tests::require::sandbox();
        let mut plane = Self::start_on("0.0.0.0", 1, "*", 1).await?;
        let [directory, kubeconfig] = ["node", "node.kubeconfig"].map(|name| plane.directory.path().join(name));
        let text = std::fs::read_to_string(plane.kubeconfig())?;
        std::fs::write(&kubeconfig, text.replace("127.0.0.1", NODE.1))?;
        // An earlier run may have left them.
        for line in ["ip link delete reference", "ip netns delete reference"] {
            _ = kubus_tests::testbed::command::run(line);
        }
        let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join(NODE.0));
        plane.spawn_as("node", command.args([directory, kubeconfig]).arg("AllAlpha=false"))?;
        // A new node has a taint until it is Ready.
        plane.admin.wait("/api/v1/nodes/reference", |node| node["spec"]["taints"].is_null()).await?;
        plane.admin.wait("/api/v1/namespaces/default/serviceaccounts/default", |_| true).await?;
        Ok(plane)
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.path().join("kubeconfig")
    }

    /// `managers` is the number of schedulers, and of controller managers.
    async fn start_on(address: &str, replicas: u8, controllers: &str, managers: u8) -> anyhow::Result<Self> {
        let (directory, token) = (tempfile::tempdir()?, kubus_proto::rng::uuid().to_string());
        let ports = free_ports(3 * usize::from(replicas))?;
        let (members, _) = ports.as_chunks::<3>();
        let api_port = members.first().context("--control-planes must be positive")?[2];
        let admin = Client::new(Https::anonymous(api_port, directory.path()), Some(&token));
        let mut plane = Self { admin, children: Vec::new(), directory };
        plane.write_credentials(api_port, &token)?;
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let peers: Vec<String> = members.iter().map(|[peer, ..]| format!("e{peer}={}", url(*peer))).collect();
        let stores: Vec<String> = members.iter().map(|[_, store, _]| url(*store)).collect();
        let (peers, stores) = (peers.join(","), stores.join(","));
        for [id, store, port] in members {
            let (peer, store) = (url(*id), url(*store));
            plane.spawn(&format!(
                "etcd-current --name e{id} --data-dir e{id} --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} \
                 --listen-client-urls {store} --advertise-client-urls {store} --initial-cluster {peers}"
            ))?;
            plane.spawn(&format!(
                "kube-apiserver --etcd-servers {stores} --bind-address {address} --secure-port {port} \
                 --endpoint-reconciler-type none --tls-cert-file ca.crt --tls-private-key-file server.key \
                 --token-auth-file tokens --authorization-mode RBAC --service-account-key-file accounts.pub \
                 --service-account-signing-key-file accounts.key --service-account-issuer https://peer \
                 --service-cluster-ip-range 10.96.0.0/16"
            ))?;
        }
        plane.admin.wait_until_listening().await?;
        plane.admin.wait("/readyz", |_| true).await?;
        let elects = managers > 1;
        let common = format!(
            "--kubeconfig kubeconfig --secure-port 0 --leader-elect={elects} --kube-api-qps 10000 --kube-api-burst 10000"
        );
        for _ in 0..managers {
            plane.spawn(&format!("kube-scheduler {common}"))?;
            plane.spawn(&format!(
                "kube-controller-manager {common} --root-ca-file ca.crt --controllers {controllers}"
            ))?;
        }
        Ok(plane)
    }

    pub fn processes(&self) -> Processes {
        Processes(self.children.iter().map(|(name, child)| (name.clone(), child.id().cast_signed())).collect())
    }

    fn write_credentials(&self, port: u16, token: &str) -> anyhow::Result<()> {
        // The curve of Kubus' certificates, so that handshakes cost the same.
        let signing_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let cert = rcgen::CertificateParams::new(["localhost".to_owned()])?.self_signed(&signing_key)?;
        let server = rcgen::CertifiedKey { cert, signing_key };
        let accounts = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let kubeconfig = json!({"apiVersion": "v1", "kind": "Config", "current-context": "c",
            "clusters": [{"name": "c", "cluster": {"server": format!("https://127.0.0.1:{port}"), "insecure-skip-tls-verify": true}}],
            "users": [{"name": "c", "user": {"token": token}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}]});
        for (name, content) in [
            ("ca.crt", server.cert.pem()),
            ("server.key", server.signing_key.serialize_pem()),
            ("accounts.key", accounts.serialize_pem()),
            ("accounts.pub", accounts.public_key_pem()),
            ("tokens", format!("{token},admin,1,system:masters\n")),
            ("kubeconfig", kubeconfig.to_string()),
        ] {
            std::fs::write(self.directory.path().join(name), content)?;
        }
        Ok(())
    }

    fn spawn(&mut self, line: &str) -> anyhow::Result<()> {
        let (binary, arguments) = line.split_once(' ').unwrap_or((line, ""));
        self.spawn_as(binary, Command::new(tools::require(binary)).args(arguments.split(' ')))
    }

    fn spawn_as(&mut self, binary: &str, command: &mut Command) -> anyhow::Result<()> {
        let name =
            format!("{binary}-{}", self.children.iter().filter(|(name, _)| name.starts_with(binary)).count() + 1);
        let log = std::fs::File::create(self.directory.path().join(format!("{name}.log")))?;
        command.current_dir(&self.directory).stdout(log.try_clone()?).stderr(log);
        self.children.push((name, command.spawn().with_context(|| format!("cannot run {binary}"))?));
        Ok(())
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        for (_, child) in &mut self.children {
            // It may have exited already.
            _ = child.kill();
            _ = child.wait();
        }
    }
}

fn free_ports(count: usize) -> std::io::Result<Vec<u16>> {
    let listeners: Vec<TcpListener> = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}
