//! A gRPC server of unary calls for the kubelet's Unix sockets.

mod authority;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tonic::{Code, Status};

/// The most open connections of a socket. Further ones wait.
const CONNECTIONS_LIMIT: usize = 64;
/// The most concurrent calls of a connection.
const STREAMS_LIMIT: u32 = 16;
/// The largest request, and the buffer behind the header filter.
const REQUEST_BYTES: usize = 16 * 1024;
/// A flag and a length precede each message.
const MESSAGE_PREFIX_BYTES: usize = 5;
/// Delay after a failed `accept`.
const ACCEPT_RETRY: Duration = Duration::from_secs(1);

/// Returns the encoded response to a method's path and an encoded request.
pub type Handler = Arc<dyn Fn(&str, &[u8]) -> Result<Vec<u8>, Refusal> + Send + Sync>;

/// The status of a failed call.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    pub code: Code,
    pub message: String,
}

impl Refusal {
    pub fn unimplemented(method: &str) -> Self {
        Self { code: Code::Unimplemented, message: format!("unknown method {method}") }
    }

    fn invalid(error: impl ToString) -> Self {
        Self { code: Code::InvalidArgument, message: error.to_string() }
    }
}

/// Decodes a request.
pub fn request<M: Message + Default>(message: &[u8]) -> Result<M, Refusal> {
    M::decode(message).map_err(Refusal::invalid)
}

/// Serves calls until it is dropped.
pub async fn serve(listener: UnixListener, handler: Handler) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_LIMIT => match accepted {
                Ok((stream, _)) => drop(connections.spawn(connection(stream, handler.clone()))),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a gRPC connection");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn connection(stream: UnixStream, handler: Handler) {
    let (from_client, to_client) = stream.into_split();
    let (filtered, to_server) = tokio::io::duplex(REQUEST_BYTES);
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let handler = handler.clone();
        async move {
            let (body, status) = match call(request, handler).await {
                Ok(message) => ([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat(), Status::ok("")),
                Err(Refusal { code, message }) => (Vec::new(), Status::new(code, message)),
            };
            let mut trailers = HeaderMap::new();
            // The message is percent-encoded, so it is always a valid header value.
            let _ = status.add_header(&mut trailers);
            let body = Full::new(Bytes::from(body)).with_trailers(std::future::ready(Some(Ok(trailers))));
            let mut response = Response::new(body);
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            Ok::<_, Infallible>(response)
        }
    });
    let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .max_concurrent_streams(STREAMS_LIMIT)
        .auto_date_header(false)
        .serve_connection(TokioIo::new(tokio::io::join(filtered, to_client)), service);
    tokio::select! {
        result = server => tracing::debug!(?result, "a gRPC connection ended"),
        result = authority::strip(from_client, to_server) => tracing::debug!(?result, "a gRPC client left"),
    }
}

async fn call(request: Request<Incoming>, handler: Handler) -> Result<Vec<u8>, Refusal> {
    let (head, body) = request.into_parts();
    let body = Limited::new(body, REQUEST_BYTES).collect().await.map_err(Refusal::invalid)?.to_bytes();
    match body.split_at_checked(MESSAGE_PREFIX_BYTES) {
        Some(([0, ..], message)) => handler(head.uri.path(), message),
        _ => Err(Refusal::invalid("expected one uncompressed message")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::{QUERY_TIMEOUT, Socket};

    #[tokio::test]
    async fn calls_reach_their_method_and_responses_may_exceed_the_flow_control_window() {
        let directory = tempfile::tempdir().expect("a directory");
        let socket = Socket(directory.path().join("test.sock"));
        let repeat = |method: &str, message: &[u8]| match method {
            "/test/Repeat" => Ok(request::<String>(message)?.repeat(1 << 20).encode_to_vec()),
            _ => Err(Refusal::unimplemented(method)),
        };
        tokio::spawn(serve(UnixListener::bind(&socket.0).expect("bound"), Arc::new(repeat)));
        let response: String = socket.call("/test/Repeat", "abc".to_owned(), QUERY_TIMEOUT).await.expect("a response");
        assert_eq!(response.len(), 3 << 20);
        let error = socket.call::<()>("/test/Other", (), QUERY_TIMEOUT).await.expect_err("no such method");
        assert!(error.to_string().ends_with("Unimplemented desc = unknown method /test/Other"), "{error}");
    }
}
