//! Blocking clients. They replace ureq's connector, which has one proxy for all schemes and redirects, knows no networks in
//! `NO_PROXY`, and refuses the self-signed certificates of `openssl req -x509`.

use super::proxy::{Proxy, ProxyError};
use super::{ClientBuilder, Redirects, Timeout, host, is_https, server_name, tcp_url};
use futures::FutureExt;
use http::{Request, Uri};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::io::{self, Read, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use ureq::config::Config;
use ureq::middleware::MiddlewareNext;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Error, ResponseExt, SendBody};

const REDIRECTS_LIMIT: u32 = 10;
const USER_AGENT: &str = concat!("kubus/", env!("CARGO_PKG_VERSION"));

impl ClientBuilder {
    /// Builds a blocking client.
    #[expect(clippy::disallowed_methods)]
    pub fn blocking(self, timeout: Timeout, redirects: Redirects) -> Agent {
        let settings = Arc::new(self);
        let route = Route(settings.clone());
        let config = Agent::config_builder()
            .proxy(None)
            .http_status_as_error(false)
            .user_agent(USER_AGENT)
            .https_only(redirects == Redirects::HttpsOnly)
            .max_redirects(if redirects == Redirects::Never { 0 } else { REDIRECTS_LIMIT })
            .timeout_connect(Some(settings.connect_timeout))
            .middleware(move |request: Request<SendBody<'_>>, next: MiddlewareNext<'_>| {
                let response = next.handle(request)?;
                settings.forwarder(response.get_uri()).map_or(Ok(()), |proxy| proxy.check(&response))?;
                Ok(response)
            });
        let config = match timeout {
            Timeout::Request(limit) => config.timeout_global(Some(limit)),
            Timeout::Silence(limit) => config.timeout_per_read(Some(limit)).timeout_per_write(Some(limit)),
        };
        Agent::with_parts(config.build(), route.clone(), route)
    }
}

impl From<ProxyError> for Error {
    fn from(error: ProxyError) -> Self {
        Self::Io(io::Error::other(error))
    }
}

/// Selects the proxy for each connection, and so again after a redirect.
#[derive(Clone, Debug)]
struct Route(Arc<ClientBuilder>);

impl Resolver for Route {
    /// The addresses of the proxy, if there is one. This host may be unable to resolve the server's name.
    fn resolve(&self, url: &Uri, config: &Config, timeout: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        let resolve = |url: &Uri| DefaultResolver::default().resolve(url, config, timeout);
        let Some(proxy) = self.0.proxies.select(url)? else { return resolve(url) };
        Ok(resolve(&tcp_url(&proxy.url)?).map_err(|error| proxy.failure(error.into_io()))?)
    }
}

impl Connector for Route {
    type Out = Box<dyn Transport>;

    fn connect(&self, details: &ConnectionDetails, _: Option<()>) -> Result<Option<Self::Out>, Error> {
        let transport = match self.0.proxies.select(details.uri)? {
            None => dial(details)?,
            Some(proxy) => self.through(proxy, details).map_err(|error| proxy.failure(error.into_io()))?,
        };
        if !details.needs_tls() {
            return Ok(Some(transport));
        }
        let (config, name) = self.0.server_tls(details.uri)?;
        handshake(transport, config, name, details).map(Some)
    }
}

impl Route {
    fn through(&self, proxy: &Proxy, details: &ConnectionDetails) -> Result<Box<dyn Transport>, Error> {
        let mut transport = dial(details)?;
        if is_https(&proxy.url) {
            transport = handshake(transport, self.0.system_tls(), server_name(host(&proxy.url))?, details)?;
        }
        if self.0.forwarder(details.uri).is_some() {
            return Ok(Box::new(Forwarded { transport, unsent: Some((proxy.clone(), details.uri.clone())) }));
        }
        let tunnel = proxy.tunnel(NeverPending(socket(transport, details)), details.uri).now_or_never();
        Ok(tunnel.ok_or(Error::ConnectionFailed)??.0.into_inner())
    }
}

fn dial(details: &ConnectionDetails) -> Result<Box<dyn Transport>, Error> {
    Ok(TcpConnector::default().connect(details, None::<()>)?.ok_or(Error::ConnectionFailed)?.boxed())
}

fn socket(transport: Box<dyn Transport>, details: &ConnectionDetails) -> TransportAdapter {
    let mut socket = TransportAdapter::new(transport, details.current_time.clone());
    socket.set_timeout(details.timeout);
    socket
}

fn handshake(
    transport: Box<dyn Transport>,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    details: &ConnectionDetails,
) -> Result<Box<dyn Transport>, Error> {
    let mut stream = StreamOwned::new(ClientConnection::new(config, name)?, socket(transport, details));
    stream.conn.complete_io(&mut stream.sock)?;
    let buffers = LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
    Ok(Box::new(TlsTransport { stream, buffers }))
}

/// Lets a proxy's asynchronous handshake run on a blocking socket.
struct NeverPending(TransportAdapter);

impl AsyncRead for NeverPending {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.read(buffer.initialize_unfilled()).map(|bytes| buffer.advance(bytes)))
    }
}

impl AsyncWrite for NeverPending {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(self.0.write(bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.flush())
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Carries one request to a proxy, with the whole URL in the request line. ureq writes only the path.
#[derive(Debug)]
struct Forwarded {
    transport: Box<dyn Transport>,
    /// Present until the request line is sent.
    unsent: Option<(Proxy, Uri)>,
}

impl Transport for Forwarded {
    fn buffers(&mut self) -> &mut dyn Buffers {
        self.transport.buffers()
    }

    fn transmit_output(&mut self, bytes: usize, timeout: NextTimeout) -> Result<(), Error> {
        let Some((proxy, url)) = self.unsent.take() else { return self.transport.transmit_output(bytes, timeout) };
        let output = self.transport.buffers().output();
        let head = forwarded_head(&output[..bytes], &proxy, &url).ok_or(Error::ConnectionFailed)?;
        for chunk in head.chunks(output.len()) {
            self.transport.buffers().output()[..chunk.len()].copy_from_slice(chunk);
            self.transport.transmit_output(chunk.len(), timeout)?;
        }
        Ok(())
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.transport.await_input(timeout)
    }

    /// Keeps the connection out of the pool, because the start of a second request could not be told from a body.
    fn is_open(&mut self) -> bool {
        false
    }
}

fn forwarded_head(head: &[u8], proxy: &Proxy, url: &Uri) -> Option<Vec<u8>> {
    let (line, headers) = head.split_at(head.iter().position(|byte| *byte == b'\n')? + 1);
    let (method, rest) = std::str::from_utf8(line).ok()?.split_once(' ')?;
    let server = url.authority()?.as_str().rsplit('@').next()?;
    Some([format!("{method} http://{server}{rest}{}", proxy.authorization_line()).as_bytes(), headers].concat())
}

struct TlsTransport {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl std::fmt::Debug for TlsTransport {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("TlsTransport").finish_non_exhaustive()
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, bytes: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..bytes])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let bytes = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(bytes);
        Ok(bytes > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}
