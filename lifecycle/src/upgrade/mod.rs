//! `kubus upgrade`: installs a release archive on every host, one at a time. It keeps no state of its own, so running it
//! again continues where it stopped.

pub mod host;
pub mod release;

use crate::progress::step;
use crate::remote::{Admin, Description, Host, Request};
use crate::{Home, backup, members, ready};
use anyhow::{Context, anyhow, bail, ensure};
use kubus_proto::server_status::Health;
use release::Release;
use std::fs::File;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How long a host may take to install and restart. An API server loads its whole store.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a host's processes must keep running before the next host starts.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(500);

/// Upgrade every host of the cluster from a release archive, one at a time; run it again to resume
#[derive(clap::Args, Clone, Debug)]
pub struct UpgradeArgs {
    /// The release's kubus-VERSION-ARCHITECTURE.tar.gz
    archive: PathBuf,
    /// Checksum of the archive [default: from SHA256SUMS beside it]
    #[arg(long, value_name = "HEX")]
    sha256: Option<String>,
    /// Leave out this host, such as one that is down; may be repeated
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    skip: Vec<String>,
}

pub async fn run(args: UpgradeArgs, home: &Home) -> anyhow::Result<()> {
    let progress = step("Verifying the checksum");
    let sha256 = release::verify(&args.archive, args.sha256.as_deref())?;
    progress.done("The checksum matches");
    Admin::run(home, move |admin| Upgrade { admin, args, sha256 }.run()).await
}

struct Upgrade<'a> {
    admin: &'a Admin,
    args: UpgradeArgs,
    sha256: String,
}

impl Upgrade<'_> {
    fn run(&self) -> anyhow::Result<()> {
        let (all, skipped) = self.hosts()?;
        let is_pending = |host: &&Host| !host.description.as_ref().is_ok_and(|own| own.upgrade.has(&self.sha256));
        let pending: Vec<&Host> = all.iter().filter(is_pending).collect();
        let mut installed = all.iter().filter_map(|host| Some(&host.description.as_ref().ok()?.upgrade.installed));
        if let Some(first) = pending.first() {
            // The host that failed last time need not be healthy, or it could never be repaired.
            self.check_health(&all, has_failed(first).then_some(first)).context("nothing was changed")?;
            let release = self.stage(first).context("nothing was changed")?;
            if let Some(newer) = installed.clone().find(|installed| !release.can_follow(installed)) {
                bail!("{} cannot open the files of {}; restore a backup to go back", release.version, newer.version);
            }
            let backup = self.back_up()?;
            pending[1..].iter().try_for_each(|host| self.stage(host).map(drop)).context("nothing was changed")?;
            let way_back = match installed.all(|installed| installed.can_follow(&release)) {
                true => "Going back is possible: run kubus upgrade with the previous archive".to_owned(),
                false => format!("The storage format changes, so going back needs the backup {}", backup.display()),
            };
            eprintln!("{way_back}");
            for (index, host) in pending.iter().enumerate() {
                let progress = step(format!("Upgrading {}, {} of {}", host.name, index + 1, pending.len()));
                self.install(host).and_then(|()| self.check_health(&all, None)).map_err(|error| {
                    let (name, left) = (&host.name, pending.len() - index - 1);
                    anyhow!("stopped at {name}, before {left} more: {error:#}\nFix that and run this again. {way_back}")
                })?;
                progress.done(format!("{} runs {} ({} of {})", host.name, release.version, index + 1, pending.len()));
            }
        } else {
            self.check_health(&all, None)?;
        }
        eprintln!("{} host(s) run this archive", all.len());
        skipped.iter().for_each(|line| eprintln!("Not upgraded: {line}"));
        Ok(())
    }

    /// The hosts that take part, in order, and why the others do not.
    fn hosts(&self) -> anyhow::Result<(Vec<Host>, Vec<String>)> {
        let (found, mut hosts, mut skipped) = (self.admin.hosts()?, Vec::new(), Vec::new());
        if let Some(unknown) = self.args.skip.iter().find(|name| found.iter().all(|host| host.name != **name)) {
            let names: Vec<&str> = found.iter().map(|host| host.name.as_str()).collect();
            bail!("--skip: there is no host {unknown}; the hosts are: {}", names.join(", "));
        }
        for host in found {
            let name = &host.name;
            match host.description.as_ref().map(|description| &description.upgrade.opt_out) {
                _ if self.args.skip.contains(name) => skipped.push(format!("{name}, because of --skip")),
                Err(error) => bail!("{name}: {error}; start it, or pass --skip {name}"),
                Ok(Some(reason)) => skipped.push(format!("{name}, because {reason}; see docs/upgrades.md")),
                Ok(None) => hosts.push(host),
            }
        }
        ensure!(!hosts.is_empty(), "no host takes part: {}", skipped.join("; "));
        let leader = self.admin.wait(ready::status(&self.admin.bus))?.leader;
        // The leader last among the control planes, so that there is one election.
        hosts.sort_by_key(|host| (!has_failed(host), host.member.is_none(), host.member == leader));
        Ok((hosts, skipped))
    }

    fn back_up(&self) -> anyhow::Result<PathBuf> {
        let file = self.admin.home.backups().join(format!("before-upgrade-{}.backup", &self.sha256[..12]));
        // When resuming, the first backup is the one in the old format.
        if !file.exists() {
            let progress = step("Backing up");
            self.admin.wait(backup::download(&self.admin.bus, &file, &progress))?;
            progress.done(format!("Backed up to {}", file.display()));
        }
        Ok(file)
    }

    fn stage(&self, host: &Host) -> anyhow::Result<Release> {
        let staged = host.description.as_ref().ok().and_then(|description| description.upgrade.staged.clone());
        if let Some((_, release)) = staged.filter(|(sha256, _)| *sha256 == self.sha256) {
            return Ok(release);
        }
        let progress = step(format!("Sending the archive to {}", host.name));
        let (request, mut archive) = (Request::Stage { sha256: self.sha256.clone() }, File::open(&self.args.archive)?);
        let release = self.admin.call(host, request, &mut archive).with_context(|| host.name.clone())?;
        progress.done(format!("Sent the archive to {}", host.name));
        Ok(release)
    }

    fn install(&self, host: &Host) -> anyhow::Result<()> {
        if !self.admin.describe(host)?.upgrade.is_installing {
            let request = Request::Install { sha256: self.sha256.clone() };
            self.admin.call::<bool>(host, request, &mut std::io::empty())?;
        }
        let finished = || {
            let state = self.admin.describe(host)?.upgrade;
            ensure!(!state.is_installing, "it is still installing");
            Ok(state.result.unwrap_or(Err("the installation was interrupted".to_owned())))
        };
        retry(INSTALL_TIMEOUT, finished)?.map_err(|failure| anyhow!(failure))?;
        retry(HEALTH_TIMEOUT, || {
            let before = self.running(host)?;
            std::thread::sleep(SETTLE_TIME);
            let after = self.running(host)?;
            let restarted = after.processes.iter().find(|process| !before.processes.contains(process));
            restarted.map_or(Ok(()), |(name, _)| Err(anyhow!("{name} keeps restarting; see its log")))
        })
    }

    fn running(&self, host: &Host) -> anyhow::Result<Description> {
        let description = self.admin.describe(host)?;
        match description.processes.iter().find(|(_, id)| id.is_none()) {
            Some((name, _)) => bail!("{name} is not running; see its log"),
            None => Ok(description),
        }
    }

    /// Waits until every member is healthy and the nodes of `hosts` are Ready, but for those of one host.
    fn check_health(&self, hosts: &[Host], except: Option<&&Host>) -> anyhow::Result<()> {
        retry(HEALTH_TIMEOUT, || {
            let members = self.admin.wait(members::list(&self.admin.bus))?;
            ensure!(members.iter().any(|member| member.is_leader), "there is no leader");
            for member in members.iter().filter(|member| except.is_none_or(|host| host.member != Some(member.id))) {
                ensure!(member.health == Health::Healthy, "member {} is {:?}", member.id, member.health);
            }
            let ready = self.admin.wait(ready::ready_nodes(&self.admin.bus))?;
            let mut nodes =
                hosts.iter().filter(|host| except.is_none_or(|own| own.name != host.name)).flat_map(Host::nodes);
            nodes.find(|node| !ready.contains(node)).map_or(Ok(()), |node| Err(anyhow!("node {node} is not Ready")))
        })
        .context("the cluster is not healthy; see: kubus status")
    }
}

/// Whether an earlier upgrade left the host unfinished or broken.
fn has_failed(host: &Host) -> bool {
    host.description.as_ref().is_ok_and(|own| {
        let is_broken = own.upgrade.result.is_some() && own.processes.iter().any(|(_, id)| id.is_none());
        is_broken || own.upgrade.is_installing || matches!(own.upgrade.result, Some(Err(_)))
    })
}

fn retry<T>(timeout: Duration, attempt: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(POLL),
            result => return result,
        }
    }
}
