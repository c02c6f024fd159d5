//! Opens the NATS connection: authentication, TLS, timeouts and per-connection state.

use super::BusError;
use super::link::{Link, LinkEvents};
use super::local_reads::LocalReads;
use super::recent::Recent;
use super::replies::Replies;
use super::shortcut::ShortcutSlot;
use super::transport::Transport;
use crate::Credentials;
use crate::watch::Bookmarks;
use async_nats::{ConnectErrorKind, ConnectOptions, Subject};
use futures::future::BoxFuture;
use kubus_proto::credentials::RENEWER;
use kubus_proto::internal::parts::INBOX_TOKEN;
use kubus_proto::join::JOIN_NODE;
use kubus_proto::{rng, subject};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// Ping interval in milliseconds. The client drops a server after two missed pongs. The NATS default of one minute
/// would leave requests on a dead connection for that long.
const PING_INTERVAL_MS: u64 = 250;
/// The pause before the one retry of rejected credentials.
const REFUSAL_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Ping interval where a slow link or a busy host is likelier than a dead server. Only a complete message resets the
/// timer, so each must arrive within three intervals. Including a reconnect, that is still less than the node grace
/// period.
const SLOW_PING_INTERVAL_MS: u64 = 1_500;
/// Ping interval where the only server is on this machine, so that there is no other to move to.
const IDLE_PING_INTERVAL_MS: u64 = 30_000;
/// Connection timeout per server, in milliseconds.
const SERVER_TIMEOUT_MS: u64 = 2_000;
/// Connection timeout for a daemon with no other host to try. On an overloaded host, restarting handshakes only adds
/// load.
const SLOW_HANDSHAKE_MS: u64 = 20_000;
/// Total timeout of [`connect`], in milliseconds.
const CONNECT_TIMEOUT_MS: u64 = 5_000;
/// Maximum delay before a reconnect, in milliseconds.
const RECONNECT_PAUSE_MS: u64 = 250;
/// Messages buffered per subscription before new ones are dropped; tens of megabytes for pods.
const SUBSCRIPTION_CAPACITY: usize = 16 * 1024;
/// Outgoing messages that can be buffered.
const SEND_CAPACITY: usize = 4 * 1024;

/// A connection and the state that its requests share.
pub(crate) struct Connection {
    pub(super) transport: Arc<dyn Transport>,
    /// The transport, if it is NATS.
    pub(super) nats: Option<async_nats::Client>,
    pub(super) identity: String,
    pub(super) servers: String,
    pub(super) read_subject: Subject,
    pub(super) write_subject: Subject,
    pub(super) replies: Arc<Replies>,
    /// When a read last timed out.
    pub(super) read_timed_out: Recent,
    pub(super) local_reads: LocalReads,
    pub(super) shortcut: OnceLock<ShortcutSlot>,
    /// A node agent's heartbeat interval, if it is set. Otherwise zero.
    pub(super) heartbeat: Duration,
    pub(super) link: watch::Sender<Link>,
    dispatcher: tokio::task::AbortHandle,
    bookmarks: tokio::sync::OnceCell<Bookmarks>,
    pub(super) hubs: crate::watch::Hubs,
}

impl Drop for Connection {
    fn drop(&mut self) {
        // The task holds a subscription, which would keep the connection open.
        self.dispatcher.abort();
    }
}

impl Connection {
    /// Returns the leader's bookmarks, subscribing on first use.
    pub(super) async fn bookmarks(&self) -> Result<Bookmarks, BusError> {
        let subscribed = self.bookmarks.get_or_try_init(|| Bookmarks::subscribe(&*self.transport)).await;
        subscribed.cloned().map_err(|reason| self.closed(reason))
    }

    /// Returns the bookmarks only if they are already subscribed.
    pub(super) fn subscribed_bookmarks(&self) -> Option<&Bookmarks> {
        self.bookmarks.get()
    }

    /// Subscribes to the inbox and starts dispatching replies.
    async fn begin(
        transport: Arc<dyn Transport>,
        identity: &str,
        servers: &str,
        replies: Arc<Replies>,
        link: watch::Sender<Link>,
    ) -> Result<Self, BusError> {
        let unreachable = |reason| BusError::Unreachable { servers: servers.to_owned(), reason };
        let inbox = transport.subscribe(replies.subject().into()).await.map_err(unreachable)?;
        Ok(Self {
            transport,
            nats: None,
            read_subject: subject::api(identity, subject::Route::Read).into(),
            write_subject: subject::api(identity, subject::Route::Write).into(),
            dispatcher: crate::task::spawn(crate::panics::fatal(replies.clone().dispatch(inbox))).abort_handle(),
            identity: identity.to_owned(),
            servers: servers.to_owned(),
            replies,
            read_timed_out: Recent::default(),
            local_reads: LocalReads::default(),
            shortcut: OnceLock::new(),
            heartbeat: Duration::ZERO,
            link,
            bookmarks: tokio::sync::OnceCell::new(),
            hubs: crate::watch::Hubs::default(),
        })
    }

    pub(super) fn closed(&self, reason: String) -> BusError {
        BusError::Unreachable { servers: self.servers.clone(), reason }
    }
}

/// Creates a unique reply inbox for one connection of `identity`.
fn replies_to(identity: &str) -> Arc<Replies> {
    Replies::new(format!("{}.{}.{INBOX_TOKEN}", subject::inbox(identity), rng::uuid().simple()))
}

/// Connects as `identity` over `transport`.
pub(super) async fn join(transport: Arc<dyn Transport>, identity: &str) -> Result<Connection, BusError> {
    let (link, _) = watch::channel(Link { connected: true, losses: 0 });
    Connection::begin(transport, identity, "a simulation", replies_to(identity), link).await
}

/// Connects, trying the servers for [`CONNECT_TIMEOUT_MS`] or two handshake timeouts, whichever is longer. Every
/// attempt reloads the key and token from `file`. Pings are at least `min_ping` apart.
// Boxed, because every crate that awaits an `async fn` compiles it again, here with most of the NATS client.
#[inline(never)]
pub(super) fn connect<'a>(
    credentials: &'a Credentials,
    file: Option<&'a Path>,
    min_ping: Duration,
) -> BoxFuture<'a, Result<Connection, BusError>> {
    Box::pin(async move {
        match connect_once(credentials, file, min_ping).await {
            // A server that reloads its configuration, as after a revocation, may reject a handshake in progress.
            Err(BusError::Refused { .. }) => {
                tokio::time::sleep(REFUSAL_RETRY_DELAY).await;
                connect_once(credentials, file, min_ping).await
            }
            result => result,
        }
    })
}

async fn connect_once(
    credentials: &Credentials,
    file: Option<&Path>,
    min_ping: Duration,
) -> Result<Connection, BusError> {
    let servers = credentials.servers.join(",");
    let unreachable = |reason: String| BusError::Unreachable { servers: servers.clone(), reason };
    let identity = &credentials.identity;
    let replies = replies_to(identity);
    let (link, _) = watch::channel(Link { connected: true, losses: 0 });
    let events = Arc::new(LinkEvents::new(link.clone(), replies.clone()));
    let options = options(credentials, file, min_ping).map_err(&unreachable)?.event_callback(move |event| {
        events.handle(&event);
        std::future::ready(())
    });
    let dial = async {
        let nats = options.connect(credentials.servers.clone()).await.map_err(|error| match error.kind() {
            ConnectErrorKind::Authentication | ConnectErrorKind::AuthorizationViolation => {
                BusError::Refused { identity: identity.clone() }
            }
            _ => unreachable(causes(&error)),
        })?;
        let mut connection = Connection::begin(Arc::new(nats.clone()), identity, &servers, replies, link).await?;
        connection.nats = Some(nats);
        Ok(connection)
    };
    let connected =
        tokio::time::timeout(Duration::from_millis(CONNECT_TIMEOUT_MS.max(handshake_ms(credentials, file) * 2)), dial)
            .await;
    connected.unwrap_or_else(|_| Err(unreachable("the connection timed out".to_owned())))
}

/// Retries [`connect`] until it succeeds, logging each distinct error once.
pub(super) async fn connect_retrying(credentials: &Credentials, file: Option<&Path>, min_ping: Duration) -> Connection {
    let mut last_error = String::new();
    loop {
        match connect(credentials, file, min_ping).await {
            Ok(connection) => return connection,
            Err(error) => {
                let text = error.to_string();
                if text != last_error {
                    tracing::warn!(identity = %credentials.identity, error = %text, "failed to connect to NATS; retrying");
                    last_error = text;
                }
                tokio::time::sleep(reconnect_pause(2, rng::fraction())).await;
            }
        }
    }
}

/// The delay before connection attempt `attempt`, counted from 1. The first has none.
fn reconnect_pause(attempt: usize, random: f64) -> Duration {
    if attempt <= 1 {
        return Duration::ZERO;
    }
    Duration::from_millis((RECONNECT_PAUSE_MS as f64 * (0.5 + 0.5 * random)) as u64)
}

fn handshake_ms(credentials: &Credentials, file: Option<&Path>) -> u64 {
    if file.is_some() && credentials.names_all_servers() { SLOW_HANDSHAKE_MS } else { SERVER_TIMEOUT_MS }
}

fn authentication(credentials: &Credentials, file: Option<&Path>) -> Result<ConnectOptions, String> {
    let seed = credentials.seed.trim();
    if credentials.token.is_empty() {
        return Ok(if seed.is_empty() { ConnectOptions::new() } else { ConnectOptions::with_nkey(seed.to_owned()) });
    }
    nkeys::KeyPair::from_seed(seed).map_err(|error| format!("invalid nkey seed in the credentials: {error}"))?;
    let (first, file) = (credentials.clone(), file.map(Path::to_owned));
    Ok(ConnectOptions::with_auth_callback(move |nonce| {
        let current = file.as_deref().and_then(|file| Credentials::load(file).ok()).unwrap_or_else(|| first.clone());
        let signature = nkeys::KeyPair::from_seed(current.seed.trim()).and_then(|key| key.sign(&nonce));
        std::future::ready(signature.map_err(async_nats::AuthError::new).map(|signature| {
            let mut auth = async_nats::Auth::new();
            (auth.jwt, auth.signature) = (Some(current.token), Some(signature));
            auth
        }))
    }))
}

fn options(credentials: &Credentials, file: Option<&Path>, min_ping: Duration) -> Result<ConnectOptions, String> {
    let encrypted = credentials.servers.iter().any(|server| server.starts_with("tls://"));
    let identity = &credentials.identity;
    let is_local_daemon = file.is_some() && credentials.names_all_servers();
    let may_be_slow = is_local_daemon
        || subject::node_of(identity).is_some()
        || [RENEWER, JOIN_NODE].iter().any(|prefix| identity.starts_with(prefix));
    let ping = Duration::from_millis(if is_local_daemon && credentials.servers.len() == 1 {
        IDLE_PING_INTERVAL_MS
    } else if may_be_slow {
        SLOW_PING_INTERVAL_MS
    } else {
        PING_INTERVAL_MS
    });
    let mut options = authentication(credentials, file)?
        .name(&credentials.identity)
        .custom_inbox_prefix(subject::inbox(&credentials.identity))
        .ping_interval(ping.max(min_ping))
        .connection_timeout(Duration::from_millis(handshake_ms(credentials, file)))
        .reconnect_delay_callback(|attempt| reconnect_pause(attempt, rng::fraction()))
        .subscription_capacity(SUBSCRIPTION_CAPACITY)
        .client_capacity(SEND_CAPACITY)
        // The nearest server is listed first.
        .retain_servers_order()
        .require_tls(encrypted);
    if credentials.names_all_servers() {
        // Only multi-host clusters gain and lose servers.
        options = options.ignore_discovered_servers();
    }
    if encrypted {
        options = options.add_root_certificates(super::trust::file(&credentials.certificate_authority)?);
    }
    Ok(options)
}

/// Formats an error with its sources, because the outermost one only says "IO error".
fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text = format!("{text}: {inner_text}");
        }
        source = inner.source();
    }
    crate::certificate::clock_advice(&text).map(|advice| format!("{text}; {advice}")).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnects_come_soon_and_spread() {
        assert_eq!(reconnect_pause(1, 0.5), Duration::ZERO);
        assert_eq!(reconnect_pause(2, 0.0).as_millis(), 125);
        assert_eq!(reconnect_pause(90, 1.0).as_millis(), 250);
    }
}
