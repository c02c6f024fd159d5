//! `kubus up`: turns the spec into configuration files and running processes.

use crate::backup::offsite::takeover;
use crate::backup::recover;
use crate::config::settings::BuiltIn;
use crate::config::spec::ClusterSpec;
use crate::config::{clusters, config_file, kubeconfig};
use crate::health::preflight;
use crate::membership::api_address;
use crate::processes::process::{self, Process, binary_path};
use crate::processes::{apiserver, down, gateway, ingress, manifests, nats, purge, ready, supervise};
use crate::progress::{print_line, step};
use crate::security::{pki, revocations};
use crate::{Home, Runtime, UpArgs, home};
use anyhow::{Context, bail};
use kubus_client::certificate::{KEY_ID_PREFIX, REVOKED_FILE};
use kubus_client::{Bus, Credentials};
use kubus_proto::subject;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::Signal;
use std::fs::File;
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Grace period for a process that is restarted with new arguments.
const RESTART_GRACE: Duration = Duration::from_secs(5);
/// Polling interval while another command holds the lock.
const LOCK_POLL: Duration = Duration::from_millis(100);
/// The process that runs all simulated nodes.
pub const SIM_PROCESS: &str = "nodeagent-sim";

pub async fn run(mut args: UpArgs, home: Home) -> anyhow::Result<()> {
    clusters::set_defaults(&mut args, &home)?;
    let mut planned = ClusterSpec::load(&home)?.unwrap_or_else(|| ClusterSpec::new(String::new()));
    let saved_offsite = planned.offsite.clone();
    if args.settings.must_have_joined && !planned.joined {
        bail!("the configuration file is for a host that joins a cluster; run: kubus join --config FILE");
    }
    planned.settings.variables.read_environment()?;
    planned.change(&args, clusters::free_port(&home))?;
    if args.settings.print_config {
        print_line!("{}", config_file::effective(&planned, &home).trim_end());
        return Ok(());
    } else if args.settings.manifests_dir.is_some() {
        manifests::check(&planned)?;
    }
    if let Some(offsite) = planned.offsite.as_ref().filter(|_| args.settings.offsite.is_given()) {
        offsite.bucket()?;
        // A bucket that is down must not keep a host from starting with the settings that it has.
        if planned.offsite != saved_offsite && !takeover::is_under_way(&home) {
            offsite.test()?;
        }
    }
    if args.settings.api_address.is_some() {
        api_address::check(&planned)?;
    }
    preflight::run(&planned, &home, args.supervise)?;
    // Before the home is created.
    if let Some(file) = args.restore.as_ref().filter(|_| !home.spec().exists()) {
        recover::check_restore(&planned, &home, file)?;
    }
    start(args, home).await
}

/// `kubus up` after its preflight checks.
pub async fn start(args: UpArgs, home: Home) -> anyhow::Result<()> {
    home.create().with_context(|| format!("cannot create {}", home.root().display()))?;
    let held = lock(&home)?;
    process::forget_previous_boot(&home)?;
    launch(args, home, held).await
}

/// Like [`start`], for a caller that already holds the lock.
pub async fn launch(args: UpArgs, home: Home, held: Flock<File>) -> anyhow::Result<()> {
    let paused = supervise::pause(&home)?;
    let all = prepare(&args, &home)?;
    drop(paused);
    // The running supervisor may belong to another release or user.
    supervise::stop_background(&home)?;
    let started = Instant::now();
    let begun = start_all(&home, &all);
    if !args.supervise {
        begun?;
        supervise::start_background(&home)?;
        return ready::complete(&args, &home, true, started).await;
    }
    // The foreground supervisor must not fail here, or the running processes would stop with it.
    if let Err(error) = begun {
        eprintln!("{error:#}");
    }
    // Register before releasing the lock, so that a waiting `down` finds the supervisor to stop.
    let watch = supervise::register(&home)?;
    drop(held);
    let complete = async {
        ready::complete_with_retry(&args, &home, started).await;
        std::future::pending::<anyhow::Result<()>>().await
    };
    tokio::select! {
        ended = supervise::run(&home, watch) => ended,
        never = complete => never,
    }
}

/// Applies `args` to the spec, writes the configuration and stops outdated processes. Returns the processes that should
/// run.
fn prepare(args: &UpArgs, home: &Home) -> anyhow::Result<Vec<Process>> {
    let mut spec = match ClusterSpec::load(home)? {
        Some(_) if home.root().join(purge::MARKER).exists() => {
            bail!("this cluster is partly deleted; finish with: kubus down --purge")
        }
        Some(spec) => spec,
        None => {
            home::remove(&home.root().join(purge::MARKER))?;
            takeover::forget_other(home, args.restore.as_deref())?;
            // The keys may have been copied from another host.
            pki::remove_server_certificate(home)?;
            let id = uuid::Uuid::new_v4().simple().to_string()[..8].to_owned();
            ClusterSpec { context: clusters::context_of(home), ..ClusterSpec::new(id) }
        }
    };
    let (nodes_before, before) = (spec.nodes.len(), processes(&spec, home)?);
    let old = spec.clone();
    spec.settings.variables.read_environment()?;
    spec.change(args, clusters::free_port(home))?;
    kubeconfig::check_merge(&old, &spec)?;
    if spec.merged_kubeconfig != old.merged_kubeconfig {
        kubeconfig::unmerge(&old)?;
    }
    match &args.restore {
        Some(file) => recover::check_restore(&spec, home, file)?,
        None => recover::check_stores(&spec, home)?,
    }
    let is_new = old.control_planes.is_empty();
    if !home.spec().exists() {
        spec.adopt_docker_context()?;
    }
    // Processes read the addresses of the NATS servers only when they start.
    if !is_new && (args.restore.is_some() || old.address != spec.address || old.control_planes != spec.control_planes) {
        down::stop_processes(home)?;
        pki::remove_server_certificate(home)?;
    }
    if let Some(file) = &args.restore {
        if is_new && !spec.is_on_one_machine() {
            // A copied admin certificate is revoked together with the member that it came from.
            pki::remove_admin_credentials(home)?;
        }
        revocations::keep(&mut spec, home, file, false)?;
        takeover::prepare(&mut spec, home, file)?;
        recover::begin_epoch(&mut spec, home, file)?;
    }
    let all = processes(&spec, home)?;
    spec.save(home)?;
    write_configuration(&spec, home)?;
    if spec.runtime == Runtime::Sim && spec.nodes.len() != nodes_before {
        // One process runs all simulated nodes, and reads their list only at startup.
        process::stop(home, &[SIM_PROCESS.to_owned()], RESTART_GRACE)?;
    }
    stop_outdated(home, &before, &all)?;
    Ok(all)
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

/// All processes of this machine, in start order.
pub fn processes(spec: &ClusterSpec, home: &Home) -> anyhow::Result<Vec<Process>> {
    // A worker needs no NATS server.
    let nats_server = if spec.is_control_plane() { nats::find_server()? } else { PathBuf::new() };
    let text = |path: PathBuf| path.display().to_string();
    let ours = |name: &str, binary: &str, identity: &str, more: Vec<String>| {
        let mut arguments = vec!["--credentials".to_owned(), text(home.credentials(identity))];
        arguments.extend(more);
        Process { name: name.to_owned(), program: binary_path(binary), arguments }
    };
    let mut all = Vec::new();
    all.extend(spec.local().map(|one| nats_process(home, one.id, nats_server.clone())));
    all.extend(spec.local().map(|one| apiserver::process(spec, home, one.id)));
    if spec.awaits_vote {
        // The other components would query an API server that has no data yet.
        return Ok(all);
    }
    all.extend(gateway::processes(spec, home));
    if let Some(replica) = spec.replica() {
        let sole = || spec.has_sole_replicas().then(|| "--sole-replica".to_owned());
        let name = format!("scheduler-{replica}");
        let more = spec.settings.variables.scheduler_arguments().into_iter().chain(sole());
        all.push(ours(&name, "kubus-scheduler", &name, more.collect()));
        let name = format!("controllers-{replica}");
        let more = [
            ("--node-grace-ms", spec.node_grace_ms.to_string()),
            ("--cluster-signing-cert-file", text(home.pki("ca.crt"))),
            ("--cluster-signing-key-file", text(home.pki("ca.key"))),
        ];
        let more = more.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
        let ranges = spec.network.controller_arguments(spec.address);
        // A process with hundreds of nodes can stall briefly and lose its connections.
        let runs_many_nodes = spec.runtime == Runtime::Sim && (spec.is_on_one_machine() || spec.nodes.len() > 1);
        let silence = runs_many_nodes.then(|| "--node-silence-only".to_owned());
        let ingress =
            spec.cluster_ingress_ports().map(|ports| format!("--ingress-ports={},{}", ports.http, ports.https));
        // On a single machine, each node agent knows all gateways instead.
        let gateway = spec.gateways.first().filter(|_| !spec.is_on_one_machine());
        let gateway = gateway.map(|port| format!("--gateway-port={port}"));
        let more = more
            .chain(ranges)
            .chain(silence)
            .chain(sole())
            .chain(ingress)
            .chain(gateway)
            .chain(spec.settings.if_disabled(BuiltIn::LoadBalancer, "--disable-load-balancer"))
            .chain(spec.settings.variables.controller_arguments());
        all.push(ours(&name, "kubus-controllers", &name, more.collect()));
    }
    all.extend(ingress::process(spec, home));
    all.extend(crate::processes::hub::process(spec, home));
    match spec.runtime {
        Runtime::Docker => {
            all.extend(spec.nodes.iter().filter(|n| !n.stopped).map(|n| node_process(spec, home, &n.name)))
        }
        Runtime::Sim if spec.nodes.is_empty() => {}
        Runtime::Sim => all.push(sim_process(spec, home)),
    }
    Ok(all)
}

/// The process of one NATS server.
fn nats_process(home: &Home, id: u64, program: PathBuf) -> Process {
    let arguments = vec!["-c".to_owned(), home.nats_config(id).display().to_string()];
    Process { name: format!("nats-{id}"), program, arguments }
}

/// The node agent of one node. `$KUBUS_NODE_ARGUMENTS` comes last, so that it overrides other flags.
pub fn node_process(spec: &ClusterSpec, home: &Home, node: &str) -> Process {
    let (name, own) = (format!("nodeagent-{node}"), spec.nodes.iter().find(|one| one.name == node));
    let text = |path: std::path::PathBuf| path.display().to_string();
    let arguments: Vec<String> = [
        ("--credentials", text(home.credentials(&subject::node_identity(node)))),
        ("--node", node.to_owned()),
        ("--runtime", "docker".to_owned()),
        ("--cluster", spec.id.clone()),
        ("--data-dir", text(home.data(&name))),
    ]
    .into_iter()
    // A workstation's disk may well be nearly full, so do not evict pods on disk pressure.
    .chain(spec.is_on_one_machine().then(|| ("--eviction-hard", "memory.available<100Mi".to_owned())))
    .chain((!spec.is_on_one_machine()).then(|| ("--node-ip", spec.address.to_string())))
    .chain(spec.docker_socket.clone().map(|socket| ("--docker-socket", text(socket))))
    .chain(own.and_then(|own| own.provider_id.clone()).map(|id| ("--provider-id", id)))
    .chain(spec.gateway_addresses().into_iter().map(|address| ("--gateway", address.to_string())))
    .flat_map(|(flag, value)| [flag.to_owned(), value])
    .chain(spec.network.node_arguments(spec.address))
    .chain(own.is_some_and(|own| own.own_address).then(|| "--own-address".to_owned()))
    .chain((!spec.settings.seccomp_default).then(|| "--seccomp-default=false".to_owned()))
    .chain(spec.settings.variables.host_path_arguments())
    .chain(spec.settings.variables.node_arguments())
    .collect();
    Process { name, program: binary_path("kubus-nodeagent"), arguments }
}

/// The node agent for all simulated nodes, which finds their credentials in one directory.
fn sim_process(spec: &ClusterSpec, home: &Home) -> Process {
    let text = |path: std::path::PathBuf| path.display().to_string();
    let arguments = [
        ("--sim-credentials-dir", text(home.credentials_directory())),
        ("--runtime", "sim".to_owned()),
        ("--cluster", spec.id.clone()),
        ("--data-dir", text(home.data(SIM_PROCESS))),
    ];
    let arguments = arguments
        .into_iter()
        .flat_map(|(flag, value)| [flag.to_owned(), value])
        .chain(spec.has_slow_heartbeats().then(|| "--heartbeat-interval=10s".to_owned()))
        .chain(spec.settings.variables.node_arguments())
        .collect();
    Process { name: SIM_PROCESS.to_owned(), program: binary_path("kubus-nodeagent"), arguments }
}

/// Returns `preferred` if it is free, or else an ephemeral port.
pub fn free_port(preferred: u16) -> u16 {
    let bind = |port| TcpListener::bind(("127.0.0.1", port)).and_then(|l| l.local_addr()).map(|a| a.port());
    bind(preferred).or_else(|_| bind(0)).unwrap_or(preferred)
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
    fn the_node_agent_gets_the_saved_seccomp_default() {
        let (mut spec, home) = (ClusterSpec::new("c".to_owned()), Home::at("/home".into()));
        for is_default in [true, false] {
            spec.settings.seccomp_default = is_default;
            let arguments = node_process(&spec, &home, "n").arguments;
            assert_eq!(arguments.contains(&"--seccomp-default=false".to_owned()), !is_default);
        }
    }

    #[test]
    fn a_backup_that_cannot_be_read_begins_no_cluster() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().join("home"));
        home.create().expect("folders");
        let missing = directory.path().join("backup");
        let args = UpArgs {
            runtime: Some(Runtime::Sim),
            gateway_port: Some(0),
            restore: Some(missing.clone()),
            ..UpArgs::default()
        };
        let error = prepare(&args, &home).expect_err("there is no such file").to_string();
        assert_eq!(error, format!("--restore: cannot read {}", missing.display()));
        assert!(!home.spec().exists(), "the next start would begin without the backup");
    }

    #[test]
    fn large_cluster_gets_a_larger_quota_and_slow_heartbeats_unless_its_grace_period_is_short() {
        for (nodes, node_grace_ms, expected) in
            [(1_000, None, (10_000, false)), (1_001, None, (50_000, true)), (1_001, Some(10_000), (10_000, false))]
        {
            let mut spec = ClusterSpec::new("c".to_owned());
            let args = UpArgs { runtime: Some(Runtime::Sim), nodes: Some(nodes), node_grace_ms, ..UpArgs::default() };
            spec.change(&args, |port| port).expect("a valid size");
            spec.change(&UpArgs::default(), |port| port).expect("no change");
            let is_slow =
                sim_process(&spec, &Home::at("/home".into())).arguments.join(" ").contains("--heartbeat-interval=10s");
            assert_eq!((spec.node_grace_ms, is_slow), expected);
            assert_eq!(spec.settings.store_quota_bytes, (nodes > 1_000).then_some(3 << 30));
        }
    }
}
