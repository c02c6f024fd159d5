//! `kubus proxy`: a local gateway that serves the API with the user's credentials, for curl and browsers.
//! <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_proxy/>

mod files;
mod filter;

use crate::connection::{self, Client};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::grammar::GlobalArgs;
use crate::https::{self, HttpsServer};
use crate::server::Caller;
use clap::Args;
use files::{Files, FilesArgs};
use filter::{Filter, FilterArgs, Prefix};
use http::{HeaderMap, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use kubus_client::Bus;
use kubus_gateway::Gateway;
use kubus_gateway::credentials::Peer;
use kubus_gateway::tls::clients::ClientCertificate;
use kubus_http::{Body, TimeoutSwitch};
use kubus_proto::user::{Credential, OnBehalf};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;

/// Run a local HTTP proxy to the API server that uses your credentials
#[derive(Args, Clone, Debug)]
pub struct ProxyArgs {
    /// Port to listen on; 0 picks a free port
    #[arg(short = 'p', long, value_name = "PORT", default_value_t = 8001)]
    port: u16,
    /// IP address to listen on
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    address: IpAddr,
    /// Listen on this Unix socket instead of a port
    #[arg(short = 'u', long, value_name = "PATH")]
    unix_socket: Option<PathBuf>,
    /// URL prefix of the API
    #[arg(long, value_name = "PATH", default_value = "/")]
    api_prefix: String,
    #[command(flatten)]
    files: FilesArgs,
    #[command(flatten)]
    filter: FilterArgs,
}

/// State shared by all connections.
struct Proxy {
    upstream: Upstream,
    /// `None` if filtering is disabled.
    filter: Option<Filter>,
    prefix: Prefix,
    /// Static files, if any.
    files: Option<Files>,
}

/// Where requests go.
enum Upstream {
    /// A gateway in this process, and the authentication and impersonation headers for requests that have none.
    Nats(Gateway, HeaderMap),
    Https(HttpsServer),
}

impl Upstream {
    async fn over_nats(caller: &Caller) -> Result<Self> {
        let gateway = Gateway::new(CancellationToken::new());
        gateway.connected(Bus::connect(&caller.credentials).await?);
        Ok(Self::Nats(gateway, caller.on_behalf.as_ref().map(headers_of).transpose()?.unwrap_or_default()))
    }
}

/// Runs the command until it is interrupted.
pub async fn run(args: ProxyArgs, global: &GlobalArgs, context: &Context) -> Result<()> {
    let filter = Filter::new(&args.filter)?;
    if filter.is_none() {
        context
            .console
            .error_line("Request filter disabled, your proxy is vulnerable to XSRF attacks, please be cautious");
    }
    let upstream = match connection::client(context)? {
        Some(Client::Https(server)) => Upstream::Https(server.clone()),
        Some(Client::Nats { caller, .. }) => Upstream::over_nats(caller).await?,
        None => Upstream::over_nats(&global.caller()?).await?,
    };
    let (prefix, files) = (Prefix::new(&args.api_prefix), Files::new(&args.files));
    let proxy = Arc::new(Proxy { upstream, filter, prefix, files });
    let interrupted = tokio::signal::ctrl_c();
    if let Some(path) = &args.unix_socket {
        // Remove a stale socket file.
        let _ = std::fs::remove_file(path);
        let socket = UnixListener::bind(path).map_err(|error| cannot_listen(&path.display(), &error))?;
        context.console.line(&format!("Starting to serve on {}", path.display()));
        let serving = async {
            while let Ok((stream, _)) = socket.accept().await {
                tokio::spawn(proxy.clone().serve(stream, SocketAddr::from(([127, 0, 0, 1], 0))));
            }
        };
        tokio::select! { () = serving => {}, _ = interrupted => {} }
        let _ = std::fs::remove_file(path);
        return Ok(());
    }
    let address = SocketAddr::new(args.address, args.port);
    let socket = TcpListener::bind(address).await.map_err(|error| cannot_listen(&address, &error))?;
    context.console.line(&format!("Starting to serve on {}", socket.local_addr()?));
    let serving = async {
        while let Ok((stream, peer)) = socket.accept().await {
            let _ = stream.set_nodelay(true);
            tokio::spawn(proxy.clone().serve(stream, peer));
        }
    };
    tokio::select! { () = serving => {}, _ = interrupted => {} }
    Ok(())
}

fn cannot_listen(address: &dyn std::fmt::Display, error: &std::io::Error) -> CliError {
    CliError::message(format!("listen {address}: {}", crate::error::go_error_text(error)))
}

/// The HTTP headers that identify the user.
fn headers_of(on_behalf: &OnBehalf) -> Result<HeaderMap> {
    let authorization = match &on_behalf.credential {
        Credential::Bearer(token) => Some(format!("Bearer {token}")),
        _ => None,
    };
    https::identity_headers(authorization.as_deref(), on_behalf.impersonate.as_ref())
}

impl Proxy {
    async fn serve(self: Arc<Self>, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, address: SocketAddr) {
        let peer = Arc::new(Peer { address, shown: ClientCertificate::Nothing, paced: TimeoutSwitch::default() });
        let service = service_fn(|request| {
            let (proxy, peer) = (self.clone(), peer.clone());
            let filter = kubus_http::body::head_filter(&request);
            async move { Ok::<_, std::convert::Infallible>(filter(proxy.respond(&peer, request).await)) }
        });
        let builder = auto::Builder::new(TokioExecutor::new());
        if let Err(error) = builder.serve_connection_with_upgrades(TokioIo::new(stream), service).await {
            tracing::debug!(error = %*error, "proxy connection closed");
        }
    }

    async fn respond(&self, peer: &Peer, mut request: Request<Incoming>) -> Response<Body> {
        let below = self.prefix.strip(request.uri());
        let is_file = |files: &&Files| below.is_none() || !self.prefix.is_longer_than(&files.prefix);
        if let Some(files) = self.files.as_ref().filter(is_file) {
            let path = request.uri().path().to_owned();
            if let Some(response) = files.respond(&path).await {
                return response;
            }
        }
        let Some(uri) = below else {
            return text(StatusCode::NOT_FOUND, "404 page not found\n");
        };
        *request.uri_mut() = uri;
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
        let host = host.or_else(|| request.uri().host()).unwrap_or_default();
        // Only browsers send `Origin`, and they enforce the same-origin policy for everything but WebSockets.
        let page = request.headers().get(header::ORIGIN).filter(|_| request.headers().contains_key(header::UPGRADE));
        let passes = |filter: &Filter| {
            filter.accepts(request.method().as_str(), request.uri().path(), host)
                && page.is_none_or(|origin| filter.accepts_origin(origin.to_str().unwrap_or_default()))
        };
        if !self.filter.as_ref().is_none_or(passes) {
            return text(StatusCode::FORBIDDEN, "Forbidden\n");
        }
        match &self.upstream {
            Upstream::Https(server) => {
                // As kubectl does. It tells the gateway that the browser is on this origin and not on its own.
                if let Ok(address) = peer.address.ip().to_string().parse() {
                    request.headers_mut().append("x-forwarded-for", address);
                }
                server.forward(request).await
            }
            Upstream::Nats(gateway, headers) => {
                kubus_client::https::add_missing(request.headers_mut(), headers);
                gateway.handle(peer, request).await
            }
        }
    }
}

fn text(code: StatusCode, body: &'static str) -> Response<Body> {
    let mut response = Response::new(kubus_http::full(body));
    *response.status_mut() = code;
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::user::UserInfo;

    #[test]
    fn whom_it_speaks_for_stands_in_headers() {
        let user = UserInfo {
            name: "jane".to_owned(),
            groups: vec!["a".to_owned(), "b".to_owned()],
            extra: [("acme.com/x".to_owned(), vec!["1".to_owned()])].into(),
            ..UserInfo::default()
        };
        let on_behalf =
            OnBehalf { credential: Credential::Bearer("t".to_owned()), impersonate: Some(user), ..OnBehalf::default() };
        let headers = headers_of(&on_behalf).expect("headers");
        let all = |name: &str| headers.get_all(name).iter().map(|v| v.to_str().expect("text")).collect::<Vec<_>>();
        assert_eq!(all("authorization"), ["Bearer t"]);
        assert_eq!((all("impersonate-user"), all("impersonate-group")), (vec!["jane"], vec!["a", "b"]));
        assert_eq!(all("impersonate-extra-acme.com%2fx"), ["1"]);
        assert!(all("impersonate-uid").is_empty());
    }
}
