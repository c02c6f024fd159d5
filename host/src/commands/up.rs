//! `kubus up`: turns the spec into configuration files and running processes.

use super::plan::Plan;
use super::{in_docker, purge, ready};
use crate::backup::{revocations, takeover};
use crate::cluster_settings::{command, origins};
use crate::commands::recover;
use crate::config::options::{Request, Stage, UpOptions};
use crate::config::ports::Ports;
use crate::config::spec::ClusterSpec;
use crate::config::{container, effective, kubeconfig};
use crate::health::stalls;
use crate::processes::configuration::write_configuration;
use crate::processes::control::{self, RESTART_GRACE, start_all, stop_outdated};
use crate::processes::process::{self, Process};
use crate::processes::{components, nat, nats, proxies, stand_in, startup, supervise};
use crate::progress::print_line;
use crate::security::pki;
use crate::supervisor::maintenance;
use crate::{Home, Runtime, home};
use anyhow::{Context, ensure};
use nix::fcntl::Flock;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::time::Instant;

/// `kubus up`
pub async fn run(options: UpOptions, home: Home) -> anyhow::Result<()> {
    if options.stage == Some(Stage::Wait) {
        return startup::wait(&home).await;
    }
    let is_in_docker = options.in_docker || container::file(&home).exists();
    ensure!(is_in_docker || options.docker_arg.is_empty(), "--docker-arg needs --in-docker");
    if options.install_nats_server {
        nats::install_server().context("--install-nats-server")?;
    }
    if is_in_docker {
        return in_docker::up(options, &home);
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
pub async fn reconfigure(mut request: Request, home: Home) -> anyhow::Result<()> {
    if let Some(saved) = ClusterSpec::load(&home)? {
        origins::reset_removed(&mut request, &saved, &home)?;
        command::drop_repeated(&mut request, &saved, &home);
        if request.supervise {
            super::validate::keep_limits(&mut request, &saved, &home, |_| true);
            origins::keep_reservations(&mut request, &saved, &home);
        } else {
            origins::check_reservations(&request, &saved, &home)?;
        }
    }
    loop {
        let mut plan = Plan::new(&request, &home)?;
        plan.check(&request, &home).await?;
        if request.is_preview {
            print_config(&plan.spec, &home);
            return Ok(());
        }
        let held = create_and_lock(&home)?;
        plan.needed_server = command::needed_server(&plan.old, &plan.spec, &home).await;
        let paused = supervise::pause(&home)?;
        if plan.is_current(&home)? {
            if plan.old.awaits_vote {
                eprintln!("This control plane has not finished joining the cluster; continuing the join");
            }
            // A foreground supervisor's `execute` does not return.
            if request.supervise {
                return execute(plan, request, home, held, paused).await;
            }
            let saved = plan.old.clone();
            let restarted = control::outdated(&components::all(&saved, &home)?, &components::all(&plan.spec, &home)?);
            let work = Box::pin(execute(plan, request, home.clone(), held, paused));
            return stand_in::during(&saved, &home, &restarted, work).await;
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
    let paused = supervise::pause(&home)?;
    execute(Plan::new(&request, &home)?, request, home, held, paused).await
}

fn create_and_lock(home: &Home) -> anyhow::Result<Flock<File>> {
    let held = loop {
        home.create().with_context(|| format!("cannot create {}", home.root().display()))?;
        let held = home::lock(home)?;
        // A purge that held the lock has removed the home with it.
        if home::lock_file(home)
            .metadata()
            .is_ok_and(|named| held.metadata().is_ok_and(|open| open.ino() == named.ino()))
        {
            break held;
        }
    };
    process::forget_previous_boot(home)?;
    Ok(held)
}

/// Like [`start`], for a caller that already holds the lock and does not become the supervisor.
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
    let is_empty_cluster = plan.is_new && request.restore.is_none();
    // The ports stay reserved while the processes open them.
    let (all, _ports) = prepare(plan, &request, &home)?;
    drop(paused);
    if request.is_preparation && !supervise::is_running(&home) {
        return startup::forget(&home);
    }
    proxies::warn_of_changes(&home, &all);
    // The running supervisor may belong to another release or user.
    supervise::stop_background(&home)?;
    let started = ready::Start { time: Instant::now(), is_empty_cluster };
    let begun = start_all(&home, &all);
    // It counts as running, and would make the command wait without a reason.
    for process in stalls::frozen(&home, |_| true) {
        eprintln!("Warning: {process}");
    }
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
    kubus_os::process::queue_messages();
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
        ended = supervise::run(&home, watch, Box::pin(maintenance::run(home.clone()))) => ended,
        never = complete => never,
    }
}

/// Saves the planned spec, writes the configuration and stops outdated processes. Returns the processes that
/// should run, and their ports.
fn prepare(plan: Plan, request: &Request, home: &Home) -> anyhow::Result<(Vec<Process>, Ports)> {
    plan.check_files(request, home)?;
    let Plan { old, is_new, mut spec, ports, choosing, needed_server, .. } = plan;
    if is_new {
        home::remove(&home.root().join(purge::MARKER))?;
        takeover::forget_other(home, request.restore.as_deref())?;
        // The keys may have been copied from another host.
        pki::remove_server_certificate(home)?;
        spec.adopt_docker_context()?;
    }
    let mut before = components::all(&old, home)?;
    nat::add_alias(&spec)?;
    // Processes read the addresses of the NATS servers only when they start.
    if !is_new
        && (request.restore.is_some() || old.address != spec.address || old.control_planes != spec.control_planes)
    {
        control::stop_processes(home)?;
        pki::remove_server_certificate(home)?;
    }
    if let Some(file) = &request.restore {
        if is_new {
            // A copied admin certificate may have been revoked after the copy was made.
            spec.revoked.extend(pki::admin_key_id(home).ok());
            pki::remove_admin_credentials(home)?;
        }
        revocations::keep(&mut spec, home, file, false)?;
        if request.is_drill {
            takeover::record_drill(home, file)?;
        }
        takeover::prepare(&mut spec, home, file);
        recover::begin_epoch(&mut spec, home, file)?;
    }
    let all = components::all(&spec, home)?;
    if spec.merged_kubeconfig != old.merged_kubeconfig {
        kubeconfig::unmerge(&old)?;
    }
    spec.save(home)?;
    crate::config::disk::remember(home);
    command::note(request, (!is_new).then_some(&old), home)?;
    origins::note(request, &spec, home)?;
    drop(choosing);
    if old.public_address != spec.public_address {
        nat::remove_alias(&old);
    }
    write_configuration(&spec, home)?;
    if spec.runtime == Runtime::Sim && spec.nodes.len() != old.nodes.len() {
        // One process runs all simulated nodes, and reads their list only at startup.
        process::stop(home, &[components::SIM_PROCESS.to_owned()], RESTART_GRACE)?;
    }
    if let Some(name) = needed_server {
        command::postpone_restart(&name, &spec, home)?;
        before.retain(|process| process.name != name);
    }
    stop_outdated(home, &before, &all)?;
    Ok((all, ports))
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
