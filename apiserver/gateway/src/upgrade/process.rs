//! Exec and attach: connects a client to the standard streams of a process on a node, over WebSocket or SPDY.

use super::channels::{self, Decoded, PROTOCOLS, Protocol};
use super::draining::unless_stalled;
use super::handshake::{self, UpgradeRequest};
use super::web_socket::{self, Incoming, Messages};
use super::{StreamOpener, failure, spawn, spdy_process};
use crate::Gateway;
use crate::gateway::api_request;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::{Request, Response};
use hyper::body::Incoming as RequestBody;
use kubus_client::stream::{Received, StreamReceiver, StreamSender};
use kubus_http::Body;
use kubus_proto::ApiError;
use kubus_proto::path::{is_on, query_pairs};
use kubus_proto::stream::channel;
use kubus_proto::user::OnBehalf;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

/// Output that is discarded while the input of a disconnected client is delivered.
const DISCARD_LIMIT_BYTES: usize = 16 << 20;

/// Input from the client.
#[derive(Debug)]
pub enum FromClient {
    /// Data for stdin.
    Input(Bytes),
    /// The client closed stdin.
    InputEnd,
    /// The new terminal size, as JSON.
    Resize(Bytes),
}

/// The client has disconnected.
#[derive(Clone, Copy, Debug)]
pub struct Disconnected;

/// Sends a process's output to the client.
pub trait ToClient {
    /// Sends data on a channel. Waits while the client is not reading.
    fn output(&mut self, channel: u8, data: Bytes) -> impl Future<Output = Result<(), Disconnected>> + Send;
    /// Sends the exit status, which is the last message.
    fn finish(self, status: &Value) -> impl Future<Output = Result<(), Disconnected>> + Send;
}

/// The streams that the client requested in its query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamOptions {
    /// Forward stdin.
    pub stdin: bool,
    /// Forward stdout.
    pub stdout: bool,
    /// Forward stderr. Always false with a TTY, which merges it into stdout.
    pub stderr: bool,
    /// Allocate a TTY.
    pub tty: bool,
}

impl StreamOptions {
    fn of(query: &str) -> (Self, Vec<String>) {
        let (mut options, mut command) = (Self::default(), Vec::new());
        for (key, value) in query_pairs(query) {
            let flag = is_on(&value);
            match key.as_str() {
                "stdin" => options.stdin = flag,
                "stdout" => options.stdout = flag,
                "stderr" => options.stderr = flag,
                "tty" => options.tty = flag,
                "command" => command.push(value),
                _ => {}
            }
        }
        options.stderr &= !options.tty;
        (options, command)
    }
}

/// Handles a request for the `exec` or `attach` subresource.
pub async fn handle(
    gateway: &Gateway,
    on_behalf: OnBehalf,
    mut request: Request<RequestBody>,
) -> Result<Response<Body>, ApiError> {
    let wanted = handshake::required(&request)?;
    let slot = super::slot()?;
    let opener = StreamOpener::new(gateway, api_request(on_behalf, &request)?)?;
    let (options, command) = StreamOptions::of(&opener.request.query);
    match wanted {
        UpgradeRequest::WebSocket { key, offered } => {
            let protocol = handshake::negotiate(&offered, &PROTOCOLS, |protocol| protocol.name)?;
            let bus = match opener.open().await {
                Ok(bus) => bus,
                Err(error) => return failure(error),
            };
            let upgrade = hyper::upgrade::on(&mut request);
            spawn(gateway, slot, async move {
                let Ok(upgraded) = upgrade.await else { return };
                let (socket, disconnected) = web_socket::draining_socket(upgraded).await;
                web_socket::serve(socket, |incoming, messages| {
                    run_session(bus, options, protocol, incoming, messages, &command, &disconnected)
                })
                .await;
            });
            Ok(handshake::web_socket(&key, (!offered.is_empty()).then_some(protocol.name)))
        }
        UpgradeRequest::Spdy { offered } => {
            let protocol = handshake::negotiate(&offered, &spdy_process::PROTOCOLS, |protocol| protocol.name)?;
            let bus = match opener.open().await {
                Ok(bus) => bus,
                Err(error) => return failure(error),
            };
            let upgrade = hyper::upgrade::on(&mut request);
            spawn(gateway, slot, async move {
                let Ok(upgraded) = upgrade.await else { return };
                spdy_process::serve(upgraded, bus, options, protocol, &command).await;
            });
            Ok(handshake::spdy((!offered.is_empty()).then_some(protocol.name)))
        }
    }
}

/// Connects a process to a WebSocket.
async fn run_session(
    bus: (StreamSender, StreamReceiver),
    options: StreamOptions,
    protocol: &'static Protocol,
    mut incoming: Incoming,
    messages: Messages,
    command: &[String],
    disconnected: &CancellationToken,
) -> Incoming {
    let first = if options.stdout {
        channel::STDOUT
    } else if options.stderr {
        channel::STDERR
    } else {
        channels::ERROR
    };
    // An empty message tells the client that the connection is established.
    if messages.send(protocol.encode(first, b"")).await.is_err() {
        return incoming;
    }
    let input = incoming.messages().filter_map(|message| {
        std::future::ready(match protocol.decode(message) {
            Decoded::Data { channel: channel::STDIN, data } if options.stdin && !data.is_empty() => {
                Some(FromClient::Input(data))
            }
            Decoded::Close { channel: channel::STDIN } if options.stdin => Some(FromClient::InputEnd),
            Decoded::Data { channel: channel::RESIZE, data } if options.tty => Some(FromClient::Resize(data)),
            Decoded::Data { .. } | Decoded::Close { .. } | Decoded::Nothing => None,
        })
    });
    join(bus, input, SocketOutput { protocol, messages }, command, disconnected).await;
    incoming
}

struct SocketOutput {
    protocol: &'static Protocol,
    messages: Messages,
}

impl ToClient for SocketOutput {
    async fn output(&mut self, channel: u8, data: Bytes) -> Result<(), Disconnected> {
        self.messages.send(self.protocol.encode(channel, &data)).await.map_err(|_| Disconnected)
    }

    async fn finish(self, status: &Value) -> Result<(), Disconnected> {
        match exit_message(status, self.protocol.status) {
            Some(text) => self
                .messages
                .send(self.protocol.encode(channels::ERROR, text.as_bytes()))
                .await
                .map_err(|_| Disconnected),
            None => Ok(()),
        }
    }
}

/// Formats the exit status. Newer protocols always send a `Status`; older ones send text, and only on failure.
pub fn exit_message(status: &Value, as_status: bool) -> Option<String> {
    if as_status {
        return Some(status.to_string());
    }
    (status["status"] != "Success").then(|| status["message"].as_str().unwrap_or_default().to_owned())
}

/// Relays input and output until the process exits or `input` ends, which means that the client disconnected.
/// `disconnected` may be cancelled earlier, while input is still buffered.
pub async fn join(
    (mut sender, mut receiver): (StreamSender, StreamReceiver),
    input: impl Stream<Item = FromClient>,
    mut output: impl ToClient,
    command: &[String],
    disconnected: &CancellationToken,
) {
    let up = async {
        let mut input = std::pin::pin!(input);
        let mut open = true;
        while let Some(message) = input.next().await {
            if !open {
                // Keep reading only to detect a disconnect.
                continue;
            }
            let sending = async {
                match message {
                    FromClient::Input(data) => sender.send(channel::STDIN, data).await,
                    FromClient::InputEnd => sender.close(channel::STDIN).await,
                    FromClient::Resize(data) => sender.send(channel::RESIZE, data).await,
                }
            };
            let Some(sent) = unless_stalled(disconnected, sending).await else { return };
            open = sent.is_ok();
        }
    };
    let down = async {
        let mut discarded = 0;
        loop {
            match receiver.next().await {
                // A process that cannot write may never read the rest of its input.
                Ok(Received::Data { data, .. }) if disconnected.is_cancelled() => {
                    discarded += data.len();
                    if discarded > DISCARD_LIMIT_BYTES {
                        return;
                    }
                }
                Ok(Received::Data { channel, data }) => {
                    if output.output(channel, data).await.is_err() {
                        disconnected.cancel();
                    }
                }
                Ok(Received::Close { .. }) => {}
                Ok(Received::End { exit_code }) => {
                    // The client may have disconnected.
                    let _ = output.finish(&status(exit_code, command)).await;
                    return;
                }
                Err(error) => {
                    let _ = output.finish(&failed(&error.to_string())).await;
                    return;
                }
            }
        }
    };
    tokio::select! {
        () = down => {}
        () = up => {}
    }
}

/// The `Status` that the kubelet reports for an exit code.
fn status(exit_code: Option<i32>, command: &[String]) -> Value {
    match exit_code.unwrap_or(0) {
        0 => json!({"metadata": {}, "status": "Success"}),
        code => json!({
            "metadata": {},
            "status": "Failure",
            "message": format!(
                "command terminated with non-zero exit code: error executing command [{}], exit code {code}",
                command.join(" ")
            ),
            "reason": "NonZeroExitCode",
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
        }),
    }
}

/// The `Status` for a broken stream.
fn failed(error: &str) -> Value {
    let error = format!("error executing command in container: {error}");
    json!({
        "metadata": {},
        "status": "Failure",
        "message": format!("Internal error occurred: {error}"),
        "reason": "InternalError",
        "details": {"causes": [{"message": error}]},
        "code": 500,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_are_read_from_the_query() {
        let (options, command) =
            StreamOptions::of("command=sh&command=-c&command=a%20b&stdin=true&stdout=1&stderr=true&tty=false");
        assert_eq!(options, StreamOptions { stdin: true, stdout: true, stderr: true, tty: false });
        assert_eq!(command, ["sh", "-c", "a b"]);
        let (options, _) = StreamOptions::of("stdout=true&stderr=true&tty=true");
        assert_eq!(options, StreamOptions { stdin: false, stdout: true, stderr: false, tty: true });
    }

    #[test]
    fn the_exit_status_is_reported_in_both_formats() {
        let command = ["sh".to_owned(), "-c".to_owned(), "exit 7".to_owned()];
        let (good, bad, broken) = (status(Some(0), &command), status(Some(7), &command), failed("lost"));
        assert_eq!(bad["details"]["causes"][0], json!({"reason": "ExitCode", "message": "7"}));
        assert_eq!(bad["reason"], "NonZeroExitCode");
        assert_eq!(status(None, &command), good, "attach has no code");
        assert_eq!(exit_message(&good, true).as_deref(), Some(r#"{"metadata":{},"status":"Success"}"#));
        assert_eq!(exit_message(&good, false), None);
        assert_eq!(
            exit_message(&bad, false).as_deref(),
            Some("command terminated with non-zero exit code: error executing command [sh -c exit 7], exit code 7")
        );
        assert_eq!(
            exit_message(&broken, false).as_deref(),
            Some("Internal error occurred: error executing command in container: lost")
        );
    }
}
