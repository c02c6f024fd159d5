//! `kubus-apiserver`: one replica of the API server.

use crate::aggregation::Aggregation;
use crate::audit::policy::Policy;
use crate::audit::{Auditor, FileLimits};
use crate::authenticate::jws::SigningKey;
use crate::authenticate::oidc::{Oidc, OidcArguments};
use crate::authenticate::tokens::Tokens;
use crate::backup::access::{self, Access};
use crate::backup::export::{self, Export};
use crate::backup::offline::{self, Offline};
use crate::backup::schedule::Schedule;
use crate::denials::Denials;
use crate::pipeline::{Api, JoinHandler};
use crate::quota::{Quota, QuotaArguments};
use crate::server::{BusStreams, Server};
use crate::tasks::{api_service_availability, crd_finalizer, event_ttl, node_leases, quota_status, unready_members};
use crate::usage::{self, UsageCache};
use crate::{bootstrap, history, migrate, monitor, peers};
use anyhow::Context;
use clap::Parser;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use kubus_client::metrics::{self, Registry};
use kubus_client::{Bus, Credentials, ShortcutSlot, duration_flag};
use kubus_os::{open_files, panics};
use kubus_proto::credentials::LIFETIME_S;
use kubus_proto::time_span::Unit;
use kubus_storage::encryption::Keyring;
use kubus_storage::raft::{RaftOptions, Safeguards};
use kubus_storage::start_with;
use kubus_storage::store::{Consensus, StoreDirs};
use kubus_telemetry::NatsNodes;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The default of `KUBUS_LOG`. openraft logs every vote and message at `info`.
const LOG_FILTER: &str = "info,openraft=warn";

/// How long a failed API server waits for its store to close. The disk may hang.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

const EXAMPLES: &str = "Examples:
  # Start the first replica of a new three-member cluster
  kubus-apiserver --credentials apiserver-1.json --id 1 --members 1,2,3 --data-dir /var/lib/kubus/1

  # Start a replica that waits to be added to an existing cluster
  kubus-apiserver --credentials apiserver-4.json --id 4 --data-dir /var/lib/kubus/4

  # Verify a backup file
  kubus-apiserver backup cluster.backup";

/// Run one replica of the Kubus API server
#[derive(Debug, Parser)]
#[command(name = "kubus-apiserver", version, after_help = EXAMPLES)]
struct Arguments {
    /// NATS credentials file of this replica
    #[arg(long, value_name = "FILE")]
    credentials: PathBuf,
    /// Raft ID of this replica; it must never have been used by another one
    #[arg(long)]
    id: u64,
    /// Raft IDs of all replicas of a new cluster; ignored by an existing one. If omitted, this replica waits to be
    /// added to a cluster
    #[arg(long, value_delimiter = ',')]
    members: Vec<u64>,
    /// NATS operator keys, in the directory of the files that control planes share; enables other hosts to join
    #[arg(long, value_name = "FILE")]
    bus_authority: Option<PathBuf>,
    /// Lifetime of renewed node tokens [default: 365d]
    #[arg(long, value_name = "DURATION", value_parser = duration_flag::<u64>("--credential-lifetime", Unit::SECONDS))]
    credential_lifetime: Option<u64>,
    /// Signing key for service account tokens (ECDSA P-256, PKCS#8, PEM), the same on all replicas. If omitted, tokens
    /// are valid only on this replica and until it exits
    #[arg(long, value_name = "FILE")]
    service_account_key: Option<PathBuf>,
    /// Backup to initialize a new cluster from; ignored if the store already has data
    #[arg(long, value_name = "FILE", requires = "members")]
    restore: Option<PathBuf>,
    /// Data directory of this replica
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// EncryptionConfiguration for encryption at rest, the same on all replicas; keep it outside the data directory
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
    /// IPv4 Service CIDR of a new cluster; ignored by an existing one
    #[arg(long, value_name = "CIDR", default_value_t = kubus_proto::network::DEFAULT_SERVICE_CIDR)]
    service_cidr: ipnet::Ipv4Net,
    /// IPv6 Service CIDR, which makes a new cluster dual-stack; ignored by an existing one
    #[arg(long, value_name = "CIDR")]
    service_ipv6_cidr: Option<ipnet::Ipv6Net>,
    /// How long to retain Events after their last update; 0 keeps them forever
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    #[arg(value_parser = duration_flag::<u64>("--event-ttl", Unit::SECONDS))]
    event_ttl: u64,
    #[command(flatten)]
    disabled: bootstrap::built_ins::Disabled,
    #[command(flatten)]
    audit: AuditArguments,
    #[command(flatten)]
    oidc: OidcArguments,
    #[command(flatten)]
    peers: peers::PeerArguments,
    #[command(flatten)]
    safeguards: Safeguards,
    #[command(flatten)]
    backups: Schedule,
    #[command(flatten)]
    history: history::Limits,
    #[command(flatten)]
    quota: QuotaArguments,
    /// Flags of kubus-gateway; with them, this process also serves the API over HTTPS
    #[arg(last = true, value_name = "GATEWAY_FLAGS")]
    gateway: Vec<String>,
}

/// The audit log, with the flags of kube-apiserver.
#[derive(Debug, clap::Args)]
struct AuditArguments {
    /// Audit policy that selects what is logged
    #[arg(long, value_name = "FILE", requires = "audit_log_path")]
    audit_policy_file: Option<PathBuf>,
    /// Audit log file, or `-` for standard output
    #[arg(long, value_name = "FILE", requires = "audit_policy_file")]
    audit_log_path: Option<PathBuf>,
    /// Size in megabytes at which the audit log is rotated; 0 disables rotation
    #[arg(long, value_name = "MB", default_value_t = 100)]
    audit_log_maxsize: u64,
    /// Number of rotated audit logs to retain; 0 retains all
    #[arg(long, value_name = "N", default_value_t = 10)]
    audit_log_maxbackup: usize,
    /// How long to retain rotated audit logs, in whole days; 0 retains them forever
    #[arg(long, value_name = "DURATION", default_value = "30d")]
    #[arg(value_parser = duration_flag::<u32>("--audit-log-maxage", Unit::DAYS))]
    audit_log_maxage: u32,
}

/// Ping interval of the connection for large responses, where a ping may wait behind many megabytes.
const LARGE_RESPONSES_PING: Duration = Duration::from_secs(2);

/// Length of a day.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

impl AuditArguments {
    fn start(&self, registry: &mut Registry) -> anyhow::Result<Option<Arc<Auditor>>> {
        let (Some(policy), Some(path)) = (&self.audit_policy_file, &self.audit_log_path) else { return Ok(None) };
        let limits = FileLimits {
            size_bytes: self.audit_log_maxsize.saturating_mul(1 << 20),
            backup_count: self.audit_log_maxbackup,
            age: DAY * self.audit_log_maxage,
        };
        Ok(Some(Auditor::start(Policy::load(policy)?, path, limits, registry)?))
    }
}

/// Runs a gateway with these flags until the process is told to stop.
pub type Gateway = fn(Vec<String>, ShortcutSlot) -> LocalBoxFuture<'static, anyhow::Result<()>>;

/// Runs `kubus-apiserver` with the arguments of this process. The binary supplies the gateway.
pub fn main(gateway: Gateway) -> anyhow::Result<()> {
    if std::env::args_os().nth(1).is_some_and(|first| first == offline::COMMAND) {
        return Offline::parse_from(std::env::args_os().skip(1)).run();
    }
    if std::env::args_os().nth(1).is_some_and(|first| first == access::COMMAND) {
        return Access::parse_from(std::env::args_os().skip(1)).run();
    }
    if std::env::args_os().nth(1).is_some_and(|first| first == export::COMMAND) {
        return Export::parse_from(std::env::args_os().skip(1)).run();
    }
    let (mut arguments, shortcut) = (Arguments::parse(), ShortcutSlot::default());
    let flags = std::mem::take(&mut arguments.gateway);
    let both = async {
        // While the store is loading, the gateway sends its requests to the other API servers.
        let gateway = async { if flags.is_empty() { Ok(()) } else { gateway(flags, shortcut.clone()).await } };
        futures::try_join!(gateway, run(arguments, shortcut.clone())).map(drop)
    };
    kubus_os::process::run_server(LOG_FILTER, Box::pin(both))
}

/// Wraps a task that returns at once if its flags disable it.
async fn optional(task: impl Future<Output = ()>) {
    task.await;
    std::future::pending().await
}

async fn run(arguments: Arguments, shortcut: ShortcutSlot) -> anyhow::Result<()> {
    let credentials = Credentials::load(&arguments.credentials)?;
    tracing::info!(id = arguments.id, members = ?arguments.members, version = kubus_proto::VERSION, "starting");
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    if let Err(error) = open_files::raise_limit() {
        tracing::warn!(%error, "failed to raise the open file limit");
    }
    let connections = futures::future::join(
        Bus::connect_renewing(&credentials, &arguments.credentials),
        Bus::connect_node(&credentials, &arguments.credentials, LARGE_RESPONSES_PING),
    );
    let (bus, large_responses) = tokio::select! {
        connections = connections => connections,
        _ = terminate.recv() => return Ok(()),
        _ = interrupt.recv() => return Ok(()),
    };
    let nats = bus.nats().context("the bus is not NATS")?.clone();
    let large_responses = large_responses.nats().context("the bus is not NATS")?;

    let mut options = RaftOptions::new(arguments.id, arguments.members, &arguments.data_dir, nats.clone());
    options.restore = arguments.restore;
    if let Some(file) = &arguments.encryption_provider_config {
        options.keyring = Arc::new(Keyring::load(file)?);
    }
    let direct = arguments.peers.listen(&credentials.certificate_authority).await?;
    let replica =
        start_with(options, arguments.safeguards.clone(), direct.clone()).await.context("cannot start the store")?;
    // Not earlier: while the store is opened, a panic in sled means damage, which is reported with its remedy.
    panics::fatal_in_threads(&["store", "sled-io", "audit"]);
    replica.retain_history(arguments.history.into());
    let quota = Quota::set(&replica, arguments.quota);
    let store: Arc<dyn Consensus> = replica.clone();
    let mut api = Api::new(store.clone(), Arc::new(BusStreams(nats.clone()))).with_epoch(arguments.safeguards.epoch);
    api = api.with_checker(nats.clone());
    api = api.with_nodes(Arc::new(NatsNodes { nats: nats.clone(), identity: credentials.identity.clone() }));
    api = api.with_metrics(!arguments.disabled.disable_metrics);
    if let Some(path) = &arguments.service_account_key {
        let pem = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        let key =
            SigningKey::from_pem(&pem).with_context(|| format!("invalid service account key {}", path.display()))?;
        api = api.with_tokens(Tokens::new(key, credentials.certificate_authority.clone()));
    }
    if let Some(file) = &arguments.bus_authority {
        let mut join_handler = JoinHandler::load(file)?;
        join_handler.lifetime = Duration::from_secs(arguments.credential_lifetime.unwrap_or(LIFETIME_S));
        // Without it, aggregated API servers do not trust the user headers.
        match join_handler.front_proxy() {
            Ok(certificate) => api = api.with_aggregation(Aggregation::with_client_certificate(certificate)),
            Err(error) => {
                tracing::warn!(%error, "no front-proxy client certificate; cannot authenticate to aggregated API servers")
            }
        }
        api = api.with_join_handler(join_handler);
    }
    // The process exits when one of these panics or returns.
    let mut tasks = tokio::task::JoinSet::new();
    if !credentials.names_all_servers() {
        tasks.spawn(crate::server::routes::monitor_routes(bus.clone(), Arc::new(nats.clone()), replica.liveness()));
    }
    let denials = Arc::new(Denials::default());
    api = api.with_denials(denials.clone());
    tasks.spawn(denials.share(nats.clone(), arguments.id, {
        let liveness = replica.liveness();
        move || liveness.table().members.iter().copied().collect()
    }));
    if let Some(oidc) = Oidc::new(arguments.oidc)?.map(Arc::new) {
        api = api.with_oidc(oidc.clone());
        tasks.spawn(async move { oidc.refresh_keys().await });
    }
    let usage_cache = Arc::new(UsageCache::default());
    api = api.with_usage(usage_cache.clone());
    tasks.spawn(usage::listen(bus.clone(), usage_cache.clone()));
    tasks.spawn(kubus_client::heartbeat::witness(bus.clone()));
    let mut registry = metrics::registry();
    api = api.with_quota(quota.clone());
    tasks.spawn(quota.clone().log_warnings());
    registry.register_collector(Box::new(quota));
    registry.register_collector(Box::new(peers::Metrics(direct.clone())));
    let auditor = arguments.audit.start(&mut registry)?;
    if let Some(auditor) = &auditor {
        api = api.with_auditor(auditor.clone());
    }
    tasks.spawn(migrate::run(api.for_own_tasks(), arguments.id));
    let system_objects = bootstrap::run_with(
        api.for_own_tasks(),
        store.leadership(),
        arguments.service_cidr,
        arguments.service_ipv6_cidr,
        arguments.disabled,
    );
    tasks.spawn(migrate::precede_namespaces(api.clone()).then(|()| system_objects));
    tasks.spawn(crd_finalizer::run(api.for_own_tasks(), store.leadership()));
    tasks.spawn(api_service_availability::run(api.for_own_tasks(), store.leadership()));
    tasks.spawn(quota_status::run(api.for_own_tasks(), store.leadership()));
    tasks.spawn(node_leases::run(api.for_own_tasks(), store.leadership(), usage_cache));
    tasks.spawn(api.for_own_tasks().revoke_removed());
    let event_ttl = Duration::from_secs(arguments.event_ttl);
    tasks.spawn(optional(event_ttl::run(api.for_own_tasks(), store.leadership(), event_ttl)));
    let (latest, members) = tokio::sync::watch::channel(Vec::new());
    let (changes, unready) = tokio::sync::watch::channel(Default::default());
    tasks.spawn(unready_members::run(api.for_own_tasks(), replica.clone(), changes));
    tasks.spawn(monitor::run(store.clone(), latest, unready));
    registry.register_collector(Box::new(monitor::Metrics {
        members,
        leadership: store.leadership(),
        store: StoreDirs::within(&arguments.data_dir),
        backups: arguments.backups.backup_dir.clone(),
        certificates: arguments.bus_authority.map(|file| file.with_file_name(".")),
    }));
    registry.register_collector(Box::new(monitor::OffsiteMetrics(store.clone())));
    registry.register_collector(Box::new(crate::flow_control::SeatMetrics(store.clone())));
    registry.register_collector(Box::new(crate::flow_control::FlowMetrics(api.flow_control.clone())));
    tasks.spawn(optional(arguments.backups.run(store.clone())));
    let stop = CancellationToken::new();
    let mut serving = tokio::spawn({
        let server = Server::new(nats.clone(), api, &mut registry)
            .following(bus.clone())
            .with_connection_for_large_responses(large_responses.clone());
        let (leadership, stop) = (store.leadership(), stop.clone());
        let replica = replica.clone();
        async move {
            // A new member would serve reads from an empty state.
            stop.run_until_cancelled(replica.joined()).await;
            server.open_shortcuts(&shortcut, replica, direct, stop.clone());
            server.serve(leadership, stop).await;
        }
    });
    tasks.spawn(metrics::serve(bus.clone(), Arc::new(registry)));

    let failure = tokio::select! {
        // Other tasks end because the store failed.
        biased;
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
        reason = replica.failed() => Some(format!("the store failed: {reason}")),
        ended = &mut serving => Some(format!("the request server exited: {ended:?}")),
        Some(ended) = tasks.join_next() => Some(format!("a background task exited: {ended:?}")),
    };
    tracing::info!("stopping");
    tasks.abort_all();
    stop.cancel();
    if let Some(failure) = failure {
        _ = tokio::time::timeout(STOP_TIMEOUT, replica.stop()).await;
        anyhow::bail!(failure);
    }
    // Finish the requests in flight while the store still runs, then transfer leadership.
    serving.await.context("the server failed")?;
    if let Some(auditor) = auditor {
        auditor.flush().await;
    }
    replica.shutdown().await;
    // Responses may still be buffered.
    tokio::try_join!(nats.flush(), large_responses.flush()).map(drop).context("cannot flush the last responses")
}
