//! Kills a command, or the controller that works for it, in the middle of an operation.

use anyhow::{Context, ensure};
use kubus_tests::testbed::{Host, Testbed};
use nix::sys::signal::Signal;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;
use std::process::Stdio;
use std::time::Duration;

const LEASES: [&str; 2] = ["kubus-backups", "kubus-volume-operations"];

#[derive(Clone, Copy, Debug)]
pub enum Kill {
    /// This long after its start. It is then repeated.
    Command(Duration),
    /// This long after it has taken its Lease. The command must not notice.
    Controller(Duration),
}

impl Kill {
    pub fn choose(random: &mut StdRng, has_controller: bool, longest_ms: u64) -> Option<Self> {
        let delay = Duration::from_millis(random.random_range(20..longest_ms));
        match random.random_range(0..10) {
            0..4 => Some(Self::Command(delay)),
            4..8 if has_controller => Some(Self::Controller(delay / 2)),
            _ => None,
        }
    }
}

pub fn kill_command(host: &Host, line: &str, delay: Duration) -> anyhow::Result<()> {
    let mut attempt = host.command("kubus");
    let mut attempt = attempt.args(line.split_whitespace()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    std::thread::sleep(delay);
    attempt.kill()?;
    Ok(attempt.wait().map(drop)?)
}

pub struct ControlPlanes<'a> {
    pub testbed: &'a Testbed,
    /// It has a node, and runs the commands.
    pub first: &'a Host,
    /// They have no nodes, and are not told about the bucket.
    pub peers: &'a [Host],
}

impl ControlPlanes<'_> {
    pub fn join_peers(&self) -> anyhow::Result<()> {
        for peer in self.peers {
            let line = self.first.kubus(&["token", "create", "--control-plane"])?;
            peer.kubus(&line.split_whitespace().skip(1).chain(["--no-node"]).collect::<Vec<_>>())?;
            let has_bucket = || Ok(peer.kubus(&["up", "--print-config"])?.contains("\nbackup-bucket:"));
            self.testbed.wait("a new control plane to learn of the bucket", has_bucket)?;
        }
        Ok(())
    }

    /// Runs `command`, and meanwhile kills the supervisor of the host that takes a Lease for it, which ends its
    /// `operations` process. Returns the command's result.
    pub fn kill_controller_during(
        &self,
        delay: Duration,
        command: impl FnOnce() -> anyhow::Result<String> + Send,
    ) -> anyhow::Result<anyhow::Result<String>> {
        let earlier = self.held_leases()?;
        std::thread::scope(|scope| {
            let command = scope.spawn(command);
            let killed = self.kill_holder(&earlier, delay, || command.is_finished());
            let ended = killed.and_then(|()| self.testbed.wait("the command's end", || Ok(command.is_finished())));
            if ended.is_err() {
                // The command might wait for ever.
                self.first.power_off()?;
            }
            ended.map(|()| command.join().unwrap())
        })
    }

    fn kill_holder(&self, earlier: &[Value], delay: Duration, is_over: impl Fn() -> bool) -> anyhow::Result<()> {
        let mut taken = None;
        self.testbed.wait("a controller to take its Lease", || {
            taken = self.held_leases()?.into_iter().find(|lease| !earlier.contains(lease));
            Ok(taken.is_some() || is_over())
        })?;
        std::thread::sleep(delay);
        let Some(lease) = taken.filter(|_| !is_over()) else { return Ok(()) };
        let apiserver = holder(&lease).split('_').next().unwrap().replace("control-plane", "apiserver");
        let host = self.peers.iter().chain([self.first]).find(|host| host.process(&apiserver).is_ok());
        let host = host.with_context(|| format!("no host is {}", holder(&lease)))?;
        host.signal("supervisor", Signal::SIGKILL)?;
        println!("killed the holder of {} on {}", lease["metadata"]["name"], host.name);
        // The first host's supervisor also transfers its node's volumes, so it returns at once, as under systemd.
        if host.name != self.first.name {
            let is_kept =
                |now: &Value| now["metadata"]["name"] == lease["metadata"]["name"] && holder(now) == holder(&lease);
            self.testbed
                .wait("another host to take over", || Ok(is_over() || !self.held_leases()?.iter().any(is_kept)))?;
        }
        host.kubus(&["up"]).map(drop)
    }

    fn held_leases(&self) -> anyhow::Result<Vec<Value>> {
        let mut leases = self.list("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases")?;
        leases
            .retain(|lease| LEASES.iter().any(|name| lease["metadata"]["name"] == *name) && !holder(lease).is_empty());
        Ok(leases)
    }

    /// Waits until every operation has ended, also one whose command was killed.
    pub fn wait_until_idle(&self) -> anyhow::Result<()> {
        self.testbed.wait("the end of all operations", || {
            for plural in ["clusterbackups", "volumeoperations"] {
                for operation in self.list(&format!("/apis/kubus.io/v1alpha1/{plural}"))? {
                    let phase = operation["status"]["phase"].as_str();
                    ensure!(matches!(phase, Some("Succeeded" | "Failed" | "Cancelled")), "{operation}");
                }
            }
            Ok(true)
        })
    }

    fn list(&self, path: &str) -> anyhow::Result<Vec<Value>> {
        let mut list: Value = self.first.kubus(&["get", "--raw", path])?.parse()?;
        Ok(serde_json::from_value(list["items"].take())?)
    }
}

fn holder(lease: &Value) -> &str {
    lease["spec"]["holderIdentity"].as_str().unwrap_or_default()
}
