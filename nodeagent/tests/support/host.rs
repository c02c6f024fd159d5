//! A node with a real Docker daemon, for tests that need one.

use super::{FakeCluster, PATIENCE};
use bollard::Docker;
use bollard::query_parameters::{CreateImageOptions, RemoveImageOptions};
use futures::{StreamExt, TryStreamExt};
use kubus_nodeagent::agent::{Agent, AgentConfig};
use kubus_nodeagent::runtime::docker::{self, DockerRuntime};
use kubus_nodeagent::runtime::{ExecSpec, LogQuery, Output, Runtime};
use kubus_testbed::require;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use tokio::io::AsyncWriteExt;

const BUSYBOX: &str = "/bin/busybox";
/// The node of every test.
pub const NODE: &str = "n1";

/// A node with a real Docker daemon. Dropping it removes its containers and its image.
pub struct Host {
    pub docker: Docker,
    pub runtime: DockerRuntime,
    pub cluster: FakeCluster,
    dir: tempfile::TempDir,
    pub label: String,
    pub image: String,
}

impl Host {
    pub async fn new(test: &str) -> Self {
        require::docker();
        require::that("busybox-static", Path::new(BUSYBOX).exists());
        let docker = docker::connect(None).await.unwrap();
        let label = format!("test-{test}-{}", std::process::id());
        let image = format!("kubus-nodeagent-{label}:1");
        import_busybox(&docker, &image).await;
        let dir = tempfile::tempdir().unwrap();
        let runtime =
            DockerRuntime::new(docker.clone(), &label, NODE, dir.path()).with_oom_floor(docker::oom::floor(None).await);
        runtime.prepare().await.unwrap();
        Self { docker, runtime, cluster: FakeCluster::new(), dir, label, image }
    }

    /// Whether the daemon uses the containerd image store.
    pub async fn has_containerd_images(&self) -> bool {
        let status = self.docker.info().await.unwrap().driver_status;
        status.iter().flatten().flatten().any(|value| value.starts_with("io.containerd.snapshotter"))
    }

    pub async fn agent(&self) -> Agent {
        let config = AgentConfig {
            node: NODE.to_owned(),
            node_ip: "192.0.2.7".to_owned(),
            max_pods: 110,
            data_dir: self.dir.path().to_owned(),
            ..AgentConfig::default()
        };
        Agent::start(config, Arc::new(self.runtime.clone()), self.cluster.node(NODE)).await.unwrap()
    }

    /// A container that runs a shell script.
    pub fn shell(&self, name: &str, script: &str) -> Value {
        json!({"name": name, "image": self.image, "imagePullPolicy": "IfNotPresent", "command": ["/bin/sh", "-c", script],
            "terminationMessagePath": "/dev/termination-log"})
    }

    pub async fn logs(&self, pod: &Value, index: usize) -> String {
        let id = container_id(&pod["status"]["containerStatuses"][index]);
        let lines: Vec<_> = self.runtime.logs(&id, &LogQuery::default()).collect().await;
        let text = lines.into_iter().map(|line| match line.unwrap() {
            Output::Stdout(data) | Output::Stderr(data) => String::from_utf8_lossy(&data).into_owned(),
        });
        text.collect()
    }

    pub async fn kill(&self, id: &str) {
        self.runtime.signal(id, "SIGKILL").await.unwrap();
    }

    /// Waits until no container of this test is left.
    pub async fn empty(&self) {
        let none = async {
            while !self.runtime.list().await.unwrap().is_empty() {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(PATIENCE, none).await.expect("containers are left");
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let (label, image) = (self.label.clone(), self.image.clone());
        // The test's own runtime may be unwinding: another one on another thread cleans up.
        let cleaning = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let docker = docker::connect(None).await.unwrap();
                // What the agent asked for before it was dropped may still come: until a pass finds nothing, twice.
                let mut quiet = 0;
                while quiet < 2 {
                    let found = docker::purge(&docker, &label, None).await.unwrap();
                    quiet = if found == 0 { quiet + 1 } else { 0 };
                    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
                }
                let options = RemoveImageOptions { force: true, ..RemoveImageOptions::default() };
                docker.remove_image(&image, Some(options), None).await.unwrap();
            });
        });
        let cleaned = cleaning.join();
        assert!(cleaned.is_ok() || std::thread::panicking(), "the test's containers could not be removed");
    }
}

async fn import_busybox(docker: &Docker, image: &str) {
    let mut archive = tar::Builder::new(Vec::new());
    let program = std::fs::read(BUSYBOX).unwrap();
    let mut header = tar::Header::new_gnu();
    header.set_size(program.len() as u64);
    header.set_mode(0o755);
    header.set_cksum();
    archive.append_data(&mut header, "bin/busybox", program.as_slice()).unwrap();
    for name in ["sh", "sleep", "cat", "hostname", "nc", "ip", "echo", "ls", "tail", "head", "dd", "yes", "stty"] {
        let mut link = tar::Header::new_gnu();
        link.set_entry_type(tar::EntryType::Symlink);
        link.set_size(0);
        archive.append_link(&mut link, format!("bin/{name}"), "busybox").unwrap();
    }
    for (path, text) in [("etc/users", "app:x:1500:1001::/tmp:/bin/sh\n"), ("etc/group", "extra:x:50:app\n")] {
        header.set_size(text.len() as u64);
        archive.append_data(&mut header, path, text.as_bytes()).unwrap();
    }
    header.set_entry_type(tar::EntryType::Symlink);
    header.set_size(0);
    archive.append_link(&mut header, "etc/passwd", "../etc/users").unwrap();
    for name in ["tmp/", "dev/"] {
        let mut directory = tar::Header::new_gnu();
        directory.set_entry_type(tar::EntryType::Directory);
        directory.set_size(0);
        directory.set_mode(0o777);
        directory.set_cksum();
        archive.append_data(&mut directory, name, std::io::empty()).unwrap();
    }
    let (repo, tag) = image.split_once(':').unwrap();
    let options = CreateImageOptions {
        from_src: Some("-".to_owned()),
        repo: Some(repo.to_owned()),
        tag: Some(tag.to_owned()),
        changes: vec!["ENV PATH=/bin".to_owned()],
        ..CreateImageOptions::default()
    };
    let body = bollard::body_full(archive.into_inner().unwrap().into());
    docker.create_image(Some(options), Some(body), None).try_collect::<Vec<_>>().await.unwrap();
}

pub fn container_id(status: &Value) -> String {
    status["containerID"].as_str().unwrap_or_default().trim_start_matches("docker://").to_owned()
}

pub fn first(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

/// Runs a process and returns its output and exit code.
pub async fn exec(
    runtime: &DockerRuntime,
    id: &str,
    command: &[&str],
    input: Option<&str>,
    tty: bool,
) -> (String, Option<i32>) {
    let spec = ExecSpec {
        command: command.iter().map(|c| (*c).to_owned()).collect(),
        stdin: input.is_some(),
        stdout: true,
        stderr: true,
        tty,
    };
    let mut session = runtime.exec(id, &spec).await.unwrap();
    if let Some(input) = input {
        session.input.write_all(input.as_bytes()).await.unwrap();
        session.input.shutdown().await.unwrap();
    }
    let mut text = String::new();
    while let Some(item) = session.output.next().await {
        let (Output::Stdout(data) | Output::Stderr(data)) = item.unwrap();
        text.push_str(&String::from_utf8_lossy(&data));
    }
    (text, runtime.exit_code(&session.id).await.unwrap())
}
