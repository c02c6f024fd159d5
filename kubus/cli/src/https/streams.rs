//! Opens logs, exec, attach and port-forward streams over HTTPS, and forwards the requests of `kubus proxy`.

use super::{HttpsServer, port_forward, process, to_http};
use crate::error::{CliError, Result};
use crate::fail;
use crate::server::{Duplex, StreamReader, StreamWriter};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use kubus_client::stream::Received;
use kubus_http::{Body, BoxError};
use kubus_proto::stream::{StreamTicket, channel};
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason, codec};
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

/// Headers that describe one connection, which a proxy must not pass on.
const HOP_HEADERS: [&str; 7] =
    ["connection", "keep-alive", "proxy-authorization", "proxy-connection", "te", "trailer", "transfer-encoding"];

/// Maximum number of streams whose tickets have not been used yet.
const OPENED_LIMIT: usize = 4_096;

/// Streams that are open, or that their node refused, by the session of their ticket.
#[derive(Default)]
pub(super) struct Opened(Mutex<HashMap<String, Result<Duplex>>>);

impl Opened {
    fn add(&self, stream: Result<Duplex>) -> Result<StreamTicket> {
        let mut streams = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if streams.len() >= OPENED_LIMIT {
            fail!("more than {OPENED_LIMIT} streams were opened and not used");
        }
        let session = uuid::Uuid::new_v4().to_string();
        streams.insert(session.clone(), stream);
        Ok(StreamTicket { node: String::new(), identity: String::new(), session })
    }

    pub(super) fn take(&self, ticket: &StreamTicket) -> Result<Duplex> {
        let stream = self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&ticket.session);
        stream.unwrap_or_else(|| Err(CliError::message("the stream ticket is unknown or was already used")))
    }
}

impl HttpsServer {
    /// Responds to a request for a stream ticket as an API server does over NATS, so that commands need not know the
    /// transport. HTTPS has no tickets: the stream is opened now and kept until its ticket is used.
    pub(super) async fn ticket(&self, request: ApiRequest) -> Result<ApiResponse> {
        let (code, body) = match self.open(request).await {
            Err(CliError::Api(error)) => (error.code(), codec::encode(&error.to_status())),
            Err(error @ CliError::Connection(_)) => return Err(error),
            stream => (200, codec::encode(&self.opened.add(stream)?)),
        };
        let body = body.map_err(|error| CliError::message(error.to_string()))?.into();
        Ok(ApiResponse { code, body, ..ApiResponse::default() })
    }

    /// Opens the stream of a pod's subresource.
    async fn open(&self, request: ApiRequest) -> Result<Duplex> {
        let request = ApiRequest { accept: "*/*".to_owned(), ..request };
        match request.path.trim_end_matches('/').rsplit('/').next().unwrap_or_default() {
            "log" => {
                let body = self.open_body(&request).await?;
                Ok((Box::new(NoInput), Box::new(Log(body))))
            }
            "exec" | "attach" => process::open(self, request).await,
            "portforward" => port_forward::open(self, request).await,
            _ => fail!("{} is not a stream", request.path),
        }
    }

    /// Sends a request with `headers` added, and takes over its connection once the server has switched protocols.
    pub(super) async fn upgrade(
        &self,
        request: &ApiRequest,
        headers: &[(&'static str, &str)],
    ) -> Result<TokioIo<Upgraded>> {
        let mut request = to_http(request)?;
        for (name, value) in [("connection", "Upgrade")].iter().chain(headers) {
            let value = HeaderValue::from_str(value).map_err(|error| CliError::message(error.to_string()))?;
            request.headers_mut().insert(*name, value);
        }
        let client = self.client().await?;
        let response = self.send_with(&client, request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(match self.describe(client.error_of(response).await) {
                // The node's own words, which come as plain text.
                CliError::Api(error) if error.reason == Reason::Unknown => CliError::Message(error.message),
                error => error,
            });
        }
        Ok(TokioIo::new(hyper::upgrade::on(response).await.map_err(|error| self.unreachable(&error))?))
    }

    /// Acts as a reverse proxy for one request, including an upgraded one.
    pub(crate) async fn forward(&self, mut request: Request<Incoming>) -> Response<Body> {
        let client = hyper::upgrade::on(&mut request);
        request.headers_mut().remove(header::HOST);
        strip_hop_headers(request.headers_mut());
        let mut response = match self.send(request.map(boxed)).await {
            Ok(response) => response,
            Err(error) => {
                let error = ApiError::new(Reason::ServiceUnavailable, error.to_string());
                return kubus_gateway::response::from_error(&error);
            }
        };
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let server = hyper::upgrade::on(&mut response);
            tokio::spawn(async move {
                if let Ok((client, server)) = tokio::try_join!(client, server) {
                    // Either side sees a failure as the end of its connection.
                    let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(server)).await;
                }
            });
        }
        strip_hop_headers(response.headers_mut());
        response.map(boxed)
    }
}

fn boxed(body: Incoming) -> Body {
    body.map_err(BoxError::from).boxed_unsync()
}

fn strip_hop_headers(headers: &mut HeaderMap) {
    for name in HOP_HEADERS {
        headers.remove(name);
    }
    if headers.contains_key(header::UPGRADE) {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    }
}

/// The error of a stream that ended too early.
pub(super) fn broken(error: impl std::fmt::Display) -> CliError {
    CliError::message(format!("lost connection to the API server: {error}"))
}

struct Log(Incoming);

impl StreamReader for Log {
    fn next(&mut self) -> BoxFuture<'_, Result<Received>> {
        Box::pin(async move {
            Ok(match self.0.frame().await.transpose().map_err(broken)? {
                Some(frame) => Received::Data { channel: channel::STDOUT, data: frame.into_data().unwrap_or_default() },
                None => Received::End { exit_code: None },
            })
        })
    }
}

/// The sending half of a log.
struct NoInput;

impl StreamWriter for NoInput {
    fn send(&mut self, _: u8, _: Bytes) -> BoxFuture<'_, Result<()>> {
        Box::pin(async { fail!("a log has no input") })
    }

    fn close(&mut self, _: u8) -> BoxFuture<'_, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn end(self: Box<Self>) -> BoxFuture<'static, Result<()>> {
        Box::pin(async { Ok(()) })
    }
}
