//! The `kubus-gateway` command: flags, startup and shutdown.

use crate::dashboard::Sessions;
use crate::tls::serving::{ServingCertificate, ServingFiles};
use crate::{Gateway, listen, tls};
use anyhow::Context;
use clap::Parser;
use futures::future::LocalBoxFuture;
use kubus_client::{Bus, Credentials, ShortcutSlot, metrics, use_shortcut};
use kubus_os::{open_files, panics};
use kubus_proto::time_span::Unit;
use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Default lifetime of a serving certificate: one year.
const CERTIFICATE_LIFE_S: u64 = 365 * 24 * 3_600;

const EXAMPLES: &str = "\
Examples:
  # Serve on port 6443, with a certificate that is also valid for api.example.com
  kubus-gateway --credentials gateway-1.json --listen 0.0.0.0:6443 \\
    --authority ca.crt --authority-key ca.key \\
    --certificate gateway-1.crt --key gateway-1.key --name api.example.com";

/// Serve the Kubernetes API over HTTPS for kubectl, Helm and client libraries
///
/// The gateway terminates TLS and forwards requests to the API servers over NATS. It is stateless, so a cluster can run
/// several. `kubus up` normally runs one inside the API server instead.
#[derive(Debug, Parser)]
#[command(name = "kubus-gateway", version, after_help = EXAMPLES)]
struct Arguments {
    /// NATS credentials file of this gateway
    #[arg(long, value_name = "FILE")]
    credentials: PathBuf,
    /// Address and port to listen on (repeatable)
    #[arg(long, value_name = "ADDRESS:PORT", required = true)]
    listen: Vec<SocketAddr>,
    /// Also listen on this IPv4 address and port, which the host has only at times
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen_floating: Option<SocketAddrV4>,
    /// Cluster CA certificate, used to verify client certificates
    #[arg(long, value_name = "FILE")]
    authority: PathBuf,
    /// Cluster CA private key, used to issue the serving certificate and to seal dashboard sessions
    #[arg(long, value_name = "FILE")]
    authority_key: PathBuf,
    /// Serving certificate; created if missing and reloaded when the file changes
    #[arg(long, value_name = "FILE")]
    certificate: PathBuf,
    /// Private key of the serving certificate
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Additional DNS name or IP address for the serving certificate (repeatable)
    #[arg(long, value_name = "NAME")]
    name: Vec<String>,
    /// Lifetime of serving certificates that the gateway issues
    #[arg(long, value_name = "SECONDS", default_value_t = CERTIFICATE_LIFE_S, value_parser = Unit::SECONDS.parser())]
    certificate_life_s: u64,
    /// Maximum concurrent client connections; at the limit, a new connection evicts the one that has been idle longest
    #[arg(long, value_name = "COUNT", default_value_t = kubus_http::DEFAULT_CONNECTION_LIMIT)]
    connections: usize,
}

/// Runs `kubus-gateway` with the arguments of this process.
pub fn main() -> anyhow::Result<()> {
    kubus_os::process::run_server("info", Box::pin(run(Arguments::parse(), ShortcutSlot::default())))
}

/// Runs a gateway inside an API server's process.
pub fn embedded(flags: Vec<String>, shortcut: ShortcutSlot) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(run(Arguments::parse_from(["kubus-gateway".to_owned()].into_iter().chain(flags)), shortcut))
}

async fn run(arguments: Arguments, shortcut: ShortcutSlot) -> anyhow::Result<()> {
    let credentials = Credentials::load(&arguments.credentials)?;
    tracing::info!(identity = credentials.identity, version = kubus_proto::VERSION, "starting");
    let mut terminate = signal(SignalKind::terminate()).context("cannot install the SIGTERM handler")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot install the SIGINT handler")?;
    let stop = CancellationToken::new();
    let file_limit = open_files::raise_limit().context("cannot raise the open file limit")?;
    let connections = kubus_http::max_connections(arguments.connections, file_limit);

    let sessions = Sessions::load(&arguments.authority, &arguments.authority_key);
    let files = ServingFiles {
        certificate: arguments.certificate,
        key: arguments.key,
        authority: arguments.authority,
        authority_key: arguments.authority_key,
        names: arguments.name,
        life_s: arguments.certificate_life_s,
    };
    let serving = Arc::new(ServingCertificate::start(files).context("cannot load or issue the serving certificate")?);
    let tls = tls::configuration(&serving).context("cannot configure TLS")?;
    let mut sockets = Vec::new();
    // A stand-in serves these ports while this gateway restarts, so that the host keeps the floating address.
    let is_shared = arguments.listen_floating.is_some();
    for address in arguments.listen {
        sockets.push(listen::bind(address, is_shared).with_context(|| format!("cannot listen on {address}"))?);
        tracing::info!(%address, "listening");
    }
    if let Some(address) = arguments.listen_floating {
        sockets.push(listen::bind_floating(address).with_context(|| format!("cannot listen on {address}"))?);
    }
    let mut gateway = Gateway::new(stop.clone()).with_certificate(serving.clone());
    match sessions {
        Ok(sessions) => gateway = gateway.with_sessions(sessions),
        // A gateway with a certificate from another CA needs the key for nothing else.
        Err(error) => tracing::warn!(%error, "cannot read --authority-key; dashboard sign-in is disabled"),
    }
    tokio::spawn(panics::fatal(serving.clone().watch(stop.clone())));
    let mut connecting = tokio::spawn({
        let gateway = gateway.clone();
        async move {
            let bus = Bus::connect_renewing(&credentials, &arguments.credentials).await;
            use_shortcut(&bus, shortcut);
            kubus_client::connection::monitor_path(&bus).await;
            gateway.connected(bus.clone());
            metrics::serve(bus, gateway.metrics().registry()).await;
        }
    });
    let mut serving = tokio::spawn(listen::serve(sockets, tls, gateway, connections));
    let failure = tokio::select! {
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
        ended = &mut serving => Some(format!("the HTTPS server exited unexpectedly: {ended:?}")),
        ended = &mut connecting => Some(format!("the NATS connection closed: {ended:?}")),
    };
    tracing::info!("stopping");
    connecting.abort();
    stop.cancel();
    match failure {
        Some(failure) => anyhow::bail!(failure),
        None => serving.await.context("the HTTPS server failed"),
    }
}
