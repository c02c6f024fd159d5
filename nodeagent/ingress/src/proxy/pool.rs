//! The HTTP/1.1 connections to backends without TLS.

use super::{client_builder, connector};
use crate::retryable_body::RetryableBody;
use http::{Extensions, Request, Response, Uri};
use hyper::body::Incoming;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::TokioIo;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tower::ServiceExt;
use tower::util::MapResponse;

type Socket = TokioIo<TcpStream>;
type Connector = MapResponse<HttpConnector, fn(Socket) -> Stream>;

/// The backend connections of one runtime.
pub struct Pool {
    reusing: Client<Connector, RetryableBody<Incoming>>,
    /// Opens a connection for each request.
    fresh: Client<Connector, RetryableBody<Incoming>>,
}

impl Pool {
    pub fn new() -> Arc<Self> {
        let connector: Connector = ServiceExt::<Uri>::map_response(connector(), Stream::new as fn(Socket) -> Stream);
        let reusing = client_builder().build(connector.clone());
        let fresh = client_builder().pool_max_idle_per_host(0).build(connector);
        Arc::new(Self { reusing, fresh })
    }

    /// Sends the request that `request` builds. If a reused connection fails and `can_repeat`, sends it once more on a
    /// new one: the backend may have closed the idle connection just as it was reused, which is no failure of its own.
    pub(super) async fn send(
        &self,
        request: impl Fn() -> Request<RetryableBody<Incoming>>,
        can_repeat: bool,
    ) -> Result<Response<Incoming>, Error> {
        let error = match self.reusing.request(request()).await {
            Ok(response) => {
                if let Some(HasResponded(flag)) = response.extensions().get::<HasResponded>() {
                    flag.store(true, Ordering::Relaxed);
                }
                return Ok(response);
            }
            Err(error) => error,
        };
        if !can_repeat || !is_stale(&error) {
            return Err(error);
        }
        self.fresh.request(request()).await
    }
}

/// Whether a connection that has carried an earlier response was closed, rather than sent an invalid one.
fn is_stale(error: &Error) -> bool {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<hyper::Error>());
    if cause.is_some_and(hyper::Error::is_parse) {
        return false;
    }
    let mut extras = Extensions::new();
    if let Some(connected) = error.connect_info() {
        connected.get_extras(&mut extras);
    }
    extras.get::<HasResponded>().is_some_and(|HasResponded(flag)| flag.load(Ordering::Relaxed))
}

/// Whether a connection has carried a response. hyper does not report whether it has reused one.
#[derive(Clone, Default)]
struct HasResponded(Arc<AtomicBool>);

/// A socket whose responses and errors carry its [`HasResponded`].
struct Stream {
    socket: Socket,
    has_responded: HasResponded,
}

impl Stream {
    fn new(socket: Socket) -> Self {
        Self { socket, has_responded: HasResponded::default() }
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().extra(self.has_responded.clone())
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
