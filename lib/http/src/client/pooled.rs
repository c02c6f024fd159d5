//! Asynchronous clients with a connection pool. Their callers limit the time of a request.

use super::proxy::{Proxy, ProxyError};
use super::{ClientBuilder, Idle, host, is_https, server_name, tcp_url};
use futures::future::BoxFuture;
use http::header::PROXY_AUTHORIZATION;
use http::{HeaderValue, Request, Response, Uri};
use hyper::body::{Body, Incoming};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::legacy::{self, Builder};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsConnector;
use tower::{BoxError, ServiceExt};

/// Idle time before TCP probes, and between them. They reveal a dead server during a watch.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// A request got no response.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RequestError {
    /// The proxy failed.
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    /// The server's name has no address, or the server accepts no connection.
    #[error("{0}")]
    Connect(Arc<io::Error>),
    /// The TLS handshake with the server failed.
    #[error("{0}")]
    Handshake(Arc<io::Error>),
    /// The connection broke, so the server may have received the request.
    #[error("{0}")]
    Broken(String),
}

/// An HTTP/1.1 client. Clones share their connections.
pub struct Client<B> {
    pool: legacy::Client<Connector, B>,
    settings: Arc<ClientBuilder>,
}

impl<B> Clone for Client<B> {
    fn clone(&self) -> Self {
        Self { pool: self.pool.clone(), settings: self.settings.clone() }
    }
}

impl<B: Body<Data: Send, Error: Into<BoxError>> + Send + Unpin + 'static> Client<B> {
    /// Sends a request with an absolute URL, and returns as soon as the response begins.
    pub fn request(&self, mut request: Request<B>) -> BoxFuture<'static, Result<Response<Incoming>, RequestError>> {
        let forwarder = self.settings.forwarder(request.uri()).cloned();
        let login = forwarder.as_ref().and_then(|proxy| HeaderValue::try_from(proxy.authorization()?).ok());
        request.headers_mut().extend(login.map(|value| (PROXY_AUTHORIZATION, value)));
        let response = self.pool.request(request);
        Box::pin(async move {
            let response = response.await.map_err(|error| {
                let cause = root_cause(&error);
                cause.downcast_ref().cloned().unwrap_or_else(|| RequestError::Broken(cause.to_string()))
            })?;
            forwarder.map_or(Ok(()), |proxy| proxy.check(&response))?;
            Ok(response)
        })
    }
}

fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error.source().map_or(error, root_cause)
}

impl ClientBuilder {
    /// Builds an asynchronous client.
    pub fn pooled<B: Body<Data: Send> + Send>(self, idle: Idle) -> Client<B> {
        let settings = Arc::new(self);
        Client { pool: Self::pool(idle).build(Connector(settings.clone())), settings }
    }

    /// The pool alone, for a reverse proxy that chooses each backend's address and protocol.
    #[expect(clippy::disallowed_methods)]
    pub fn pool(idle: Idle) -> Builder {
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        builder.timer(TokioTimer::new()).pool_timer(TokioTimer::new());
        builder.pool_idle_timeout(idle.timeout).pool_max_idle_per_host(idle.limit);
        builder
    }

    /// The TCP connector alone, which uses no proxy.
    #[expect(clippy::disallowed_methods)]
    pub fn direct_connector(connect_timeout: Duration, keepalive: Duration) -> HttpConnector {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(connect_timeout));
        connector.set_keepalive(Some(keepalive));
        connector.set_keepalive_interval(Some(keepalive));
        connector
    }
}

#[derive(Clone)]
struct Connector(Arc<ClientBuilder>);

impl Connector {
    async fn connect(self, url: Uri) -> Result<TokioIo<Link>, RequestError> {
        if !matches!(url.scheme_str(), Some("http" | "https")) {
            return Err(RequestError::Connect(io::Error::other("the URL is neither http:// nor https://").into()));
        }
        let is_forwarded = self.0.forwarder(&url).is_some();
        let mut stream = match self.0.proxies.select(&url)? {
            None => self.dial(&url).await.map_err(|error| RequestError::Connect(error.into()))?,
            Some(proxy) => {
                let stream = tokio::time::timeout(self.0.connect_timeout, self.through(proxy, &url, is_forwarded));
                stream.await.map_err(|_| proxy.failure("timed out"))?.map_err(|error| proxy.failure(error))?
            }
        };
        if is_https(&url) {
            let failed = |error: io::Error| RequestError::Handshake(error.into());
            let (config, name) = self.0.server_tls(&url).map_err(failed)?;
            stream = Box::new(TlsConnector::from(config).connect(name, stream).await.map_err(failed)?);
        }
        Ok(TokioIo::new(Link { stream, is_forwarded }))
    }

    async fn dial(&self, url: &Uri) -> io::Result<Box<dyn Stream>> {
        let connector = ClientBuilder::direct_connector(self.0.connect_timeout, KEEPALIVE);
        let stream = connector.oneshot(tcp_url(url)?).await.map_err(|error| {
            let cause = root_cause(&error);
            io::Error::new(cause.downcast_ref().map_or(io::ErrorKind::Other, io::Error::kind), cause.to_string())
        })?;
        Ok(Box::new(stream.into_inner()))
    }

    async fn through(&self, proxy: &Proxy, url: &Uri, is_forwarded: bool) -> io::Result<Box<dyn Stream>> {
        let mut stream = self.dial(&proxy.url).await?;
        if is_https(&proxy.url) {
            let name = server_name(host(&proxy.url))?;
            stream = Box::new(TlsConnector::from(self.0.system_tls()).connect(name, stream).await?);
        }
        if is_forwarded { Ok(stream) } else { proxy.tunnel(stream, url).await }
    }
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Link>;
    type Error = RequestError;
    type Future = BoxFuture<'static, Result<Self::Response, RequestError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), RequestError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(self.clone().connect(url))
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

struct Link {
    stream: Box<dyn Stream>,
    /// Makes hyper put the whole URL into the request line.
    is_forwarded: bool,
}

impl Connection for Link {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl AsyncRead for Link {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Link {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
