//! Feeds a connection's events to the state machine, and executes its actions.

use super::machine::Machine;
use super::policy::{Policy, Reach};
use super::probe::Prober;
use super::step::{Action, Event, Facts, Reason};
use super::test_connection::TestConnection;
use super::{Dialer, MISSING_ROUTES, Signals};
use crate::bus::Link;
use crate::bus::dial::Connection;
use crate::bus::selector::HANDSHAKE_TIMEOUT;
use crate::bus::transport::Transport;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use kubus_os::starvation::{self, Clock};
use kubus_proto::{codec, rng};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// A server that takes longer to greet is frozen, unreachable, or too busy for another handshake.
const GREETING_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a test waits for the leader, in addition to the time that its handshake took.
const TEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The probes of one test. Nodes and starved processes send only one, since more would add to an overload.
const TEST_PROBES: u32 = 4;
/// How often the list of servers is read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);
/// The same while the connection is being probed in vain.
const URGENT_REFRESH_INTERVAL: Duration = Duration::from_secs(2);

struct TestResult {
    server: String,
    reach: Reach,
    round_trip: Duration,
    connection: Option<TestConnection>,
}

pub(super) struct Executor {
    /// Weak, because the connection owns the executor's task.
    connection: Weak<Connection>,
    transport: Arc<dyn Transport>,
    identity: String,
    link: watch::Receiver<Link>,
    signals: Arc<Signals>,
    dialer: Arc<dyn Dialer>,
    policy: Policy,
    started: Instant,
    /// The time of the state machine.
    clock: Clock,
    tests: FuturesUnordered<BoxFuture<'static, TestResult>>,
    idle: BTreeMap<String, TestConnection>,
}

impl Executor {
    pub(super) fn new(connection: &Arc<Connection>, dialer: Arc<dyn Dialer>, policy: Policy) -> Self {
        Self {
            connection: Arc::downgrade(connection),
            transport: connection.transport.clone(),
            identity: connection.identity.clone(),
            link: connection.link.subscribe(),
            signals: connection.manager.signals.clone(),
            dialer,
            policy,
            started: Instant::now(),
            clock: Clock::start(),
            tests: FuturesUnordered::new(),
            idle: BTreeMap::new(),
        }
    }

    /// Runs until the connection is closed.
    pub(super) async fn run(mut self) -> Option<()> {
        let mut prober = Prober::new(self.transport.clone(), &self.identity).await?;
        let mut missing_routes = if self.policy.needs_all_routes() {
            self.transport.subscribe(MISSING_ROUTES.into()).await.ok()?
        } else {
            futures::stream::pending().boxed()
        };
        let mut machine = Machine::new(self.policy);
        let mut bookmarks = None;
        let mut needs_epoch = true;
        let mut refreshed_at = Duration::ZERO;
        loop {
            let event = tokio::select! {
                biased;
                changed = self.link.changed() => changed.ok().map(|()| Event::LinkChanged)?,
                response = prober.response() => response.map(|(from, sent)| Event::Response { from, sent })?,
                changed = next_change(&mut bookmarks) => changed.map(|()| Event::Bookmark)?,
                Some(TestResult { server, reach, round_trip, connection }) = self.tests.next() => {
                    // Members that a recovery has left behind may come back with a quorum of their own.
                    let epoch = connection.as_ref().and_then(|connection| connection.prober.epoch);
                    let reach = if epoch.is_some() && epoch < prober.epoch { Reach::Nothing } else { reach };
                    self.idle.extend(connection.map(|connection| (server.clone(), connection)));
                    Event::Tested { server, reach, round_trip }
                }
                message = missing_routes.next() => Event::Avoid(codec::decode(&message?.payload).unwrap_or_default()),
                () = self.signals.suspicion.notified() => Event::Suspicion,
                () = self.signals.subscribed.notified() => Event::Timer,
                () = tokio::time::sleep_until(self.clock.instant_of(machine.wake_at())) => Event::Timer,
            };
            if bookmarks.is_none() {
                bookmarks = self.connection.upgrade()?.subscribed_bookmarks().map(|bookmarks| bookmarks.receiver());
            }
            let now = self.clock.now();
            match event {
                Event::LinkChanged => needs_epoch = true,
                Event::Response { from: Reach::Leader, .. } => needs_epoch = false,
                Event::Bookmark if std::mem::take(&mut needs_epoch) => prober.probe(false, now).await,
                _ => {}
            }
            let facts = Facts {
                now,
                servers: &self.dialer.servers(),
                current: &self.dialer.current(),
                is_connected: !self.transport.is_down(),
                has_bookmarks: bookmarks.is_some(),
                is_starved: starvation::is_starved(),
                traffic: self.dialer.traffic(),
                random: rng::fraction(),
            };
            if facts.servers.first().is_some_and(|first| first != facts.current) {
                // What made a gateway leave its host's server may have cut off the API server in its process too.
                self.connection.upgrade()?.local_reads.pause();
            }
            for action in machine.step(event, &facts) {
                match action {
                    Action::Ping => prober.ping(now).await,
                    Action::Probe { is_large } => prober.probe(is_large, now).await,
                    Action::Test(server) => self.start_test(server),
                    Action::EndTests => {
                        self.tests.clear();
                        self.idle.clear();
                    }
                    Action::Move(server, reason) => self.move_to(&server, reason).await,
                }
            }
            let health = machine.health(now);
            self.signals.health.send_if_modified(|known| std::mem::replace(known, health) != health);
            if now >= refreshed_at + if machine.is_searching() { URGENT_REFRESH_INTERVAL } else { REFRESH_INTERVAL } {
                refreshed_at = now;
                self.dialer.refresh().await;
            }
        }
    }

    async fn move_to(&mut self, server: &str, reason: Reason) {
        let reason = match reason {
            Reason::NoPath => "probes get no response",
            Reason::MissingRoute => "the server lacks a route to another",
            Reason::Return => "the preferred server works",
        };
        let from = self.dialer.current();
        tracing::info!(identity = %self.identity, %from, to = %server, reason, "moving the NATS connection");
        self.dialer.move_to(server).await;
    }

    fn start_test(&mut self, server: String) {
        let open = self.idle.remove(&server);
        let dialer = self.dialer.clone();
        let identity = self.identity.clone();
        let goal = self.policy.goal;
        let probes = if self.policy.is_node || starvation::is_starved() { 1 } else { TEST_PROBES };
        let started = self.started;
        let test = async move {
            let mut result = TestResult { server, reach: Reach::Nothing, round_trip: Duration::ZERO, connection: open };
            let mut began = Instant::now();
            if result.connection.is_none() && timeout(GREETING_TIMEOUT, dialer.greets(&result.server)).await == Ok(true)
            {
                if result.server == dialer.current() {
                    result.reach = Reach::Server;
                } else if let Some(transport) = dialer.dial(&result.server).await {
                    let timeout = TEST_TIMEOUT + began.elapsed();
                    let prober = Prober::new(transport, &identity).await;
                    result.connection = prober.map(|prober| TestConnection { prober, timeout });
                    began = Instant::now();
                }
            }
            result.round_trip = began.elapsed();
            if let Some(connection) = &mut result.connection {
                (result.reach, result.round_trip) = connection.test(goal, probes, started).await;
            }
            if result.reach == Reach::Nothing {
                // The server may only be slow, and then a new handshake would make it slower.
                result.connection.take_if(|connection| {
                    connection.timeout *= 2;
                    connection.timeout > HANDSHAKE_TIMEOUT / 2
                });
            }
            result
        };
        self.tests.push(test.boxed());
    }
}

async fn next_change<T>(receiver: &mut Option<watch::Receiver<T>>) -> Option<()> {
    match receiver {
        Some(receiver) => receiver.changed().await.ok(),
        None => std::future::pending().await,
    }
}
