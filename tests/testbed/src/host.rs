//! One testbed host: runs commands on it and injects network, disk, clock and power faults.

use crate::cgroup::Cgroup;
use crate::command::output;
use crate::{Link, cleanup, clock, disk, docker, io_throttle, latency};
use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The binaries of a build that no release contains.
const TEST_PROGRAMS: [&str; 3] = ["kubus-bench", "kubus-chaos", "kubus-fuzz"];

/// A host of a testbed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Host {
    /// The name of its network namespace, cgroup and node.
    pub name: String,
    /// Its IP address.
    pub address: Ipv4Addr,
    /// The directory that holds all its files.
    pub folder: PathBuf,
    /// The directory of its Kubus binaries.
    pub programs: PathBuf,
    /// The testbed's number.
    pub(crate) testbed: u8,
    /// The host's number in the testbed, starting at 1.
    pub(crate) number: u8,
    /// Whether it runs a Docker daemon.
    pub has_engine: bool,
}

impl Host {
    fn group(&self) -> anyhow::Result<Cgroup> {
        Cgroup::named(&self.name)
    }

    /// Its `KUBUS_HOME` directory.
    pub fn home(&self) -> PathBuf {
        self.folder.join("kubus")
    }

    /// Where its node mounts volumes and finds plugins.
    pub fn kubelet_dir(&self) -> PathBuf {
        self.folder.join("kubelet")
    }

    /// The `DOCKER_HOST` value of its Docker daemon.
    pub fn docker_host(&self) -> String {
        format!("unix://{}", self.folder.join("docker.sock").display())
    }

    /// Creates a command that runs in the host's network namespace and cgroup.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new("/bin/sh");
        let entry = self.group().map(|group| group.entry()).unwrap_or_default();
        // `ip netns exec` would hide the cgroup file system from Docker.
        let script = "echo $$ >\"$1\" && shift && exec nsenter --net=\"$@\"";
        command.args(["-c", script, "sh"]).arg(entry).arg(format!("/run/netns/{}", self.name)).arg(program.as_ref());
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::iter::once(self.programs.clone()).chain(std::env::split_paths(&path));
        command.env("PATH", std::env::join_paths(path).unwrap_or_default());
        command.env("KUBUS_HOME", self.home()).env("KUBUS_PROGRAMS", &self.programs).env_remove("KUBECONFIG");
        // A systemd unit would run on the real machine instead of this host.
        command.env("KUBUS_SYSTEMD", "no");
        // All hosts share one disk, which may be nearly full. Disk pressure must not evict their pods.
        command.env("KUBUS_EVICTION_HARD", "memory.available<100Mi");
        command.env("KUBUS_KUBELET_DIR", self.kubelet_dir()).env("KUBUS_POD_LOGS_DIR", self.folder.join("log"));
        // A power cut kills what is in the host's cgroup.
        command.env("KUBUS_CGROUP_ROOT", format!("/{}", self.name));
        command.env("DOCKER_HOST", self.docker_host()).current_dir(&self.folder);
        command
    }

    /// Runs `kubus` on the host and returns its stdout.
    pub fn kubus(&self, arguments: &[&str]) -> anyhow::Result<String> {
        output(self.command("kubus").args(arguments))
    }

    /// Whether it holds the virtual IPv4 `address`.
    pub fn has_address(&self, address: &str) -> anyhow::Result<bool> {
        Ok(output(self.command("ip").args(["-4", "address"]))?.contains(&format!("{address}/32")))
    }

    /// What its supervisors have logged, whether the deployment script or `kubus up` started them.
    pub fn supervisor_log(&self) -> String {
        let logs = [self.folder.join("kubus.log"), self.home().join("logs/supervisor.log")];
        logs.map(|log| std::fs::read_to_string(log).unwrap_or_default()).concat()
    }

    /// Runs `kubus` outside the hosts with this host's credentials, so that it can reach any live control plane.
    pub fn kubus_beside(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(self.programs.join("kubus"));
        output(command.args(arguments).env("KUBUS_HOME", self.home()).env_remove("KUBECONFIG"))
    }

    /// The deployment script for real hosts, run with this host's clock. Uses a release's own copy if it has one.
    fn script(&self) -> Command {
        let mut command = self.command(self.script_path());
        clock::follow(&mut command, &self.folder);
        command
    }

    fn script_path(&self) -> PathBuf {
        let released = self.programs.join("host.sh");
        let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/vm/host.sh");
        if released.exists() { released } else { own }
    }

    /// Runs the deployment script.
    pub fn deploy(&self, arguments: &[&str]) -> anyhow::Result<()> {
        output(self.script().args(arguments)).map(drop)
    }

    /// Installs the binaries of `release`. Running processes keep their old files.
    pub(crate) fn install(&self, release: &Path) -> anyhow::Result<()> {
        _ = std::fs::remove_dir_all(&self.programs);
        std::fs::create_dir_all(&self.programs)?;
        for entry in std::fs::read_dir(release)? {
            let (path, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
            let name = name.to_string_lossy();
            let is_program = name == "kubus" || (name.starts_with("kubus-") && !name.contains('.'));
            if (is_program && !TEST_PROGRAMS.contains(&&*name)) || name == "host.sh" {
                // Hard-link where possible, because the binaries are large.
                let own = self.programs.join(&*name);
                std::fs::hard_link(&path, &own).or_else(|_| std::fs::copy(&path, &own).map(drop))?;
            }
        }
        Ok(())
    }

    /// Installs `release` and restarts all processes with the deployment script.
    pub fn upgrade(&self, release: &Path) -> anyhow::Result<()> {
        self.install(release)?;
        output(self.script().arg("upgrade")).map(drop)
    }

    /// The executables of its processes. The path of a replaced file ends in ` (deleted)`.
    pub fn running_programs(&self) -> anyhow::Result<Vec<PathBuf>> {
        let mut files: Vec<PathBuf> = vec![self.home().join("supervisor")];
        files.extend(std::fs::read_dir(self.home().join("run"))?.flatten().map(|entry| entry.path()));
        files.retain(|file| file.extension().is_none_or(|extension| extension == "pid"));
        let program = |file: &PathBuf| {
            let id = std::fs::read_to_string(file).ok()?.trim().parse::<i32>().ok()?;
            std::fs::read_link(format!("/proc/{id}/exe")).ok()
        };
        Ok(files.iter().filter_map(program).collect())
    }

    /// The PID of a component such as `apiserver-1`.
    pub fn process(&self, name: &str) -> anyhow::Result<i32> {
        let file = self.home().join("run").join(format!("{name}.pid"));
        let text = std::fs::read_to_string(&file).with_context(|| format!("{name} does not run on {}", self.name))?;
        text.trim().parse().with_context(|| format!("{} does not contain a PID", file.display()))
    }

    /// Sends a signal to one of its processes.
    pub fn signal(&self, name: &str, signal: Signal) -> anyhow::Result<()> {
        kill(Pid::from_raw(self.process(name)?), signal).with_context(|| format!("cannot signal {name}"))
    }

    /// Replaces the host's network faults with `link`.
    pub fn set_link(&self, link: &Link) -> anyhow::Result<()> {
        link.apply(&self.name)?;
        latency::set(self.testbed, &self.name, link.delay)
    }

    /// Pulls the host's cable, or plugs it in again. Unlike a cut [`Link`], this stops ARP too.
    pub fn unplug(&self, is_unplugged: bool) -> anyhow::Result<()> {
        crate::command::run(&format!("ip link set {} {}", self.name, if is_unplugged { "down" } else { "up" }))
            .map(drop)
    }

    /// The data directory of the first API server created on this host.
    fn data(&self) -> PathBuf {
        self.home().join(format!("data/apiserver-{}", self.number))
    }

    fn disk(&self) -> PathBuf {
        self.folder.join("disk.img")
    }

    /// Creates a dedicated disk for the API server and, as on a real host, the logs. Must be called before it starts.
    pub(crate) fn create_disk(&self) -> anyhow::Result<()> {
        let made = disk::make(&self.disk(), &self.data(), &self.home().join("logs"));
        if made.is_err() {
            // `has_disk` checks for this file.
            _ = std::fs::remove_file(self.disk());
        }
        made
    }

    /// Whether its API server has a dedicated disk.
    pub fn has_disk(&self) -> bool {
        self.disk().exists()
    }

    /// Fills the API server's disk, or frees the space again.
    pub fn fill_disk(&self, is_full: bool) -> anyhow::Result<()> {
        disk::fill(&self.dedicated_disk()?, is_full)
    }

    /// Where its dedicated disk is mounted.
    pub(crate) fn dedicated_disk(&self) -> anyhow::Result<PathBuf> {
        anyhow::ensure!(self.has_disk(), "{} shares its disk with this machine", self.name);
        Ok(self.data())
    }

    /// Limits the host's write IOPS. `None` removes the limit.
    pub fn slow_disk(&self, writes_per_second: Option<u32>) -> anyhow::Result<()> {
        let folder = if self.has_disk() { self.data() } else { self.folder.clone() };
        io_throttle::set(&self.name, &folder, writes_per_second)
    }

    /// Sets the host's clock offset in seconds. A negative value sets the clock back.
    pub fn set_clock(&self, ahead_s: i32) -> anyhow::Result<()> {
        clock::set(&self.folder, ahead_s)
    }

    /// Freezes or thaws the host, like pausing a virtual machine.
    pub fn freeze(&self, frozen: bool) -> anyhow::Result<()> {
        self.group()?.freeze(frozen)
    }

    /// Simulates a power failure by killing all processes and containers. Data already written is kept.
    pub fn power_off(&self) -> anyhow::Result<()> {
        let group = self.group()?;
        let remains = clock::remains(&group.processes());
        group.kill()?;
        remains.iter().for_each(|file| _ = std::fs::remove_file(file));
        Ok(())
    }

    /// Powers the host off and erases its disk.
    pub fn lose_disk(&self) -> anyhow::Result<()> {
        self.power_off()?;
        cleanup::unmount(&self.folder)?;
        std::fs::remove_dir_all(&self.folder).context("cannot remove the host's files")?;
        std::fs::create_dir_all(&self.folder).context("cannot create the host's directory")
    }

    /// Powers the host on: starts Docker and the command that systemd would run.
    pub fn power_on(&self) -> anyhow::Result<()> {
        if self.has_engine {
            docker::start(self)?;
            docker::wait(self)?;
        }
        let log = std::fs::File::options().append(true).create(true).open(self.folder.join("kubus.log"))?;
        // As at its first start, the host gets a session of its own. Linux divides CPU time among sessions.
        let mut command = self.command("setsid");
        clock::follow(command.arg(self.script_path()), &self.folder);
        command.arg("run").stdin(std::process::Stdio::null()).stdout(log.try_clone()?).stderr(log);
        command.spawn().context("cannot power the host on").map(drop)
    }
}
