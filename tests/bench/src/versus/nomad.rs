//! Runs Nomad on the sandbox's Docker daemon: one agent as server and client, with its Raft log on disk.

use anyhow::{Context, ensure};
use kubus_tests::testbed::command::output;
use kubus_tests::tools;
use serde_json::{Value, json};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

const API: &str = "http://127.0.0.1:4646/v1";
const TIMEOUT: Duration = Duration::from_secs(300);
/// Each poll starts curl, which takes CPU time from the agent.
const POLL: Duration = Duration::from_millis(50);
/// Without these fingerprints and Consul's auto-join, the agent probes no metadata service and no other daemon.
const CONFIGURATION: &str = r#"
bind_addr = "127.0.0.1"
disable_update_check = true
advertise { http = "127.0.0.1", rpc = "127.0.0.1", serf = "127.0.0.1" }
server { enabled = true, bootstrap_expect = 1 }
client {
  enabled = true
  cpu_total_compute = 8000
  options { "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault" }
}
consul { auto_advertise = false, server_auto_join = false, client_auto_join = false }
plugin "docker" { config { gc { image = false } } }
"#;

/// A running agent. Dropping it kills the agent and removes its containers.
pub struct Nomad {
    agent: Child,
    directory: tempfile::TempDir,
}

impl Nomad {
    /// Starts the agent, and waits until it can run containers. Only for the sandbox.
    pub fn start() -> anyhow::Result<Self> {
        kubus_tests::require::sandbox();
        let directory = tempfile::tempdir()?;
        let file = directory.path().join("agent.hcl");
        std::fs::write(&file, format!("data_dir = {:?}{CONFIGURATION}", directory.path().join("data")))?;
        output(Command::new(tools::require("nomad")).args(["config", "validate"]).arg(&file))?;
        let log = std::fs::File::create(directory.path().join("log"))?;
        let mut command = Command::new(tools::require("nomad"));
        command.args(["agent", "-config"]).arg(file).stdout(log.try_clone()?).stderr(log);
        let nomad = Self { agent: command.spawn().context("cannot run Nomad")?, directory };
        nomad
            .wait("nodes", |nodes| nodes[0]["Status"] == "ready" && nodes[0]["Drivers"]["docker"]["Healthy"] == true)?;
        Ok(nomad)
    }

    /// Runs a job of `count` tasks, and waits until all are running. A task is one container without a sandbox.
    pub fn run(&self, name: &str, count: usize) -> anyhow::Result<()> {
        let task = json!({"Name": "task", "Driver": "docker", "Resources": {"CPU": 10, "MemoryMB": 16},
            "Config": {"image": "busybox:1.36", "command": "sleep", "args": ["1000"]}});
        let job = json!({"Job": {"ID": name, "TaskGroups": [{"Name": "group", "Count": count, "Tasks": [task]}]}});
        request("jobs", &["--data", &job.to_string()])?;
        self.wait(&format!("job/{name}/summary"), |summary| summary["Summary"]["group"]["Running"] == count)
    }

    fn wait(&self, path: &str, is_done: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while !request(path, &[]).is_ok_and(|response| is_done(&response)) {
            let log = || std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
            ensure!(Instant::now() < deadline, "timed out waiting for Nomad's {path}; its log:\n{}", log());
            std::thread::sleep(POLL);
        }
        Ok(())
    }
}

fn request(path: &str, options: &[&str]) -> anyhow::Result<Value> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*"]).args(options).arg(format!("{API}/{path}"));
    Ok(serde_json::from_str(&output(&mut curl)?)?)
}

impl Drop for Nomad {
    fn drop(&mut self) {
        // Its log collectors outlive it until their containers are gone. Failures leave only what ends with the sandbox.
        _ = self.agent.kill();
        _ = self.agent.wait();
        let own = ["ps", "--all", "--quiet", "--filter", "label=com.hashicorp.nomad.alloc_id"];
        let containers = output(Command::new("docker").args(own)).unwrap_or_default();
        _ = output(Command::new("docker").args(["rm", "--force"]).args(containers.lines()));
    }
}
