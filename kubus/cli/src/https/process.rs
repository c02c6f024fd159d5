//! Exec and attach over a WebSocket. Only version 5 of the channel protocol can close stdin, so no other is offered.

use super::HttpsServer;
use super::streams::broken;
use crate::error::{CliError, Result};
use crate::server::{Duplex, StreamReader, StreamWriter};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use kubus_client::stream::Received;
use kubus_gateway::upgrade::channels::{Decoded, ERROR, Protocol};
use kubus_proto::ApiRequest;
use kubus_proto::request::Method;
use kubus_proto::stream::FRAME_BYTES;
use serde_json::Value;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::Role;

const PROTOCOL: Protocol = Protocol { name: "v5.channel.k8s.io", base64: false, status: true, close: true };
/// The channel whose messages close another channel.
const CLOSE: u8 = 255;

type Socket = WebSocketStream<TokioIo<Upgraded>>;

pub(super) async fn open(server: &HttpsServer, request: ApiRequest) -> Result<Duplex> {
    let key = generate_key();
    let headers = [
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", key.as_str()),
        ("sec-websocket-protocol", PROTOCOL.name),
    ];
    let connection = server.upgrade(&ApiRequest { method: Method::Get, ..request }, &headers).await?;
    let (sink, stream) = WebSocketStream::from_raw_socket(connection, Role::Client, None).await.split();
    Ok((Box::new(Writer(sink)), Box::new(Reader(stream))))
}

struct Writer(SplitSink<Socket, Message>);

impl StreamWriter for Writer {
    fn send(&mut self, channel: u8, data: Bytes) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            for chunk in data.chunks(FRAME_BYTES) {
                self.0.send(PROTOCOL.encode(channel, chunk)).await.map_err(broken)?;
            }
            Ok(())
        })
    }

    fn close(&mut self, channel: u8) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.0.send(PROTOCOL.encode(CLOSE, &[channel])).await.map_err(broken) })
    }

    fn end(mut self: Box<Self>) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move { self.0.close().await.map_err(broken) })
    }
}

struct Reader(SplitStream<Socket>);

impl StreamReader for Reader {
    fn next(&mut self) -> BoxFuture<'_, Result<Received>> {
        Box::pin(async move {
            while let Some(message) = self.0.next().await {
                match PROTOCOL.decode(message.map_err(broken)?) {
                    Decoded::Data { data, .. } if data.is_empty() => {}
                    Decoded::Data { channel: ERROR, data } => return exit(&data),
                    Decoded::Data { channel, data } => return Ok(Received::Data { channel, data }),
                    Decoded::Close { channel } => return Ok(Received::Close { channel }),
                    Decoded::Nothing => {}
                }
            }
            // Without a status, the process did not necessarily succeed.
            Err(broken("the stream ended without an exit status"))
        })
    }
}

/// The end of a process, from the `Status` on the error channel.
fn exit(data: &[u8]) -> Result<Received> {
    let status: Value = serde_json::from_slice(data).unwrap_or_default();
    if status["status"] == "Success" {
        return Ok(Received::End { exit_code: Some(0) });
    }
    let mut causes = status["details"]["causes"].as_array().into_iter().flatten();
    match causes.find(|cause| cause["reason"] == "ExitCode").and_then(|cause| cause["message"].as_str()?.parse().ok()) {
        Some(code) => Ok(Received::End { exit_code: Some(code) }),
        None => Err(CliError::message(status["message"].as_str().map_or(String::from_utf8_lossy(data), Into::into))),
    }
}
