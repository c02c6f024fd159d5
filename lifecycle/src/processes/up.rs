//! `kubus up`: turns the spec into configuration files and running processes.

use super::plan::Plan;
use super::process::{self, Process};
use super::{apiserver, components, down, nats, proxies, purge, ready, startup, supervise};
use crate::backup::offsite::takeover;
use crate::backup::recover;
use crate::config::options::{Request, Stage, UpOptions};
use crate::config::ports::Ports;
use crate::config::spec::ClusterSpec;
use crate::config::{effective, kubeconfig};
use crate::membership::nat;
use crate::progress::{print_line, step};
use crate::security::{pki, revocations};
use crate::{Home, Runtime, home};
use anyhow::{Context, bail, ensure};
use kubus_client::certificate::{KEY_ID_PREFIX, REVOKED_FILE};
use kubus_client::{Bus, Credentials};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::Signal;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Grace period for a process that is restarted with new arguments.
const RESTART_GRACE: Duration = Duration::from_secs(5);
/// Polling interval while another command holds the lock.
const LOCK_POLL: Duration = Duration::from_millis(100);

/// `kubus up`
pub async fn run(options: UpOptions, home: Home) -> anyhow::Result<()> {
    if options.stage == Some(Stage::Wait) {
        return startup::wait(&home).await;
    }
    let has_joined = ClusterSpec::load(&home)?.is_some_and(|saved| saved.joined);
    let request = options.resolve(has_joined)?;
    ensure!(
        !(request.is_preparation && has_joined),
        "this host already belongs to a cluster that it has joined; change its settings with: kubus up"
    );
    reconfigure(request, home).await
}

/// Checks the request against this host and its saved spec, and then starts the host with exactly what was checked.
pub async fn reconfigure(request: Request, home: Home) -> anyhow::Result<()> {
    loop {
        let plan = Plan::new(&request, &home)?;
        plan.check(&request, &home).await?;
        if request.is_preview {
            print_config(&plan.spec, &home);
            return Ok(());
        }
        let held = create_and_lock(&home)?;
        let paused = supervise::pause(&home)?;
        if plan.is_current(&home)? {
            return execute(plan, request, home, held, paused).await;
        }
    }
}

/// The output of `--print-config`.
pub fn print_config(spec: &ClusterSpec, home: &Home) {
    print_line!("{}", effective::file(spec, home).trim_end());
}

/// Starts a host whose settings have been checked.
pub async fn start(request: Request, home: Home) -> anyhow::Result<()> {
    let held = create_and_lock(&home)?;
    launch(request, home, held).await
}

fn create_and_lock(home: &Home) -> anyhow::Result<Flock<File>> {
    let held = loop {
        home.create().with_context(|| format!("cannot create {}", home.root().display()))?;
        let held = lock(home)?;
        // A purge that held the lock has removed the home with it.
        if lock_file(home).metadata().is_ok_and(|named| held.metadata().is_ok_and(|open| open.ino() == named.ino())) {
            break held;
        }
    };
    process::forget_previous_boot(home)?;
    Ok(held)
}

/// Like [`start`], for a caller that already holds the lock.
pub async fn launch(request: Request, home: Home, held: Flock<File>) -> anyhow::Result<()> {
    let paused = supervise::pause(&home)?;
    execute(Plan::new(&request, &home)?, request, home, held, paused).await
}

async fn execute(
    plan: Plan,
    request: Request,
    home: Home,
    held: Flock<File>,
    paused: Flock<File>,
) -> anyhow::Result<()> {
    let before = std::fs::read(home.spec()).ok();
    // The ports stay reserved while the processes open them.
    let (all, _ports) = prepare(plan, &request, &home)?;
    drop(paused);
    if request.is_preparation && !supervise::is_running(&home) {
        return startup::forget(&home);
    }
    proxies::warn_of_changes(&home, &all);
    // The running supervisor may belong to another release or user.
    supervise::stop_background(&home)?;
    let started = Instant::now();
    let begun = start_all(&home, &all);
    if !request.supervise {
        begun?;
        supervise::start_background(&home)?;
        let outcome = ready::complete(&request, &home, true, started).await;
        startup::record(&home, &outcome);
        if outcome.is_err() && before.is_some() && before != std::fs::read(home.spec()).ok() {
            eprintln!("The new settings are saved, and apply once this host is up; see: kubus up --print-config");
        }
        return outcome;
    }
    // The foreground supervisor must not fail here, or the running processes would stop with it.
    if let Err(error) = begun {
        eprintln!("{error:#}");
    }
    // On a read-only disk, the processes must still be supervised.
    _ = startup::forget(&home);
    // Register before releasing the lock, so that a waiting `down` finds the supervisor to stop.
    let watch = supervise::register(&home)?;
    drop(held);
    let complete = async {
        ready::complete_with_retry(&request, &home, started).await;
        std::future::pending::<anyhow::Result<()>>().await
    };
    tokio::select! {
        ended = supervise::run(&home, watch) => ended,
        never = complete => never,
    }
}

/// Saves the planned spec, writes the configuration and stops outdated processes. Returns the processes that
/// should run, and their ports.
fn prepare(plan: Plan, request: &Request, home: &Home) -> anyhow::Result<(Vec<Process>, Ports)> {
    plan.check_files(request, home)?;
    let Plan { old, is_new, mut spec, ports, choosing, .. } = plan;
    if is_new {
        home::remove(&home.root().join(purge::MARKER))?;
        takeover::forget_other(home, request.restore.as_deref())?;
        // The keys may have been copied from another host.
        pki::remove_server_certificate(home)?;
        spec.adopt_docker_context()?;
    }
    let before = components::all(&old, home)?;
    nat::add_alias(&spec)?;
    // Processes read the addresses of the NATS servers only when they start.
    if !is_new
        && (request.restore.is_some() || old.address != spec.address || old.control_planes != spec.control_planes)
    {
        down::stop_processes(home)?;
        pki::remove_server_certificate(home)?;
    }
    if let Some(file) = &request.restore {
        if is_new && !spec.is_on_one_machine() {
            // A copied admin certificate is revoked together with the member that it came from.
            pki::remove_admin_credentials(home)?;
        }
        revocations::keep(&mut spec, home, file, false)?;
        takeover::prepare(&mut spec, home, file)?;
        recover::begin_epoch(&mut spec, home, file)?;
    }
    let all = components::all(&spec, home)?;
    if spec.merged_kubeconfig != old.merged_kubeconfig {
        kubeconfig::unmerge(&old)?;
    }
    spec.save(home)?;
    drop(choosing);
    if old.public_address != spec.public_address {
        nat::remove_alias(&old);
    }
    write_configuration(&spec, home)?;
    if spec.runtime == Runtime::Sim && spec.nodes.len() != old.nodes.len() {
        // One process runs all simulated nodes, and reads their list only at startup.
        process::stop(home, &[components::SIM_PROCESS.to_owned()], RESTART_GRACE)?;
    }
    stop_outdated(home, &before, &all)?;
    Ok((all, ports))
}

/// Stops the processes of `before` that are no longer `wanted`, or are wanted with other arguments. It also stops the
/// standbys that releases up to 0.2.0 ran on one machine.
pub fn stop_outdated(home: &Home, before: &[Process], wanted: &[Process]) -> anyhow::Result<()> {
    let outdated = before.iter().filter(|old| !wanted.contains(old)).map(|old| old.name.clone());
    let is_unwanted = |name: &String| wanted.iter().all(|process| process.name != *name);
    let standbys = ["scheduler-2", "controllers-2"].map(str::to_owned).into_iter().filter(is_unwanted);
    process::stop(home, &outdated.chain(standbys).collect::<Vec<_>>(), RESTART_GRACE)
}

/// Starts the processes that are not running.
pub fn start_all(home: &Home, all: &[Process]) -> anyhow::Result<()> {
    let progress = step("Starting processes");
    let mut fresh = 0;
    for process in all {
        fresh += usize::from(process::start(home, process)?);
    }
    let count = all.len();
    progress.done(match fresh {
        0 => format!("All {count} processes are already running"),
        _ => format!("Started {fresh} of {count} processes"),
    });
    Ok(())
}

/// Takes the home's lock, which serializes the lifecycle commands.
pub fn lock(home: &Home) -> anyhow::Result<Flock<File>> {
    process::lock(&lock_file(home))
}

/// Like [`lock`], without blocking the runtime. The supervisor must keep handling signals, because the lock's holder
/// may be waiting for it to exit.
pub async fn lock_async(home: &Home) -> anyhow::Result<Flock<File>> {
    let path = lock_file(home);
    let mut file = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
    loop {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((back, Errno::EAGAIN)) => file = back,
            Err((_, error)) => bail!("cannot lock {}: {error}", path.display()),
        }
        tokio::time::sleep(LOCK_POLL).await;
    }
}

/// Takes the home's lock, unless it is held.
pub fn try_lock(home: &Home) -> Option<Flock<File>> {
    process::try_lock(&lock_file(home))
}

fn lock_file(home: &Home) -> PathBuf {
    home.root().join("lock")
}

/// Writes keys, configuration and the kubeconfig. Running NATS servers reload their configuration if it changed.
pub fn write_configuration(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    if !spec.is_control_plane() {
        // A worker has only its own credentials.
        return Ok(());
    }
    let serving = || std::fs::read(home.pki("server.crt")).ok();
    let before = serving();
    pki::ensure(spec, home)?;
    kubeconfig::write(spec, home)?;
    apiserver::ensure_files(home)?;
    if let Some(ca) = spec.settings.oidc.as_ref().and_then(|oidc| oidc.ca.as_ref()) {
        write_if_changed(&home.pki(crate::config::oidc::CA_FILE), ca)?;
    }
    if let Some(ca) = &spec.settings.acme.ca {
        write_if_changed(&home.pki(crate::config::acme::CA_FILE), ca)?;
    }
    let (certificates, keys): (Vec<String>, Vec<String>) =
        spec.revoked.iter().cloned().partition(|key| key.starts_with(KEY_ID_PREFIX));
    if !certificates.is_empty() {
        write_if_changed(&home.pki(REVOKED_FILE), &certificates.join("\n"))?;
    }
    if !keys.is_empty() {
        write_if_changed(&home.pki(revocations::REVOKED_KEYS_FILE), &keys.join("\n"))?;
    }
    let trust = pki::operator(home)?.trust(&spec.id, &keys)?;
    for one in spec.local() {
        let id = one.id;
        if write_if_changed(&home.nats_config(id), &nats::render(spec, home, one, &trust))? || serving() != before {
            process::signal(home, &format!("nats-{id}"), Signal::SIGHUP)?;
        }
    }
    Ok(())
}

fn write_if_changed(path: &std::path::Path, text: &str) -> std::io::Result<bool> {
    let is_changed = std::fs::read_to_string(path).ok().as_deref() != Some(text);
    if is_changed { home::write_private(path, text.as_bytes()).map(|()| true) } else { Ok(false) }
}

/// Connects as the admin user.
pub async fn connect(home: &Home) -> anyhow::Result<Bus> {
    Ok(Bus::connect(&Credentials::load(&home.credentials("admin"))?).await?)
}

/// Connects as the admin user, retrying for up to `limit` while NATS is down.
pub async fn connect_within(home: &Home, limit: Duration) -> anyhow::Result<Bus> {
    let credentials = Credentials::load(&home.credentials("admin"))?;
    tokio::time::timeout(limit, Bus::connect_retrying(&credentials)).await.context("timed out connecting to NATS")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_cannot_be_read_begins_no_cluster() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().join("home"));
        home.create().expect("folders");
        let missing = directory.path().join("backup");
        let config = crate::config::tests::from_flags("--runtime sim --gateway-port 0").expect("valid");
        let request = Request { config, restore: Some(missing.clone()), ..Request::default() };
        let plan = Plan::new(&request, &home).expect("valid");
        let error = prepare(plan, &request, &home).map(drop).expect_err("there is no such file").to_string();
        assert_eq!(error, format!("--restore: cannot read {}", missing.display()));
        assert!(!home.spec().exists(), "the next start would begin without the backup");
    }
}
