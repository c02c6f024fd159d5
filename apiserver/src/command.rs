//! `kubus-apiserver`: one replica of the API server.

use crate::aggregation::Aggregation;
use crate::audit::policy::Policy;
use crate::audit::{Auditor, FileLimits};
use crate::authenticate::jws::SigningKey;
use crate::authenticate::tokens::Tokens;
use crate::backup::offline::{self, Offline};
use crate::backup::schedule::Schedule;
use crate::pipeline::{Api, JoinHandler};
use crate::server::{BusStreams, Server};
use crate::tasks::{api_service_availability, crd_finalizer, event_ttl, quota_status};
use crate::usage::{self, UsageBoard};
use crate::{bootstrap, monitor};
use anyhow::Context;
use clap::Parser;
use kubus_client::metrics::{self, Registry};
use kubus_client::{Bus, Credentials, open_files};
use kubus_storage::encryption::Keyring;
use kubus_storage::raft::{self, RaftOptions, Safeguards};
use kubus_storage::store::{Consensus, Place};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// What is logged where `KUBUS_LOG` does not say: Raft tells every vote and message at `info`.
const LOG_FILTER: &str = "info,openraft=warn";

/// The API server of a Kubus cluster, one replica of several.
#[derive(Debug, Parser)]
#[command(name = "kubus-apiserver", version)]
struct Arguments {
    /// File that lets this replica onto the bus.
    #[arg(long, value_name = "FILE")]
    credentials: PathBuf,
    /// Raft id of this replica, never used by another one before.
    #[arg(long)]
    id: u64,
    /// Raft ids of all replicas of a new cluster; an existing one knows its own. Without them this replica waits until the
    /// others take it in.
    #[arg(long, value_delimiter = ',')]
    members: Vec<u64>,
    /// Keys that vouch for everybody on the bus, with what all control planes share beside them: lets other hosts join.
    #[arg(long, value_name = "FILE")]
    bus_authority: Option<PathBuf>,
    /// How long the renewed tokens of nodes are valid.
    #[arg(long, value_name = "SECONDS", default_value_t = kubus_proto::credentials::LIFETIME_S)]
    credential_lifetime: u64,
    /// Key that signs the tokens of service accounts (ECDSA P-256, PKCS#8, PEM), the same for all replicas. Without it
    /// tokens are good for this replica alone, and until it ends.
    #[arg(long, value_name = "FILE")]
    service_account_key: Option<PathBuf>,
    /// Backup that a new cluster begins with; a store that holds something already stays as it is.
    #[arg(long, value_name = "FILE", requires = "members")]
    restore: Option<PathBuf>,
    /// Folder for everything this replica keeps.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// EncryptionConfiguration: which objects are encrypted on the disk, and the keys. The same for all replicas, and
    /// best kept apart from the data folder.
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
    /// Service addresses of a new cluster; an existing one keeps its own.
    #[arg(long, value_name = "CIDR", default_value_t = kubus_proto::network::DEFAULT_SERVICE_CIDR)]
    service_cidr: ipnet::Ipv4Net,
    /// Range of second addresses for services of a new cluster, which makes it dual-stack; an existing one stays as it is.
    #[arg(long, value_name = "CIDR")]
    service_ipv6_cidr: Option<ipnet::Ipv6Net>,
    /// How long events are kept after they were last written, in seconds; 0 for ever.
    #[arg(long, value_name = "SECONDS", default_value_t = 3_600)]
    event_ttl: u64,
    #[command(flatten)]
    audit: AuditArguments,
    #[command(flatten)]
    safeguards: Safeguards,
    #[command(flatten)]
    backups: Schedule,
}

/// The audit log, with the flags of kube-apiserver.
#[derive(Debug, clap::Args)]
struct AuditArguments {
    /// Audit policy: how much is noted of which request.
    #[arg(long, value_name = "FILE", requires = "audit_log_path")]
    audit_policy_file: Option<PathBuf>,
    /// File for the audit log, `-` for standard output.
    #[arg(long, value_name = "FILE", requires = "audit_policy_file")]
    audit_log_path: Option<PathBuf>,
    /// Size in megabytes at which a new file of the audit log begins, 0 for never.
    #[arg(long, value_name = "MB", default_value_t = 100)]
    audit_log_maxsize: u64,
    /// Old files of the audit log that are kept, 0 for all.
    #[arg(long, value_name = "N", default_value_t = 10)]
    audit_log_maxbackup: usize,
    /// Days that old files of the audit log are kept, 0 for ever.
    #[arg(long, value_name = "DAYS", default_value_t = 30)]
    audit_log_maxage: u32,
}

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

/// Runs `kubus-apiserver` with the arguments of this process.
pub fn main() -> anyhow::Result<()> {
    if std::env::args_os().nth(1).is_some_and(|first| first == offline::COMMAND) {
        return Offline::parse_from(std::env::args_os().skip(1)).run();
    }
    kubus_client::process::run(LOG_FILTER, Box::pin(run()))
}

async fn run() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let credentials = Credentials::load(&arguments.credentials)?;
    tracing::info!(id = arguments.id, members = ?arguments.members, version = kubus_proto::VERSION, "starting");
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    if let Err(error) = open_files::raise_limit() {
        tracing::warn!(%error, "the limit of open files stays as it is");
    }
    let bus = tokio::select! {
        bus = Bus::connect_renewing(&credentials, &arguments.credentials) => bus,
        _ = terminate.recv() => return Ok(()),
        _ = interrupt.recv() => return Ok(()),
    };
    let nats = bus.nats().context("the bus is not NATS")?.clone();

    let mut options = RaftOptions::new(arguments.id, arguments.members, &arguments.data_dir, nats.clone());
    options.restore = arguments.restore;
    if let Some(file) = &arguments.encryption_provider_config {
        options.keyring = Arc::new(Keyring::load(file)?);
    }
    let replica = raft::start(options, arguments.safeguards.clone()).await.context("cannot start the store")?;
    let store: Arc<dyn Consensus> = replica.clone();
    let mut api = Api::new(store.clone(), Arc::new(BusStreams(nats.clone()))).with_epoch(arguments.safeguards.epoch);
    if let Some(path) = &arguments.service_account_key {
        let pem = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        let key = SigningKey::from_pem(&pem).with_context(|| format!("cannot use {}", path.display()))?;
        api = api.with_tokens(Tokens::new(key, credentials.certificate_authority.clone()));
    }
    if let Some(file) = &arguments.bus_authority {
        let mut join_handler = JoinHandler::load(file)?;
        join_handler.lifetime = Duration::from_secs(arguments.credential_lifetime);
        // Without it other servers of the API cannot know that it is the API that asks.
        match join_handler.front_proxy() {
            Ok(own) => api = api.with_aggregation(Aggregation::showing(own)),
            Err(error) => tracing::warn!(%error, "other servers of the API will not believe this one"),
        }
        api = api.with_join_handler(join_handler);
    }
    let mut tasks = tokio::task::JoinSet::new();
    let board = Arc::new(UsageBoard::default());
    api = api.with_usage(board.clone());
    tasks.spawn(usage::listen(bus.clone(), board));
    let mut registry = metrics::registry();
    let auditor = arguments.audit.start(&mut registry)?;
    if let Some(auditor) = &auditor {
        api = api.with_auditor(auditor.clone());
    }
    tasks.spawn(bootstrap::run_with(
        api.clone(),
        store.leadership(),
        arguments.service_cidr,
        arguments.service_ipv6_cidr,
    ));
    tasks.spawn(crd_finalizer::run(api.clone(), store.leadership()));
    tasks.spawn(api_service_availability::run(api.clone(), store.leadership()));
    tasks.spawn(quota_status::run(api.clone(), store.leadership()));
    tasks.spawn(api.clone().revoke_removed());
    let event_ttl = Duration::from_secs(arguments.event_ttl);
    tasks.spawn(event_ttl::run(api.clone(), store.leadership(), event_ttl));
    let (latest, members) = tokio::sync::watch::channel(Vec::new());
    tasks.spawn(monitor::run(store.clone(), latest));
    registry.register_collector(Box::new(monitor::Metrics {
        members,
        leadership: store.leadership(),
        store: Place::within(&arguments.data_dir),
        backups: arguments.backups.backup_dir.clone(),
        certificates: arguments.bus_authority.map(|file| file.with_file_name(".")),
    }));
    tasks.spawn(arguments.backups.run(store.clone()));
    let stop = CancellationToken::new();
    let mut serving = tokio::spawn({
        let server = Server::new(nats.clone(), api, &mut registry);
        let (leadership, stop) = (store.leadership(), stop.clone());
        let replica = replica.clone();
        async move {
            // A new member would serve reads from an empty state.
            stop.run_until_cancelled(replica.joined()).await;
            server.serve(leadership, stop).await;
        }
    });
    tasks.spawn(metrics::serve(bus.clone(), Arc::new(registry)));

    let failure = tokio::select! {
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
        reason = replica.failed() => Some(format!("the store cannot go on: {reason}")),
        ended = &mut serving => Some(format!("the server ended: {ended:?}")),
    };
    tracing::info!("stopping");
    tasks.abort_all();
    stop.cancel();
    if let Some(failure) = failure {
        replica.stop().await;
        anyhow::bail!(failure);
    }
    // What has begun is ended while the store still stands; then another replica is asked to lead.
    serving.await.context("the server failed")?;
    if let Some(auditor) = auditor {
        auditor.flush().await;
    }
    replica.shutdown().await;
    // Answers may still be on their way out.
    nats.flush().await.context("cannot send the last answers")
}
