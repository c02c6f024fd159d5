//! One host: programs run on it, its cable can be harmed, it can be frozen and switched off and on.

use crate::command::output;
use crate::groups::Group;
use crate::{Link, clock, disk, engine, leftovers, slowness, wire};
use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A host of a testbed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Host {
    /// Names its namespace, its control group and its node.
    pub name: String,
    /// Its address.
    pub address: Ipv4Addr,
    /// Everything that is on its disk.
    pub folder: PathBuf,
    /// Where it has Kubus' programs.
    pub programs: PathBuf,
    /// Number of the testbed.
    pub(crate) testbed: u8,
    /// Number of the host in it, from 1.
    pub(crate) number: u8,
    /// Whether it has a Docker engine.
    pub has_engine: bool,
}

impl Host {
    fn group(&self) -> anyhow::Result<Group> {
        Group::named(&self.name)
    }

    /// Home of its part of the cluster.
    pub fn home(&self) -> PathBuf {
        self.folder.join("kubus")
    }

    /// Where its node mounts volumes and finds plugins.
    pub fn kubelet_dir(&self) -> PathBuf {
        self.folder.join("kubelet")
    }

    /// Its engine, as `DOCKER_HOST` names it.
    pub fn docker_host(&self) -> String {
        format!("unix://{}", self.folder.join("docker.sock").display())
    }

    /// A program that will run on the host: within its network and its control group.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new("/bin/sh");
        let entry = self.group().map(|group| group.entry()).unwrap_or_default();
        // `ip netns exec` would hide the control groups from the engine.
        let script = "echo $$ >\"$1\" && shift && exec nsenter --net=\"$@\"";
        command.args(["-c", script, "sh"]).arg(entry).arg(format!("/run/netns/{}", self.name)).arg(program.as_ref());
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::iter::once(self.programs.clone()).chain(std::env::split_paths(&path));
        command.env("PATH", std::env::join_paths(path).unwrap_or_default());
        command.env("KUBUS_HOME", self.home()).env("KUBUS_PROGRAMS", &self.programs);
        // A unit of systemd would run on this machine and not on the host.
        command.env("KUBUS_SYSTEMD", "no");
        // All hosts are on one disk, which may be nearly full: their pods are to stay all the same.
        command.env("KUBUS_EVICTION_HARD", "memory.available<100Mi");
        command.env("KUBUS_KUBELET_DIR", self.kubelet_dir()).env("KUBUS_POD_LOGS_DIR", self.folder.join("log"));
        // A power cut kills what is in the host's cgroup.
        command.env("KUBUS_CGROUP_ROOT", format!("/{}", self.name));
        command.env("DOCKER_HOST", self.docker_host()).current_dir(&self.folder);
        command
    }

    /// Runs `kubus` on the host and gives its output.
    pub fn kubus(&self, arguments: &[&str]) -> anyhow::Result<String> {
        output(self.command("kubus").args(arguments))
    }

    /// Runs `kubus` beside the hosts with this one's credentials: it asks whichever control plane answers.
    pub fn kubus_beside(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(self.programs.join("kubus"));
        output(command.args(arguments).env("KUBUS_HOME", self.home()))
    }

    /// The script that real hosts use; whatever it starts follows the host's clock. A release has its own beside its programs.
    fn script(&self) -> Command {
        let released = self.programs.join("host.sh");
        let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/vm/host.sh");
        let mut command = self.command(if released.exists() { released } else { own });
        clock::follow(&mut command, &self.folder);
        command
    }

    /// Starts its part of the cluster with the script that real hosts use.
    pub(crate) fn deploy(&self, arguments: &[&str]) -> anyhow::Result<()> {
        output(self.script().args(arguments)).map(drop)
    }

    /// Puts the programs of a release where the host has its own. What runs keeps the file that it runs.
    pub(crate) fn install(&self, release: &Path) -> anyhow::Result<()> {
        _ = std::fs::remove_dir_all(&self.programs);
        std::fs::create_dir_all(&self.programs)?;
        for entry in std::fs::read_dir(release)? {
            let (path, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
            let name = name.to_string_lossy();
            let is_program = name == "kubus" || (name.starts_with("kubus-") && !name.contains('.'));
            if is_program || name == "host.sh" {
                // The same file under another name where that is possible: together they are large.
                let own = self.programs.join(&*name);
                std::fs::hard_link(&path, &own).or_else(|_| std::fs::copy(&path, &own).map(drop))?;
            }
        }
        Ok(())
    }

    /// Installs another release and starts every process anew with it, with the script that real hosts use.
    pub fn upgrade(&self, release: &Path) -> anyhow::Result<()> {
        self.install(release)?;
        output(self.script().arg("upgrade")).map(drop)
    }

    /// The programs of its processes, of which a file that is no more there is called `… (deleted)`.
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

    /// Id of one of its processes (`apiserver-1`).
    pub fn process(&self, name: &str) -> anyhow::Result<i32> {
        let file = self.home().join("run").join(format!("{name}.pid"));
        let text = std::fs::read_to_string(&file).with_context(|| format!("{name} does not run on {}", self.name))?;
        text.trim().parse().with_context(|| format!("{} is damaged", file.display()))
    }

    /// Sends a signal to one of its processes.
    pub fn signal(&self, name: &str, signal: Signal) -> anyhow::Result<()> {
        kill(Pid::from_raw(self.process(name)?), signal).with_context(|| format!("cannot signal {name}"))
    }

    /// Does to its cable what `link` says, and takes back what was done before.
    pub fn set_link(&self, link: &Link) -> anyhow::Result<()> {
        link.apply(&self.name)?;
        wire::set(self.testbed, &self.name, link.delay)
    }

    /// Where its control plane keeps everything, while it is the first one on this host.
    fn data(&self) -> PathBuf {
        self.home().join(format!("data/apiserver-{}", self.number))
    }

    fn disk(&self) -> PathBuf {
        self.folder.join("disk.img")
    }

    /// Gives its control plane a disk of its own; before it begins.
    pub(crate) fn make_disk(&self) -> anyhow::Result<()> {
        let made = disk::make(&self.disk(), &self.data());
        if made.is_err() {
            // Whoever finds the file takes the disk for one that is there.
            _ = std::fs::remove_file(self.disk());
        }
        made
    }

    /// Whether its control plane has a disk of its own.
    pub fn has_disk(&self) -> bool {
        self.disk().exists()
    }

    /// Fills the disk of its control plane, or gives the space back.
    pub fn fill_disk(&self, is_full: bool) -> anyhow::Result<()> {
        anyhow::ensure!(self.has_disk(), "{} shares its disk with this machine", self.name);
        disk::fill(&self.data(), is_full)
    }

    /// Lets it write to its disk so many times a second, or as often as it likes.
    pub fn slow_disk(&self, writes_per_second: Option<u32>) -> anyhow::Result<()> {
        let folder = if self.has_disk() { self.data() } else { self.folder.clone() };
        slowness::set(&self.name, &folder, writes_per_second)
    }

    /// Sets the clock of its programs so many seconds ahead of the true one, or back.
    pub fn set_clock(&self, ahead_s: i32) -> anyhow::Result<()> {
        clock::set(&self.folder, ahead_s)
    }

    /// Everything on it stands still, as a virtual machine that is paused; or goes on.
    pub fn freeze(&self, frozen: bool) -> anyhow::Result<()> {
        self.group()?.freeze(frozen)
    }

    /// A power cut: every process and every container ends at once. What was written is on its disk.
    pub fn power_off(&self) -> anyhow::Result<()> {
        let group = self.group()?;
        let remains = clock::remains(&group.processes());
        group.kill()?;
        remains.iter().for_each(|file| _ = std::fs::remove_file(file));
        Ok(())
    }

    /// Loses its disk, being without power.
    pub fn lose_disk(&self) -> anyhow::Result<()> {
        self.power_off()?;
        leftovers::unmount(&self.folder)?;
        std::fs::remove_dir_all(&self.folder).context("cannot remove the host's files")?;
        std::fs::create_dir_all(&self.folder).context("cannot make the host's folder")
    }

    /// Switches it on again: the engine, and what systemd would start.
    pub fn power_on(&self) -> anyhow::Result<()> {
        if self.has_engine {
            engine::start(self)?;
            engine::wait(self)?;
        }
        let log = std::fs::File::options().append(true).create(true).open(self.folder.join("kubus.log"))?;
        let mut command = self.script();
        command.arg("run").stdin(std::process::Stdio::null()).stdout(log.try_clone()?).stderr(log);
        command.spawn().context("cannot switch the host on").map(drop)
    }
}
