//! WebSocket port-forward as clients other than kubectl use it. The query lists the ports, and each port has a data
//! channel and an error channel.

use super::StreamOpener;
use super::channels::{Decoded, PROTOCOLS as CHANNELS, Protocol};
use super::draining::unless_stalled;
use super::web_socket::{self, Incoming, Messages};
use bytes::Bytes;
use futures::future::join_all;
use hyper::upgrade::Upgraded;
use kubus_client::stream::{Received, StreamReceiver, StreamSender};
use kubus_proto::path::query_pairs;
use kubus_proto::stream::channel;
use kubus_proto::{ApiError, Reason};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Maximum ports per WebSocket. Channel numbers are one byte.
const PORTS_LIMIT: usize = 64;
/// Messages per port that may be queued for the node before the socket stops being read.
const MESSAGES_LIMIT: usize = 16;

/// Supported subprotocols; the first is the default. None of them can close a single channel.
pub static PROTOCOLS: [&Protocol; 4] = [&CHANNELS[4], &CHANNELS[5], &CHANNELS[0], &CHANNELS[1]];

/// Parses the ports in a query: `ports=80&ports=443` or `ports=80,443`.
pub fn ports(query: &str) -> Result<Vec<u16>, ApiError> {
    let bad = |message: String| ApiError::new(Reason::BadRequest, message);
    let mut all = Vec::new();
    for (_, value) in query_pairs(query).into_iter().filter(|(key, _)| key == "ports" || key == "port") {
        for text in value.split(',') {
            let port = text.trim().parse().ok().filter(|port: &u16| *port > 0);
            all.push(port.ok_or_else(|| bad(format!("{text:?} is not a valid port number")))?);
        }
    }
    match all.len() {
        0 => Err(bad("query parameter \"port\" is required".to_owned())),
        count if count > PORTS_LIMIT => {
            Err(bad(format!("too many ports: {count} requested, the limit is {PORTS_LIMIT}")))
        }
        _ => Ok(all),
    }
}

/// Forwards the ports until the client has disconnected and its data is delivered.
pub async fn serve(upgraded: Upgraded, protocol: &'static Protocol, ports: Vec<u16>, opener: Arc<StreamOpener>) {
    let (socket, disconnected) = web_socket::draining_socket(upgraded).await;
    web_socket::serve(socket, |incoming, messages| {
        run_session(protocol, ports, opener, incoming, messages, &disconnected)
    })
    .await;
}

async fn run_session(
    protocol: &'static Protocol,
    ports: Vec<u16>,
    opener: Arc<StreamOpener>,
    mut incoming: Incoming,
    messages: Messages,
    disconnected: &CancellationToken,
) -> Incoming {
    // The first message on each channel is its port number.
    for (channel, port) in (0u8..).step_by(2).zip(&ports) {
        for channel in [channel, channel + 1] {
            if messages.send(protocol.encode(channel, &port.to_le_bytes())).await.is_err() {
                return incoming;
            }
        }
    }
    let (mut queues, mut forwards) = (Vec::new(), Vec::new());
    for (channel, port) in (0u8..).step_by(2).zip(&ports) {
        let (queue, input) = mpsc::channel(MESSAGES_LIMIT);
        queues.push(queue);
        forwards.push(forward(protocol, channel, *port, &opener, input, messages.clone(), disconnected));
    }
    drop(messages);
    let reading = async {
        while let Some(message) = incoming.next().await {
            if let Decoded::Data { channel, data } = protocol.decode(message)
                && channel % 2 == 0
                && let Some(queue) = queues.get(usize::from(channel / 2))
            {
                // Data for a closed port is dropped.
                let _ = queue.send(data).await;
            }
        }
        // Each forward ends once its queue is empty.
        drop(queues);
        disconnected.cancel();
        std::future::pending().await
    };
    tokio::select! {
        () = reading => {}
        _ = join_all(forwards) => {}
    }
    incoming
}

/// Connects to one port and relays data until either side closes.
async fn forward(
    protocol: &'static Protocol,
    channel: u8,
    port: u16,
    opener: &StreamOpener,
    mut input: mpsc::Receiver<Bytes>,
    messages: Messages,
    disconnected: &CancellationToken,
) {
    let (mut sender, mut receiver): (StreamSender, StreamReceiver) = match opener.port(port).await {
        Ok(bus) => bus,
        Err(failure) => {
            let text = format!("error forwarding port {port} to pod {}, uid : {failure}", opener.pod());
            let _ = messages.send(protocol.encode(channel + 1, text.as_bytes())).await;
            return;
        }
    };
    let up = async {
        while let Some(data) = input.recv().await {
            match unless_stalled(disconnected, sender.send(channel::STDIN, data)).await {
                Some(Ok(())) => {}
                // The other direction still has the pod's last data.
                Some(Err(_)) => std::future::pending().await,
                None => return,
            }
        }
    };
    let down = async {
        loop {
            match receiver.next().await {
                Ok(Received::Data { .. }) if disconnected.is_cancelled() => {}
                Ok(Received::Data { data, .. }) => {
                    if messages.send(protocol.encode(channel, &data)).await.is_err() {
                        return;
                    }
                }
                // The pod closed the connection. This protocol can signal that only by closing the WebSocket.
                Ok(Received::Close { .. } | Received::End { .. }) | Err(_) => return,
            }
        }
    };
    tokio::select! {
        () = down => {}
        () = up => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_from_the_query() {
        for (query, expected) in [
            ("ports=80", Ok(vec![80])),
            ("ports=80&ports=443", Ok(vec![80, 443])),
            ("ports=80,443", Ok(vec![80, 443])),
            ("", Err("query parameter \"port\" is required")),
            ("ports=0", Err("\"0\" is not a valid port number")),
            ("ports=http", Err("\"http\" is not a valid port number")),
        ] {
            let got = ports(query);
            assert_eq!(
                got.as_ref().map_err(|error| error.message.as_str()),
                expected.as_ref().map_err(|e| *e),
                "{query}"
            );
        }
        let many: Vec<String> = (1..=PORTS_LIMIT + 1).map(|port| port.to_string()).collect();
        assert!(ports(&format!("ports={}", many.join(","))).is_err());
    }
}
