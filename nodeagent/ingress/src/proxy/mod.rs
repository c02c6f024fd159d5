//! Handles a request: finds its rule, runs the rule's filters if it has any, and returns the pod's response.

mod authenticate;
mod choice;
mod deadline;
mod external;
mod filtered;
mod front;
mod hsts;
mod mirror;
mod pool;
mod recorded;
mod upstream;
mod workers;

use crate::backend_tls::TlsClients;
use crate::balancer::Balancer;
use crate::filters::client_certificate::{self, Presented};
use crate::filters::limits::Limiter;
use crate::filters::url::origin;
use crate::filters::{Exchange, Reply};
use crate::headers::{self, Forwarding};
use crate::http2::Clients;
use crate::metrics::RecentSeries;
use crate::path::{ACME_PREFIX, is_acme_challenge, normalize};
use crate::record::{Record, Recorder};
use crate::retryable_body::RetryableBody;
use crate::settings::TlsRedirect;
use crate::table::{Entrance, Miss, Query, Rule, Table, host_name};
use crate::traffic::Outcome;
use arc_swap::{ArcSwap, Guard};
use authenticate::Authenticator;
use deadline::WithDeadline;
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::client::legacy::Builder;
use hyper_util::rt::TokioIo;
use kubus_http::client::{ClientBuilder, Idle};
use kubus_http::{Body, full};
use recorded::Recorded;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SetOnce};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use upstream::Upstream;

pub(crate) use front::{Front, Visitor};
pub(crate) use pool::Pool;
pub(crate) use upstream::RETRY_DELAY;
pub(crate) use workers::Workers;

/// Timeout for connecting to a backend.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an idle backend connection is pooled. Many servers close theirs after 5 s. Closing earlier avoids sending a
/// request on a connection that the server is closing.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum idle connections per backend.
const POOL_IDLE_LIMIT: usize = 64;
/// Maximum number of headers in a backend's response.
const HEADERS_LIMIT: usize = 500;
/// How long a client may pause while sending a request body.
const CLIENT_BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of all request bodies that are kept for retries and mirrors.
const BUFFERED_LIMIT_BYTES: usize = 64 << 20;
/// Interval of HTTP/2 pings on backend connections.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(30);

/// The client side of a connection.
pub struct Peer {
    /// The client's address.
    pub address: IpAddr,
    /// The listener's port.
    pub port: u16,
    /// Whether the connection uses TLS.
    pub is_tls: bool,
    /// The permit from the connection limit. An upgraded connection keeps it.
    pub place: Option<OwnedSemaphorePermit>,
}

pub(crate) const HTTPS_PORT: u16 = 443;

/// A client's connection, with the results of its TLS handshake.
pub struct Connection {
    pub peer: Arc<Peer>,
    /// Whether a load balancer has ended TLS. As in ingress-nginx, the port 443 in its PROXY header says so.
    pub has_tls_in_front: bool,
    /// `None` if the client was not asked for a certificate.
    pub presented: Option<Presented>,
    /// The name in the handshake, if the client sent one.
    pub server_name: Option<String>,
    /// False on a port that only Gateways have.
    pub serves_ingresses: bool,
    /// The address that it arrived at, if a Gateway has that to itself.
    pub own_address: Option<IpAddr>,
    /// The backend connections of the worker that serves it, if one does.
    pub pool: Option<Arc<Pool>>,
    forwarding: Forwarding,
    series: Arc<RecentSeries>,
}

impl Connection {
    pub fn new(peer: Arc<Peer>) -> Self {
        let (forwarding, series) = (Forwarding::new(peer.address, peer.port, peer.is_tls), Arc::default());
        Self {
            peer,
            has_tls_in_front: false,
            presented: None,
            server_name: None,
            serves_ingresses: true,
            own_address: None,
            pool: None,
            forwarding,
            series,
        }
    }

    pub fn query<'a>(&self, host: &'a str) -> Query<'a> {
        let entrance = Entrance { address: self.own_address, port: self.peer.port };
        Query { host, entrance, serves_ingresses: self.serves_ingresses, request: None }
    }
}

/// The reverse proxy. Cheap to clone.
#[derive(Clone)]
pub struct Proxy {
    inner: Arc<Inner>,
}

struct Inner {
    table: Arc<ArcSwap<Table>>,
    http2: Clients,
    /// For connections that no worker serves, and for mirrored requests.
    pool: Arc<Pool>,
    workers: Workers,
    tls: TlsClients<RetryableBody<Incoming>>,
    balancer: Mutex<Balancer>,
    limiter: Mutex<Limiter>,
    authenticator: Authenticator,
    names: external::Names,
    /// One permit for each byte that may yet be buffered, and for each mirrored request.
    buffer_bytes: Arc<Semaphore>,
    mirrors: Arc<Semaphore>,
    records: Recorder,
    front: Front,
    /// The port in HTTPS redirects.
    tls_port: u16,
    stop: CancellationToken,
    retired: SetOnce<()>,
    tunnels: TaskTracker,
}

impl Proxy {
    /// Creates a proxy that routes by the current contents of `table`. Its listeners hand their connections to `workers`.
    pub fn new(
        table: Arc<ArcSwap<Table>>,
        records: Recorder,
        tls_port: u16,
        stop: CancellationToken,
        workers: Workers,
        front: Front,
    ) -> Self {
        let inner = Inner {
            pool: Arc::default(),
            workers,
            table,
            http2: Clients::default(),
            tls: TlsClients::new(),
            balancer: Mutex::default(),
            limiter: Mutex::default(),
            authenticator: Authenticator::new(),
            names: external::Names::default(),
            buffer_bytes: Arc::new(Semaphore::new(BUFFERED_LIMIT_BYTES)),
            mirrors: Arc::new(Semaphore::new(mirror::IN_FLIGHT_LIMIT)),
            records,
            front,
            tls_port,
            stop,
            retired: SetOnce::new(),
            tunnels: TaskTracker::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// The metrics and the access log.
    pub fn records(&self) -> &Recorder {
        &self.inner.records
    }

    /// Cancelled when the process stops.
    pub fn stopping(&self) -> &CancellationToken {
        &self.inner.stop
    }

    /// Set when a successor has taken the ports.
    pub(crate) fn retired(&self) -> &SetOnce<()> {
        &self.inner.retired
    }

    /// The upgraded connections, which outlive the tasks that accepted them.
    pub(crate) fn tunnels(&self) -> &TaskTracker {
        &self.inner.tunnels
    }

    pub(crate) fn workers(&self) -> &Workers {
        &self.inner.workers
    }

    pub(crate) fn table(&self) -> Guard<Arc<Table>> {
        self.inner.table.load()
    }

    /// Handles a request. Failures become error pages.
    pub(crate) async fn serve(&self, connection: &Connection, mut request: Request<Incoming>) -> Response<Body> {
        let mut visitor = self.inner.front.visitor(&connection.peer, request.headers());
        if connection.has_tls_in_front {
            visitor = Visitor { port: HTTPS_PORT, is_tls: true, is_proxied: true, ..visitor };
        }
        let mut record = self.inner.records.begin(visitor.address, &request);
        record.set_series(connection.series.clone());
        let client = hyper::upgrade::on(&mut request);
        let (head, body) = request.into_parts();
        let (uri, host_header) = (head.uri.clone(), head.headers.get(header::HOST).cloned());
        let authority = uri.authority().map(|authority| authority.as_str());
        let authority = authority.or_else(|| host_header.as_ref()?.to_str().ok()).unwrap_or_default();
        let (host, path) = (host_name(authority), normalize(uri.path()));
        let mut exchange = Exchange {
            connection,
            visitor,
            authority,
            host: &host,
            uri: &uri,
            path: &path,
            head,
            response_headers: Vec::new(),
            response_edits: Vec::new(),
            deadline: None,
            wants_hsts: false,
        };
        let mut response = match self.respond(&mut record, &mut exchange, body).await {
            Ok(response) => {
                proxy_response(&connection.peer, record, client, response, self).map(|body| match exchange.deadline {
                    Some(deadline) => WithDeadline::new(body, deadline).boxed_unsync(),
                    None => body,
                })
            }
            Err(reply) => local_response(record, reply),
        };
        response.headers_mut().entry(header::SERVER).or_insert(HeaderValue::from_static("kubus"));
        hsts::add_default(&exchange, response.headers_mut());
        exchange.finish(response.headers_mut());
        response
    }

    async fn respond(
        &self,
        record: &mut Record,
        exchange: &mut Exchange<'_>,
        body: Incoming,
    ) -> Result<Response<Body>, Reply> {
        // Before routing, so that no redirect, access control or tenant's path keeps the CA from it.
        if is_acme_challenge(exchange.uri.path()) {
            let table = self.table();
            if let Some(response) = table.challenge_response(exchange.host, exchange.uri.path()) {
                return Ok(Response::new(full(response)));
            }
            if table.has_automatic_certificate(exchange.host) {
                return Err(Reply::new(StatusCode::NOT_FOUND, "404 Kubus gets the certificate of this host\n"));
            }
        }
        let rule = self.route(record, exchange)?;
        // HTTP/2 streams may be quiet for a long time, and pings detect a dead client.
        let body = RetryableBody::new(body, (exchange.head.version != Version::HTTP_2).then_some(CLIENT_BODY_TIMEOUT));
        // Boxed, so that requests without filters do not carry their state.
        if let Some(filters) = &rule.filters {
            return Box::pin(self.filtered(record, exchange, body, &rule, filters)).await;
        }
        let upstream = Upstream::of(rule.route.clone());
        Ok(self.send_with_retries(record, exchange, body, upstream).await?.0)
    }

    /// Finds the request's rule, applies its host's requirements, and prepares the headers for forwarding.
    fn route(&self, record: &mut Record, exchange: &mut Exchange<'_>) -> Result<Arc<Rule>, Reply> {
        // A backend or an authentication server could read another host in these.
        if exchange.authority.contains(['@', '/', '\\', '?', '#', ',', ' ']) {
            return Err(Reply::new(StatusCode::BAD_REQUEST, "400 the host is not valid\n"));
        }
        let (table, name) = (self.table(), exchange.connection.server_name.as_deref());
        let found = table.find(&exchange.query(), exchange.uri.path(), exchange.path);
        // An owner may open its host to other namespaces' routes, but those must not prove control of it to a CA.
        let found = found.and_then(|found| {
            let is_challenge = exchange.path.starts_with(ACME_PREFIX.as_bytes());
            let is_refused = is_challenge && table.anywhere.owners.refuses(exchange.host, &found.rule.route.ingress.0);
            if is_refused { Err(Miss::NotFound) } else { Ok(found) }
        });
        let visitor = exchange.visitor;
        let redirects =
            self.inner.front.redirects(&table, exchange, found.ok().map(|found| &**found.rule), self.inner.tls_port);
        hsts::choose(&table, found.ok().map(|found| &**found.rule), exchange);
        let is_misdirected = || name.is_some_and(|name| table.is_misdirected(&exchange.query(), name));
        let found = found.map_err(|miss| match miss {
            Miss::NotFound if redirects => self.redirect_to_https(exchange),
            Miss::NotFound if is_misdirected() => Reply::misdirected(),
            Miss::NotFound => {
                if let Some(route) = table.sole_route(&exchange.query()) {
                    self.records().metrics.traffic.count_unrouted(route);
                }
                Reply::new(StatusCode::NOT_FOUND, "default backend - 404\n")
            }
            Miss::Ambiguous => {
                Reply::new(StatusCode::BAD_REQUEST, "400 the path is ambiguous; send it in normal form\n")
            }
        })?;
        let request_headers = &mut exchange.head.headers;
        // In an h2c tunnel, a client could request any path of the pod, past the other rules' access control.
        let is_tunnel = |name: &HeaderValue| String::from_utf8_lossy(name.as_bytes()).to_lowercase().contains("h2c");
        let protocol = headers::strip(request_headers).filter(|name| !is_tunnel(name));
        let drops_underscores = found.rule.conditions.is_none() && !found.rule.route.settings.passes_underscores;
        headers::drop_ambiguous(request_headers, drops_underscores);
        let forwarded = visitor.is_proxied.then(|| Forwarding::new(visitor.address, visitor.port, visitor.is_tls));
        forwarded.as_ref().unwrap_or(&exchange.connection.forwarding).apply(request_headers, exchange.authority);
        if let Some(protocol) = protocol {
            headers::upgrade(request_headers, protocol);
        }
        record.set_route(&found.rule.route, request_headers);
        if let Some(refusal) = found.rule.refusal() {
            return Err(refusal.reply());
        }
        // A browser reuses a connection for every name in its certificate, even those of another listener.
        if let (Some(conditions), Some(name)) = (&found.rule.conditions, &exchange.connection.server_name)
            && !conditions.attachment.serves(name)
        {
            return Err(Reply::misdirected());
        }
        let termination = found.rule.conditions.as_ref().and_then(|own| own.attachment.termination.as_ref());
        if let Some(validation) = termination.and_then(|termination| termination.clients.as_ref()) {
            client_certificate::validate(validation, exchange)?;
        }
        // The CA that validates a challenge has no client certificate, and the host may have no certificate yet.
        let is_solver = found.rule.filters.as_ref().is_some_and(|filters| filters.is_acme_solver);
        if is_solver && !visitor.is_tls && is_acme_challenge(exchange.uri.path()) {
            headers::remove_where(&mut exchange.head.headers, |name| name.starts_with("ssl-client-"));
            return Ok(found.rule.clone());
        }
        let needs_tls = || match found.rule.route.settings.to_tls {
            _ if found.client_auth.iter().any(|auth| auth.is_required()) => true,
            TlsRedirect::Never => false,
            TlsRedirect::WithCertificate => table.certificate(exchange.host).is_some(),
            TlsRedirect::Always => true,
        };
        if redirects || (!visitor.is_tls && needs_tls()) {
            return Err(self.redirect_to_https(exchange));
        }
        found.client_auth.iter().try_for_each(|auth| auth.apply(exchange))?;
        Ok(found.rule.clone())
    }

    fn redirect_to_https(&self, exchange: &Exchange<'_>) -> Reply {
        let port = (!exchange.visitor.is_proxied).then_some(self.inner.tls_port);
        // Status 308 preserves the method and body.
        Reply::redirect(
            StatusCode::PERMANENT_REDIRECT,
            &(origin("https", exchange.host, port) + exchange.request_uri()),
        )
    }
}

/// The settings shared by the HTTP/1.1 and HTTP/2 backend clients.
pub fn client_builder() -> Builder {
    let mut builder = ClientBuilder::pool(Idle { limit: POOL_IDLE_LIMIT, timeout: POOL_IDLE_TIMEOUT });
    builder.http1_max_headers(HEADERS_LIMIT);
    builder
}

/// Converts the backend's response for the client. After a 101 response, tunnels the upgraded connection.
fn proxy_response(
    peer: &Arc<Peer>,
    mut record: Record,
    client: OnUpgrade,
    mut response: Response<Body>,
    proxy: &Proxy,
) -> Response<Body> {
    record.set_status(response.status().as_u16());
    record.count(Outcome::from_pod(response.status().as_u16()));
    let pod = (response.status() == StatusCode::SWITCHING_PROTOCOLS).then(|| hyper::upgrade::on(&mut response));
    let (mut head, body) = response.into_parts();
    let protocol = headers::strip(&mut head.headers);
    headers::normalize_length(&mut head.headers, head.status);
    // Let hyper use the client's HTTP version.
    head.version = Version::default();
    let Some(pod) = pod else {
        return Response::from_parts(head, Recorded { body, record }.boxed_unsync());
    };
    if let Some(protocol) = protocol {
        headers::upgrade(&mut head.headers, protocol);
    }
    let stop = proxy.stopping().clone();
    let peer = peer.clone();
    proxy.tunnels().spawn(async move {
        let _permit = peer;
        tokio::select! {
            () = tunnel(client, pod, &mut record) => {}
            () = stop.cancelled() => {}
        }
    });
    Response::from_parts(head, full(""))
}

/// Copies data in both directions until both sides close.
async fn tunnel(client: OnUpgrade, pod: OnUpgrade, record: &mut Record) {
    let (client, pod) = match tokio::try_join!(client, pod) {
        Ok(both) => both,
        Err(error) => return tracing::debug!(%error, "connection upgrade failed"),
    };
    match tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(pod)).await {
        Ok((_, bytes)) => record.add_bytes_sent(bytes),
        Err(error) => tracing::debug!(%error, "upgraded connection failed"),
    }
}

fn local_response(mut record: Record, reply: Reply) -> Response<Body> {
    record.set_status(reply.status.as_u16());
    record.add_bytes_sent(reply.body.len() as u64);
    let mut response = Response::new(full(reply.body));
    *response.status_mut() = reply.status;
    response.headers_mut().extend(reply.headers);
    response.headers_mut().entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
