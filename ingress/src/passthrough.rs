//! Forwards a TLS connection to a pod without decrypting it, by the server name in its handshake.

use crate::proxy::CONNECT_TIMEOUT;
use crate::table::Rule;
use rand::seq::IndexedRandom;
use rustls::server::Acceptor;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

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

/// Copies in both directions until both sides close. Without a reachable pod, it closes the connection.
pub async fn forward(mut client: TcpStream, rule: &Rule, stop: &CancellationToken) {
    let split = rule.filters.as_ref().and_then(|filters| filters.split.as_ref());
    let route = &split.and_then(|split| split.by_weight(rand::random())).map_or(rule, |chosen| chosen).route;
    let pods: Vec<SocketAddr> = route.backends.choose_multiple(&mut rand::rng(), ATTEMPTS).copied().collect();
    for address in pods {
        if let Ok(Ok(mut pod)) = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            _ = pod.set_nodelay(true);
            stop.run_until_cancelled(tokio::io::copy_bidirectional(&mut client, &mut pod)).await;
            return;
        }
    }
}
