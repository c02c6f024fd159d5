//! The `kubus-ingress` command: flags, startup and shutdown.

use crate::access_log::AccessLog;
use crate::certificates::{self, Certificates};
use crate::controller::Controller;
use crate::handover::Handover;
use crate::listener::Listener;
use crate::metrics::Metrics;
use crate::ports::Ports;
use crate::proxy::{Front, Proxy, Workers};
use crate::proxy_protocol::TrustedProxies;
use crate::record::Recorder;
use crate::served::Store;
use crate::table::Table;
use anyhow::Context;
use arc_swap::ArcSwap;
use clap::Parser;
use kubus_client::{Bus, Credentials, metrics};
use kubus_http::ConnectionLimit;
use kubus_os::open_files;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long the connections may stay open after a successor has taken the ports. The same as in ingress-nginx.
const RETIREMENT_LIMIT: Duration = Duration::from_secs(240);

const EXAMPLES: &str = "\
Examples:
  # Serve on ports 80 and 443 of all addresses
  kubus-ingress --credentials ingress-1.json

  # Use unprivileged ports and print the access log
  kubus-ingress --credentials ingress-1.json --http-port 8080 --https-port 8443 --access-log -";

/// Route external HTTP and HTTPS traffic to pods according to Ingresses and Gateway API routes
///
/// The ports are open only while an Ingress or a Gateway needs them. A cluster can run several controllers.
/// `kubus up` normally starts them.
#[derive(Debug, Parser)]
#[command(name = "kubus-ingress", version, after_help = EXAMPLES)]
struct Arguments {
    /// NATS credentials file of this controller
    #[arg(long, value_name = "FILE")]
    credentials: PathBuf,
    /// IP address to listen on; the default is all addresses of the host
    #[arg(long, value_name = "IP", default_value = "::")]
    address: IpAddr,
    /// Port for HTTP
    #[arg(long, value_name = "PORT", default_value_t = 80)]
    http_port: u16,
    /// Port for HTTPS
    #[arg(long, value_name = "PORT", default_value_t = 443)]
    https_port: u16,
    /// Load balancers whose connections begin with a header of the PROXY protocol; may be repeated
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    proxy_protocol_from: Vec<ipnet::IpNet>,
    #[command(flatten)]
    front: Front,
    /// Keep the served certificates in this encrypted file, so that a host's previous one survives a restart
    #[arg(long, value_name = "FILE", requires = "certificate_store_key")]
    certificate_store: Option<PathBuf>,
    /// The key of that file; it is created if it is missing
    #[arg(long, value_name = "FILE", requires = "certificate_store")]
    certificate_store_key: Option<PathBuf>,
    /// Write an access log to this file, or to standard output with `-`
    #[arg(long, value_name = "FILE")]
    access_log: Option<PathBuf>,
    /// Store each route's request counts here: archive/usage/routes in the data directory of this host's node agent
    #[arg(long, value_name = "DIR")]
    route_store: Option<PathBuf>,
    /// Take over the ports of the controller that listens on this Unix socket, and then listen on it; its directory must be private
    #[arg(long, value_name = "FILE")]
    handover_socket: Option<PathBuf>,
    /// Maximum concurrent client connections; at the limit, a new connection evicts the one that has been idle longest
    #[arg(long, value_name = "COUNT", default_value_t = kubus_http::DEFAULT_CONNECTION_LIMIT)]
    connections: usize,
}

/// Runs `kubus-ingress` with the arguments of this process.
pub fn main() -> anyhow::Result<()> {
    kubus_os::panics::fatal_in_threads(&["access-log", "route-store"]);
    kubus_os::process::run_server("info", Box::pin(run()))
}

async fn run() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let credentials = Credentials::load(&arguments.credentials)?;
    if nix::unistd::geteuid().is_root()
        && let Err(error) = nix::unistd::setegid(kubus_proto::INGRESS_GROUP.into())
    {
        tracing::warn!(%error, "cannot change the group; NetworkPolicies on other hosts cannot admit this controller");
    }
    tracing::info!(identity = credentials.identity, version = kubus_proto::VERSION, "starting");
    let mut terminate = signal(SignalKind::terminate()).context("cannot install the SIGTERM handler")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot install the SIGINT handler")?;
    let file_limit = open_files::raise_limit().context("cannot raise the open file limit")?;
    // Each client connection may need a second file descriptor for its backend connection.
    let max = kubus_http::max_connections(2 * arguments.connections, file_limit) / 2;

    let log = arguments.access_log.as_deref().map(AccessLog::start).transpose()?;
    let metrics = Arc::new(Metrics::new(log.as_ref().map(|log| log.lost.clone())));
    if let Some(directory) = arguments.route_store.clone() {
        let metrics = metrics.clone();
        let thread = std::thread::Builder::new().name("route-store".to_owned());
        thread
            .spawn(move || metrics.traffic.store(&directory))
            .context("cannot start the thread that stores requests")?;
    }
    let table = Arc::new(ArcSwap::from_pointee(Table::default()));
    let certificates = Arc::new(Certificates::new(table.clone()).context("cannot create the default TLS certificate")?);
    let tls = certificates::configuration(certificates.clone()).context("cannot configure TLS")?;
    let stop = CancellationToken::new();
    let records = Recorder { metrics: metrics.clone(), log };
    let workers = Workers::start().context("cannot start the worker threads")?;
    let proxy =
        Proxy::new(table.clone(), records, arguments.https_port, stop.clone(), workers, arguments.front.clone());
    let (places, connections) = (Arc::new(ConnectionLimit::new(max.max(1))), TaskTracker::new());

    let listener = |port, tls| {
        let (proxy, places, connections) = (proxy.clone(), places.clone(), connections.clone());
        Listener { address: SocketAddr::new(address(arguments.address), port), tls, proxy, places, connections }
    };
    let proxies = TrustedProxies(arguments.proxy_protocol_from.as_slice().into());
    let ports = Ports::new(listener(arguments.http_port, None), listener(arguments.https_port, Some(tls)), proxies);
    let handover = arguments.handover_socket.as_deref().map(Handover::new).transpose();
    let handover = handover.context("cannot open the directory of --handover-socket")?;
    let following = async {
        let bus = Bus::connect_renewing(&credentials, &arguments.credentials).await;
        tracing::info!(servers = bus.servers(), "connected to NATS");
        let files = arguments.certificate_store.clone().zip(arguments.certificate_store_key.clone());
        let store = files.map(|(file, key_file)| Store { file, key_file });
        let redirects_to_https = arguments.front.https_redirect;
        let controller = Controller { table, certificates, ports, handover, store, redirects_to_https };
        // The successor has the same identity, and responds in this one's place.
        let scrapes = async {
            tokio::select! {
                _ = metrics::serve(bus.clone(), metrics.registry()) => {}
                () = proxy.retired().wait() => {}
            }
        };
        tokio::join!(controller.run(bus.clone()), scrapes);
    };
    let retirement = async {
        proxy.retired().wait().await;
        let finished = async {
            // A connection starts its tunnel before it ends.
            for tasks in [&connections, proxy.tunnels()] {
                tasks.close();
                tasks.wait().await;
            }
        };
        _ = tokio::time::timeout(RETIREMENT_LIMIT, finished).await;
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = retirement => {}
        () = following => anyhow::bail!("the NATS connection closed"),
    }
    tracing::info!("stopping");
    stop.cancel();
    kubus_http::drain(&connections).await;
    Ok(())
}

/// Falls back from `::` to `0.0.0.0` on a host without IPv6.
fn address(wanted: IpAddr) -> IpAddr {
    let has_six = std::net::UdpSocket::bind((wanted, 0)).is_ok();
    if wanted.is_unspecified() && !has_six { IpAddr::from([0, 0, 0, 0]) } else { wanted }
}
