//! Probes the link from this host to a control plane: each port, and whether full-size packets cross.

use crate::config::spec::GATEWAY_PORT;
use futures::future::join_all;
use kubus_http::client::{ClientBuilder, Redirects, Timeout};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Of each step. It is long enough for two lost SYNs.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// Unless a small exchange is this fast, a large one may have failed for load or random loss.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(1);
/// Random loss rarely stalls this many connections at once.
const LARGE_ATTEMPTS: usize = 3;
/// Fills a packet, also on a network with jumbo frames.
pub const LARGE_BYTES: usize = 9_000;

/// The result of probing one port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Open,
    /// The kernel accepted the connection, but no process read it.
    Hung,
    Refused,
    TimedOut,
    NoRoute,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub to: IpAddr,
    pub ports: Vec<(u16, Outcome)>,
    pub loses_large_packets: bool,
}

impl Link {
    pub async fn probe(to: IpAddr, ports: &[u16], ca: &str) -> Self {
        let probe_port = |port: u16| async move {
            let address = SocketAddr::new(to, port);
            let outcome = exchange(address).await;
            let is_gateway = port == GATEWAY_PORT && outcome == Outcome::Open;
            ((port, outcome), is_gateway && loses_large_packets(address, ca).await)
        };
        let (ports, losses): (_, Vec<bool>) = join_all(ports.iter().copied().map(probe_port)).await.into_iter().unzip();
        Self { to, ports, loses_large_packets: losses.contains(&true) }
    }

    pub fn works(&self) -> bool {
        !self.loses_large_packets && self.ports.iter().all(|(_, outcome)| *outcome == Outcome::Open)
    }
}

pub async fn connect(address: SocketAddr) -> Result<TcpStream, Outcome> {
    match timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Err(Outcome::Refused),
        Ok(Err(_)) => Err(Outcome::NoRoute),
        Err(_) => Err(Outcome::TimedOut),
    }
}

/// Returns when the server greets, or closes its end too. Every server of Kubus does one of these.
pub async fn reaction(mut stream: TcpStream) -> std::io::Result<usize> {
    stream.shutdown().await?;
    stream.read(&mut [0]).await
}

pub async fn exchange(address: SocketAddr) -> Outcome {
    match connect(address).await {
        Ok(stream) => timeout(PROBE_TIMEOUT, reaction(stream)).await.map_or(Outcome::Hung, |_| Outcome::Open),
        Err(outcome) => outcome,
    }
}

/// The gateway returns as much padding as it gets, so this tests both directions.
async fn loses_large_packets(gateway: SocketAddr, ca: &str) -> bool {
    let Ok(builder) = ClientBuilder::direct().trusting(ca.as_bytes()) else { return false };
    let agent = builder.blocking(Timeout::Request(PROBE_TIMEOUT), Redirects::Never);
    let stalls = |_| {
        let agent = agent.clone();
        tokio::task::spawn_blocking(move || {
            let started = std::time::Instant::now();
            let response =
                agent.get(format!("https://{gateway}/livez/ping?padding={}", "0".repeat(LARGE_BYTES))).call();
            let body = response.and_then(|mut response| response.body_mut().read_to_vec());
            // An early error, such as a rejected certificate, has another cause.
            body.is_err() && started.elapsed() > PROBE_TIMEOUT - CONTROL_TIMEOUT
        })
    };
    join_all((0..LARGE_ATTEMPTS).map(stalls)).await.iter().all(|stalls| matches!(stalls, Ok(true)))
        && timeout(CONTROL_TIMEOUT, exchange(gateway)).await == Ok(Outcome::Open)
}
