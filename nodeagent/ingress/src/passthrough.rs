//! Forwards the connections of TLSRoutes to pods, by the server name in their handshakes.

use crate::backend_stream::PodConnector;
use crate::backend_tls::BackendTls;
use crate::proxy::{CONNECT_TIMEOUT, Proxy};
use crate::table::Rule;
use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::server::Acceptor;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::TcpStream;
use tower::Service;

/// The largest ClientHello, and how long it may take to arrive.
const HELLO_LIMIT_BYTES: usize = 16 << 10;
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// A peek does not wait for the rest of a ClientHello, so it is repeated at this interval.
const PEEK_INTERVAL: Duration = Duration::from_millis(20);
/// The pods that a connection tries.
const ATTEMPTS: usize = 3;

/// The name in the ClientHello, which stays unread; empty if there is none.
pub async fn server_name(stream: &TcpStream) -> io::Result<String> {
    let (mut buffer, mut known) = (vec![0; HELLO_LIMIT_BYTES], 0);
    let mut acceptor = Acceptor::default();
    let read = async {
        loop {
            let length = stream.peek(&mut buffer).await?;
            let mut new = &buffer[std::mem::replace(&mut known, length)..length];
            while !new.is_empty() {
                acceptor.read_tls(&mut new)?;
                match acceptor.accept() {
                    Ok(None) => {}
                    Ok(Some(hello)) => {
                        return Ok(hello.client_hello().server_name().unwrap_or_default().trim_end_matches('.').into());
                    }
                    // The handshake that follows sends the alert.
                    Err(_) => return Ok(String::new()),
                }
            }
            if length == 0 || length == HELLO_LIMIT_BYTES {
                return Err(io::ErrorKind::InvalidData.into());
            }
            tokio::time::sleep(PEEK_INTERVAL).await;
        }
    };
    tokio::time::timeout(HELLO_TIMEOUT, read).await?
}

/// The pods that one connection tries.
pub struct Pods<'a> {
    addresses: &'a [SocketAddr],
    tls: Option<&'a BackendTls>,
}

impl<'a> Pods<'a> {
    /// Chooses a backend by weight; `None` if it has no pods.
    pub fn of(rule: &'a Rule) -> Option<Self> {
        let split = rule.filters.as_ref().and_then(|filters| filters.split.as_ref());
        let chosen = split.and_then(|split| split.by_weight(rand::random())).map_or(rule, |chosen| chosen);
        let addresses = &chosen.route.backends[..];
        let tls = chosen.filters.as_ref().and_then(|filters| filters.backend_tls.as_deref());
        (!addresses.is_empty()).then_some(Self { addresses, tls })
    }

    /// Copies in both directions until both sides close. Without a reachable pod, it closes the connection.
    pub async fn forward(self, mut client: impl AsyncRead + AsyncWrite + Unpin, proxy: &Proxy) {
        let seed = rand::random::<u32>() as usize;
        let mut tried = Vec::new();
        for attempt in 0..ATTEMPTS {
            let chosen = match attempt {
                0 => proxy.choose_backend(self.addresses, &tried, seed),
                _ => proxy.choose_reachable(self.addresses, &mut tried, seed).await,
            };
            let Some(address) = chosen else { return };
            if let Ok(Some(mut pod)) = tokio::time::timeout(CONNECT_TIMEOUT, connect(address, self.tls)).await {
                proxy.stopping().run_until_cancelled(copy_bidirectional(&mut client, &mut pod)).await;
                return;
            }
            proxy.avoid_backend(address);
            tried.push(address);
        }
    }
}

trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Duplex for S {}

async fn connect(address: SocketAddr, tls: Option<&BackendTls>) -> Option<Box<dyn Duplex>> {
    let Some(tls) = tls else {
        let pod = PodConnector::new(address).call(Uri::default()).await.ok()?;
        return Some(Box::new(pod.into_inner()));
    };
    // The connector has its address and name, and reads only the scheme.
    let mut connector = tls.connector(address, false).ok()?;
    let pod = connector.call(Uri::from_static("https://pod")).await.ok()?;
    Some(Box::new(TokioIo::new(pod)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::{self, Certificates};
    use crate::metrics::Metrics;
    use crate::record::Recorder;
    use kubus_http::{Activity, ConnectionLimit, tls_handshake};
    use socket2::{SockFilter, SockRef};
    use std::sync::Arc;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    const DEADLINE: Duration = Duration::from_secs(25);
    /// A pod that drops packets before its own are acknowledged retransmits them, which a dead host would not.
    const DELAYED_ACK: Duration = Duration::from_millis(500);

    /// Forwards a connection to a pod whose host dies after the first byte.
    async fn forward_to_dying_host(tls: Option<&BackendTls>) {
        let records = Recorder { metrics: Arc::new(Metrics::new(None)), log: None };
        let proxy =
            Proxy::new(Arc::default(), records, 443, Default::default(), Default::default(), Default::default());
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let addresses = [listener.local_addr().expect("an address")];
        let (mut client, accepted) = tokio::io::duplex(64);
        client.write_u8(1).await.expect("written");
        let pod = async {
            let (stream, peer) = listener.accept().await.expect("a connection");
            let socket = SockRef::from(&stream).try_clone().expect("a duplicate");
            let mut stream: Box<dyn Duplex> = Box::new(stream);
            if tls.is_some() {
                let served = Arc::new(Certificates::new(Arc::default()).expect("a certificate"));
                let configuration = certificates::configuration(served).expect("valid");
                let (activity, limit) = (Activity::new(), ConnectionLimit::new(1));
                stream = Box::new(tls_handshake(stream, peer, configuration, &activity, &limit).await.expect("TLS"));
            }
            stream.read_u8().await.expect("the first byte");
            tokio::time::sleep(DELAYED_ACK).await;
            const RETURN: u16 = 6;
            socket.attach_filter(&[SockFilter::new(RETURN, 0, 0, 0)]).expect("all packets are dropped");
            client.write_u8(2).await.expect("written");
            // Keeps it open.
            socket
        };
        tokio::join!(Pods { addresses: &addresses, tls }.forward(accepted, &proxy), pod);
    }

    #[tokio::test]
    async fn connection_to_a_dead_host_is_closed_with_and_without_backend_tls() {
        let tls = BackendTls {
            secret: None,
            client: None,
            verifies: false,
            name: "pod".to_owned(),
            sends_name: true,
            alternative_names: Vec::new(),
        };
        let both = futures::future::join(forward_to_dying_host(None), forward_to_dying_host(Some(&tls)));
        tokio::time::timeout(DEADLINE, both).await.expect("both connections end");
    }
}
