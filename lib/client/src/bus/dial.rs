//! Opens the NATS connection, and holds the state that its requests share.

use super::link::{Link, LinkEvents};
use super::local_reads::LocalReads;
use super::manager::policy::jittered;
use super::manager::{self, Manager};
use super::nats_dialer::NatsDialer;
use super::recent::Recent;
use super::replies::Replies;
use super::selector::{HANDSHAKES, Selector, wait_for_greeting};
use super::settings::{Settings, local_first};
use super::shortcut::ShortcutSlot;
use super::transport::Transport;
use super::{Bus, BusError};
use crate::watch::Bookmarks;
use async_nats::{ConnectErrorKind, ServerAddr, Subject};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use kubus_proto::{rng, subject};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// The pause before the one retry of rejected credentials.
const REFUSAL_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Total timeout of [`connect`].
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// When a handshake has taken this long, one with the next server starts beside it.
const HEAD_START: Duration = Duration::from_secs(1);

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
    pub(super) manager: Manager,
    /// It holds a subscription, which would keep the connection open.
    _dispatcher: AbortOnDropHandle<()>,
    bookmarks: tokio::sync::OnceCell<Bookmarks>,
    pub(super) hubs: crate::watch::Hubs,
}

impl Connection {
    /// Returns the leader's bookmarks, subscribing on first use.
    pub(super) async fn bookmarks(&self) -> Result<Bookmarks, BusError> {
        let is_first = !self.bookmarks.initialized();
        let subscribed = self.bookmarks.get_or_try_init(|| Bookmarks::subscribe(&*self.transport)).await;
        if is_first {
            self.manager.signals.subscribed.notify_one();
        }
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
            _dispatcher: AbortOnDropHandle::new(tokio::spawn(kubus_os::panics::fatal(replies.clone().dispatch(inbox)))),
            identity: identity.to_owned(),
            servers: servers.to_owned(),
            replies,
            read_timed_out: Recent::default(),
            local_reads: LocalReads::default(),
            shortcut: OnceLock::new(),
            heartbeat: Duration::ZERO,
            link,
            manager: Manager::default(),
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
    Replies::new(format!("{}.{}", subject::inbox(identity), rng::uuid().simple()))
}

/// Connects as `identity` over `transport`.
pub(super) async fn join(transport: Arc<dyn Transport>, identity: &str) -> Result<Connection, BusError> {
    let (link, _) = watch::channel(Link { connected: true, losses: 0 });
    Connection::begin(transport, identity, "a simulation", replies_to(identity), link).await
}

/// Connects to the first server that completes a handshake, or fails within [`CONNECT_TIMEOUT`].
// Boxed, because every crate that awaits an `async fn` compiles it again, here with most of the NATS client.
#[inline(never)]
pub(super) fn connect(settings: Settings) -> BoxFuture<'static, Result<Bus, BusError>> {
    Box::pin(async move {
        match race(&settings, false).await {
            // A server that reloads its configuration, as after a revocation, may reject a handshake in progress.
            Err(BusError::Refused { .. }) => {
                sleep(REFUSAL_RETRY_DELAY).await;
                race(&settings, false).await
            }
            result => result,
        }
    })
}

/// Like [`connect`], but retries each server until one accepts.
#[inline(never)]
pub(super) fn connect_retrying(settings: Settings) -> BoxFuture<'static, Bus> {
    Box::pin(async move {
        loop {
            match race(&settings, true).await {
                Ok(bus) => return bus,
                Err(error) => tracing::warn!(%error, "failed to connect to NATS; retrying"),
            }
            sleep(HANDSHAKES.limit).await;
        }
    })
}

/// Tries the servers in the order of preference. A slow one delays the next by [`HEAD_START`], and may still win.
async fn race(settings: &Settings, retries: bool) -> Result<Bus, BusError> {
    let servers = &local_first(&settings.credentials.servers);
    let turns = &Semaphore::new(1);
    let mut attempts = FuturesUnordered::new();
    for (position, server) in (0_u32..).zip(servers) {
        attempts.push(async move {
            if let Ok(Ok(turn)) = timeout(HEAD_START.max(settings.heartbeat) * position, turns.acquire()).await {
                turn.forget();
            }
            match connect_to(settings, servers, server).await.inspect_err(|_| turns.add_permits(1)) {
                Err(error) if retries => retry(settings, servers, server, error).await,
                result => result,
            }
        });
    }
    let first = async {
        let mut result = Err(unreachable(settings, "the credentials list no server".to_owned()));
        while matches!(result, Err(BusError::Unreachable { .. })) {
            let Some(next) = attempts.next().await else { break };
            result = next;
        }
        result
    };
    if retries {
        return first.await;
    }
    timeout(CONNECT_TIMEOUT, first)
        .await
        .unwrap_or_else(|_| Err(unreachable(settings, "the connection timed out".to_owned())))
}

/// Retries a server after `error`, and logs each distinct error once. Fails only if its URL is invalid.
async fn retry(settings: &Settings, servers: &[String], server: &str, mut error: BusError) -> Result<Bus, BusError> {
    let Ok(address) = server.parse::<ServerAddr>() else { return Err(error) };
    let mut logged = String::new();
    let mut delay = HANDSHAKES.first;
    loop {
        if error.to_string() != logged {
            logged = error.to_string();
            tracing::warn!(identity = %settings.credentials.identity, server, %error, "failed to connect to NATS; retrying");
        }
        sleep(jittered(delay, rng::fraction())).await;
        delay = HANDSHAKES.after(delay);
        wait_for_greeting(&address).await;
        error = match connect_to(settings, servers, server).await {
            Ok(bus) => return Ok(bus),
            Err(error) => error,
        };
    }
}

/// Makes one handshake with `server`, and starts the connection's manager.
async fn connect_to(settings: &Settings, servers: &[String], server: &str) -> Result<Bus, BusError> {
    let identity = &settings.credentials.identity;
    let replies = replies_to(identity);
    let (link, _) = watch::channel(Link { connected: true, losses: 0 });
    let events = Arc::new(LinkEvents::new(link.clone(), replies.clone()));
    let selector = Arc::new(Selector::new(servers.to_vec(), server));
    let options = settings.options().map_err(|reason| unreachable(settings, reason))?;
    let options = selector.clone().install(options).event_callback(move |event| {
        events.handle(&event);
        std::future::ready(())
    });
    let nats = options.connect(servers.to_vec()).await.map_err(|error| match error.kind() {
        ConnectErrorKind::Authentication | ConnectErrorKind::AuthorizationViolation => {
            BusError::Refused { identity: identity.clone() }
        }
        _ => unreachable(settings, causes(&error)),
    })?;
    let listed = settings.credentials.servers.join(",");
    let mut connection = Connection::begin(Arc::new(nats.clone()), identity, &listed, replies, link).await?;
    connection.nats = Some(nats.clone());
    connection.heartbeat = settings.heartbeat;
    let bus = Bus::over(connection);
    if let Some(policy) = settings.policy() {
        manager::start(&bus, Arc::new(NatsDialer { nats, selector, settings: settings.clone() }), policy);
    }
    Ok(bus)
}

fn unreachable(settings: &Settings, reason: String) -> BusError {
    BusError::Unreachable { servers: settings.credentials.servers.join(","), reason }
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
