//! `--raw` for paths that a node streams: container logs and the proxy subresource. As in `kubus proxy`, the API server
//! only authorizes the request; the data comes from the pod's node.

use crate::connection::{self, Client};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::server::{StreamReader, StreamWriter, user_agent};
use crate::{fail, session};
use bytes::BytesMut;
use http::{Request, Response, StatusCode, header};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use kubus_client::stream::Received;
use kubus_http::insecure_tls;
use kubus_proto::proxy::{KUBELET_PORT, ProxyPath, ProxyTarget};
use kubus_proto::request::Method;
use kubus_proto::stream::{FRAME_BYTES, channel};
use kubus_proto::{ApiError, ApiRequest, Reason, codec};
use serde_json::Value;
use std::future::{pending, poll_fn};
use std::pin::Pin;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::Notify;

/// Maximum size of an error response body that is shown, in bytes.
const ERROR_BODY_BYTES: usize = 2_048;

/// Streams a container's log to stdout.
pub(super) async fn log(request: ApiRequest, context: &Context) -> Result<()> {
    let (_writer, mut reader) = session::open(request, context).await?;
    while !context.console.is_closed() {
        match reader.next().await? {
            Received::Data { data, .. } => context.console.write(&data),
            Received::Close { .. } => {}
            Received::End { .. } => break,
        }
    }
    Ok(())
}

/// Receives a response's body as it arrives, and returns whether it wants more.
pub(super) type Sink<'a> = &'a mut (dyn FnMut(&[u8]) -> bool + Send);

/// Sends a request through the proxy subresource.
pub(super) async fn proxy(
    method: Method,
    cut: &ProxyPath<'_>,
    query: &str,
    body: Option<&Value>,
    sink: Sink<'_>,
    context: &Context,
) -> Result<()> {
    if let Some(Client::Https(server)) = connection::client(context)? {
        let request = build_request(method, cut.resource, cut, query, body)?;
        return read(server.send(request.map(kubus_http::full)).await?, sink).await;
    }
    let is_node = cut.resource.starts_with("/api/v1/nodes/");
    let Some(target) = ProxyTarget::parse(&cut.name) else { fail!("invalid proxy request {:?}", cut.name) };
    let mut request = build_request(method, "", cut, query, body)?;
    let host = if target.port.is_empty() { target.name.to_owned() } else { format!("{}:{}", target.name, target.port) };
    let host = host.parse().map_err(|_| CliError::message(format!("invalid proxy request {:?}", cut.name)))?;
    request.headers_mut().insert(header::HOST, host);
    let query = if is_node { format!("ports={KUBELET_PORT}") } else { String::new() };
    let opened = session::open(ApiRequest { query, ..ApiRequest::new(method, cut.resource) }, context).await;
    let (mut writer, mut reader) = opened.map_err(stream_error)?;
    let (near, far) = tokio::io::duplex(FRAME_BYTES);
    let exchange = async {
        if target.https {
            let connection = insecure_tls::connect(near).await.map_err(|error| unreachable_error(&error))?;
            send(connection, request, sink).await
        } else {
            send(near, request, sink).await
        }
    };
    let done = tokio::select! {
        done = exchange => done,
        error = relay(far, &mut *writer, &mut *reader) => Err(stream_error(error)),
    };
    session::close(writer).await;
    done
}

/// Builds the HTTP request for the pod, with `prefix` before its path.
fn build_request(
    method: Method,
    prefix: &str,
    cut: &ProxyPath<'_>,
    query: &str,
    body: Option<&Value>,
) -> Result<Request<String>> {
    // A proxy path without a trailing slash means `/`. Only browsers need the redirect.
    let path = if cut.rest.is_empty() { "/" } else { cut.rest };
    let uri = if query.is_empty() { format!("{prefix}{path}") } else { format!("{prefix}{path}?{query}") };
    let mut request = Request::builder()
        .method(method.verb().to_uppercase().as_str())
        .uri(uri)
        .header(header::USER_AGENT, user_agent())
        .header(header::ACCEPT, "application/json, */*");
    if body.is_some() {
        request = request.header(header::CONTENT_TYPE, codec::JSON);
    }
    let text = body.map(Value::to_string).unwrap_or_default();
    request.body(text).map_err(|error| CliError::message(error.to_string()))
}

fn unreachable_error(error: &dyn std::fmt::Display) -> CliError {
    CliError::Api(ApiError::new(Reason::ServiceUnavailable, format!("error trying to reach service: {error}")))
}

/// Words a stream failure as a gateway would for kubectl. API errors are passed through.
fn stream_error(error: CliError) -> CliError {
    match error {
        CliError::Message(text) => unreachable_error(&text),
        other => other,
    }
}

/// Sends one HTTP request over a connection.
async fn send<C>(connection: C, request: Request<String>, sink: Sink<'_>) -> Result<()>
where
    C: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (mut sender, driver) =
        http1::handshake(TokioIo::new(connection)).await.map_err(|error| unreachable_error(&error))?;
    // The connection task ends with the response body, which reports its errors.
    tokio::spawn(async move {
        let _ = driver.await;
    });
    read(sender.send_request(request).await.map_err(|error| unreachable_error(&error))?, sink).await
}

/// Passes a successful response's body to `sink`.
async fn read(response: Response<Incoming>, sink: Sink<'_>) -> Result<()> {
    let (head, mut body) = response.into_parts();
    let mut error_body = Vec::new();
    while let Some(frame) = poll_fn(|task| Pin::new(&mut body).poll_frame(task)).await {
        // Skip trailers.
        let Ok(data) = frame.map_err(|error| unreachable_error(&error))?.into_data() else { continue };
        let wants_more = if head.status.is_success() {
            sink(&data)
        } else {
            error_body.extend_from_slice(&data[..data.len().min(ERROR_BODY_BYTES - error_body.len())]);
            error_body.len() < ERROR_BODY_BYTES
        };
        if !wants_more {
            break;
        }
    }
    if head.status.is_success() {
        return Ok(());
    }
    if let Some(status) = serde_json::from_slice::<Value>(&error_body).ok().filter(|body| body["kind"] == "Status") {
        return Err(CliError::Api(ApiError::from_status(&status)));
    }
    Err(CliError::Api(status_error(head.status, String::from_utf8_lossy(&error_body).trim())))
}

/// Converts an unsuccessful response to the error that kubectl would print.
fn status_error(code: StatusCode, text: &str) -> ApiError {
    let (reason, message) = match code {
        StatusCode::FORBIDDEN => (Reason::Forbidden, text.to_owned()),
        StatusCode::NOT_FOUND => (Reason::NotFound, "the server could not find the requested resource".to_owned()),
        StatusCode::SERVICE_UNAVAILABLE => {
            (Reason::ServiceUnavailable, "the server is currently unable to handle the request".to_owned())
        }
        code if code.is_server_error() => {
            let message = format!("an error on the server ({text:?}) has prevented the request from succeeding");
            (Reason::InternalError, message)
        }
        code => {
            let code = code.as_u16();
            let message =
                format!("the server responded with the status code {code} but did not return more information");
            (Reason::Unknown, message)
        }
    };
    ApiError::new(reason, message)
}

/// Relays bytes between the stream and the local HTTP connection. Returns only if the stream fails.
async fn relay(far: DuplexStream, writer: &mut dyn StreamWriter, reader: &mut dyn StreamReader) -> CliError {
    let (mut read, mut write) = tokio::io::split(far);
    let asked = Notify::new();
    let up = async {
        let mut buffer = BytesMut::new();
        loop {
            buffer.reserve(FRAME_BYTES);
            let sent = match read.read_buf(&mut buffer).await {
                Ok(0) | Err(_) => writer.close(channel::STDIN).await.is_ok_and(|()| false),
                Ok(_) => writer.send(channel::STDIN, buffer.split().freeze()).await.is_ok(),
            };
            asked.notify_one();
            if !sent {
                // The receiving half reports how the stream ended.
                return pending::<CliError>().await;
            }
        }
    };
    let down = async {
        // The HTTP client would reject a response that arrives before the request is sent.
        asked.notified().await;
        loop {
            let carried = match reader.next().await {
                Ok(Received::Data { data, .. }) => write.write_all(&data).await,
                Ok(Received::Close { .. }) => write.shutdown().await,
                Ok(Received::End { .. }) => write.shutdown().await.and(Err(std::io::ErrorKind::UnexpectedEof.into())),
                Err(error) => return error,
            };
            if carried.is_err() {
                // The response is complete or the HTTP client is gone; either way the caller gets the result.
                return pending::<CliError>().await;
            }
        }
    };
    tokio::select! {
        error = up => error,
        error = down => error,
    }
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use bytes::Bytes;
    use kubus_client::stream::Received;

    const POD: &str = "/api/v1/namespaces/default/pods/web";

    #[tokio::test]
    async fn pages_and_logs_are_printed() {
        let page = |head: &str, body: &str| format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        for (address, said, out, err) in [
            (format!("{POD}/log?tailLines=1"), "one\n".to_owned(), "one\n", ""),
            (format!("{POD}/proxy/index.html?a=b"), page("200 OK", "<p>hello</p>"), "<p>hello</p>", ""),
            (format!("{POD}:8080/proxy"), "HTTP/1.1 200 OK\r\n\r\nto the end".to_owned(), "to the end", ""),
            (
                format!("{POD}/proxy/none"),
                page("404 Not Found", "no"),
                "",
                "Error from server (NotFound): the server could not find the requested resource\n",
            ),
            (
                format!("{POD}/proxy/"),
                page("500 Oh", "broken\n"),
                "",
                "Error from server (InternalError): an error on the server (\"broken\") has prevented the request from \
                 succeeding\n",
            ),
        ] {
            let server = FakeServer::with(&[]);
            *server.received.lock().expect("received") =
                vec![Received::Data { channel: 1, data: Bytes::from(said) }, Received::End { exit_code: None }];
            let outcome = server.run(&format!("get --raw {address}")).await;
            assert_eq!((outcome.out.as_str(), outcome.err.as_str()), (out, err), "{address}");
        }
        let server = FakeServer::with(&[]);
        *server.broken_streams.lock().expect("broken") = 1;
        let outcome = server.run(&format!("get --raw {POD}/proxy/")).await;
        let expected = "Error from server (ServiceUnavailable): error trying to reach service: the stream broke off\n";
        assert_eq!(outcome.err, expected);
    }
}
