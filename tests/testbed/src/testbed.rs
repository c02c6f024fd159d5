//! A whole testbed: hosts come up side by side and form a cluster; everything goes with it.

use crate::{Host, Link, clock, engine, images, leftovers, network};
use anyhow::{Context, bail};
use nix::fcntl::Flock;
use std::fs::File;
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long the cluster may take to have all its nodes.
const READY_TIMEOUT: Duration = Duration::from_secs(90);
/// How often it is looked at.
const POLL: Duration = Duration::from_millis(50);

/// How many hosts a testbed has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Size {
    /// Hosts with an apiserver and a bus server; they run pods too.
    pub control_planes: u8,
    /// Hosts that only run pods.
    pub workers: u8,
    /// Hosts that only run pods and are in another subnet, beyond a router. Their cables take no delay.
    pub far_workers: u8,
    /// Whether pods are real containers, with an engine on each host.
    pub has_engines: bool,
    /// Whether pods and services have addresses of IPv6 too.
    pub is_dual_stack: bool,
    /// Whether control planes have disks of their own, which can be filled; where the system has none to give they do without.
    pub has_disks: bool,
}

/// Hosts with a cluster on them.
pub struct Testbed {
    number: u8,
    /// All hosts, the control planes first.
    pub hosts: Vec<Host>,
    /// Held while the program that made it lives.
    _lock: Flock<File>,
    is_kept: bool,
}

impl Testbed {
    /// Makes hosts and a cluster on them with the programs in a folder.
    pub fn up(size: Size, programs: &Path) -> anyhow::Result<Self> {
        Self::up_with(size, programs, &[])
    }

    /// The same with more `flags` for `kubus up` on the first host.
    pub fn up_with(size: Size, programs: &Path, flags: &[&str]) -> anyhow::Result<Self> {
        let (number, lock) = leftovers::claim()?;
        let (folder, bridge) = (leftovers::folder(number), leftovers::bridge(number));
        std::fs::create_dir_all(&folder)?;
        let (address, far_address) =
            (|host: u8| Ipv4Addr::new(10, 77, number, host), |host: u8| Ipv4Addr::new(10, 78, number, host));
        let near = size.control_planes + size.workers;
        let host = |host: u8| Host {
            name: format!("{bridge}-{host}"),
            address: if host > near { far_address(host) } else { address(host) },
            folder: folder.join(format!("h{host}")),
            programs: folder.join(format!("programs{host}")),
            testbed: number,
            number: host,
            has_engine: size.has_engines,
        };
        let hosts = (1..=near + size.far_workers).map(host).collect();
        // From here on it is removed whatever happens.
        let testbed = Self { number, hosts, _lock: lock, is_kept: false };
        network::make_bridge(&bridge, address(254))?;
        let router = format!("{bridge}-r");
        if size.far_workers > 0 {
            network::make_router(&router, &bridge, address(253), far_address(254))?;
        }
        for host in &testbed.hosts {
            std::fs::create_dir_all(&host.folder)?;
            host.install(programs)?;
            if clock::is_there() {
                host.set_clock(0)?;
            }
            if size.has_disks
                && host.number <= size.control_planes
                && let Err(error) = host.make_disk()
            {
                eprintln!("{} has no disk of its own: {error:#}", host.name);
            }
            if host.number > near {
                network::make_far_host(&host.name, &router, host.address, far_address(254))?;
                continue;
            }
            network::make_host(&host.name, &bridge, host.address, address(254))?;
            if size.far_workers > 0 {
                network::lead_to(&format!("ip -n {}", host.name), far_address(254), address(253))?;
            }
        }
        if size.has_engines {
            testbed.start_engines()?;
        }
        testbed.form_cluster(size, flags)?;
        Ok(testbed)
    }

    fn start_engines(&self) -> anyhow::Result<()> {
        for host in &self.hosts {
            engine::start(host)?;
        }
        for host in &self.hosts {
            engine::wait(host)?;
            images::import_all(&|| engine::docker(host));
        }
        Ok(())
    }

    fn form_cluster(&self, size: Size, flags: &[&str]) -> anyhow::Result<()> {
        let runtime = if size.has_engines { "docker" } else { "sim" };
        let (first, others) = self.hosts.split_first().context("a testbed needs a host")?;
        let address = first.address.to_string();
        let families: &[&str] = if size.is_dual_stack { &["--dual-stack"] } else { &[] };
        let begin = ["first", "--address", &address, "--node-name", &first.name, "--runtime", runtime];
        first.deploy(&[&begin, families, flags].concat())?;
        self.wait("the first host", || Ok(self.ready_nodes()?.contains(&first.name)))?;
        for (position, host) in others.iter().enumerate() {
            self.join(host, first, position + 1 < usize::from(size.control_planes))?;
        }
        self.wait("all nodes", || Ok(self.ready_nodes()?.len() == self.hosts.len()))
    }

    /// Lets a host join with a token that `through` makes. A control plane has a vote when this returns.
    pub fn join(&self, host: &Host, through: &Host, is_control_plane: bool) -> anyhow::Result<()> {
        let more: &[&str] = if is_control_plane { &["--control-plane"] } else { &[] };
        // In a file that nobody else reads, as whoever does not want it in the list of processes gives it.
        let file = host.folder.join("token");
        let token = through.kubus(&[&["token", "create"], more].concat())?;
        let mut options = std::fs::OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600).open(&file)?.write_all(token.as_bytes())?;
        host.deploy(&["join", &format!("@{}", file.display()), "--node-name", &host.name])?;
        if is_control_plane {
            // One at a time: each must have the log before the next one comes.
            let is_ready = || Ok(through.kubus(&["get", "nodes", "--no-headers", &host.name])?.contains(" Ready"));
            self.wait(&host.name, is_ready)?;
        }
        Ok(())
    }

    /// Names of the nodes that are Ready, as the first host says.
    pub fn ready_nodes(&self) -> anyhow::Result<Vec<String>> {
        let text = self.kubus(&["get", "nodes", "--no-headers"])?;
        let ready = text.lines().filter(|line| line.split_whitespace().nth(1) == Some("Ready"));
        Ok(ready.filter_map(|line| Some(line.split_whitespace().next()?.to_owned())).collect())
    }

    /// Runs `kubus` beside the hosts, as whoever looks after them does; it asks whichever control plane answers.
    pub fn kubus(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.hosts.first().context("a host")?.kubus_beside(arguments)
    }

    /// Waits until something is so; what went wrong last stands in the error.
    pub fn wait(&self, what: &str, mut is_so: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            let last = match is_so() {
                Ok(true) => return Ok(()),
                Ok(false) => "not yet".to_owned(),
                Err(error) => format!("{error:#}"),
            };
            if Instant::now() > deadline {
                bail!("waited in vain for {what}: {last}\n{}", self.logs());
            }
            std::thread::sleep(POLL);
        }
    }

    /// Takes back everything that was done to cables, and thaws every host.
    pub fn heal(&self) -> anyhow::Result<()> {
        for host in &self.hosts {
            host.freeze(false)?;
            host.set_link(&Link::default())?;
            host.slow_disk(None)?;
        }
        Ok(())
    }

    /// The end of every log.
    pub fn logs(&self) -> String {
        let mut all = String::new();
        for host in &self.hosts {
            let logs = std::fs::read_dir(host.home().join("logs")).into_iter().flatten().flatten();
            let logs = logs.map(|entry| entry.path()).filter(|path| !path.display().to_string().contains("audit"));
            for path in logs.chain([host.folder.join("kubus.log")]) {
                let text = std::fs::read_to_string(&path).unwrap_or_default();
                let lines: Vec<&str> = text.lines().collect();
                let tail = lines[lines.len().saturating_sub(6)..].join("\n");
                all.push_str(&format!("--- {} {}\n{tail}\n", host.name, path.display()));
            }
        }
        all
    }

    /// Lets it stand when this program ends; [`Testbed::remove_kept`] takes it down.
    pub fn keep(mut self) -> anyhow::Result<Vec<Host>> {
        let folder = leftovers::folder(self.number);
        std::fs::write(folder.join("testbed.json"), serde_json::to_vec_pretty(&self.hosts)?)?;
        std::fs::write(folder.join("kept"), "")?;
        self.is_kept = true;
        Ok(std::mem::take(&mut self.hosts))
    }

    /// The hosts of every testbed that was kept.
    pub fn kept() -> anyhow::Result<Vec<Vec<Host>>> {
        let read = |number: u8| -> anyhow::Result<Vec<Host>> {
            let file: PathBuf = leftovers::folder(number).join("testbed.json");
            Ok(serde_json::from_slice(&std::fs::read(file)?)?)
        };
        leftovers::kept().into_iter().map(read).collect()
    }

    /// Takes down every testbed that was kept; gives their number.
    pub fn remove_kept() -> anyhow::Result<usize> {
        let kept = leftovers::kept();
        kept.iter().try_for_each(|number| leftovers::remove(*number))?;
        Ok(kept.len())
    }

    /// Removes the testbeds of programs that were killed; gives their number.
    pub fn remove_dead() -> anyhow::Result<usize> {
        leftovers::remove_dead()
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        if let Err(error) = leftovers::remove(self.number) {
            eprintln!("the testbed could not be removed: {error:#}");
        }
    }
}
