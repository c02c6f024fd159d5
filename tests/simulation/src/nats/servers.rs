//! The NATS servers and their routes. A server has the number of its host.

use super::client::Mailbox;
use super::sublist::{Hop, Interest, Sublist};
use super::tcp::{Links, Pipe};
use super::{lock, message};
use crate::runtime::random;
use async_nats::{Message, StatusCode};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The route settings in `host/src/processes/nats.rs`.
const PING_INTERVAL: Duration = Duration::from_millis(250);
const PING_MAX: u32 = 20;
/// The delay before a server dials a lost route again.
const ROUTE_RETRY: Duration = Duration::from_secs(1);

/// The cluster.
pub struct Nats {
    pub links: Arc<Links>,
    pub servers: Vec<u64>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sublists: BTreeMap<u64, Sublist>,
    /// By sending and receiving server.
    routes: BTreeMap<(u64, u64), Pipe>,
    sessions: BTreeMap<u64, Session>,
}

/// A client's connection. It lasts until the server learns that it was closed.
struct Session {
    server: u64,
    up: Pipe,
    down: Pipe,
    mailbox: Arc<Mailbox>,
}

/// What a client sends.
pub enum Command {
    Publish(Message),
    Subscribe(Interest),
    Unsubscribe(Interest),
    /// With the disconnect event that the server then publishes.
    Close(Option<Message>),
}

impl Nats {
    /// Starts servers on the hosts from 1 to `count`.
    pub fn start(count: u64, bits_per_second: u64) -> Arc<Self> {
        let servers = (1..=count).collect();
        let nats = Arc::new(Self { links: Links::new(bits_per_second), servers, state: Mutex::default() });
        for first in 1..=count {
            for second in first + 1..=count {
                tokio::spawn(nats.clone().keep_route(first, second));
            }
        }
        nats
    }

    async fn keep_route(self: Arc<Self>, first: u64, second: u64) {
        loop {
            self.open_route(first, second);
            self.open_route(second, first);
            let mut missed = 0;
            while missed < PING_MAX {
                tokio::time::sleep(PING_INTERVAL).await;
                missed = if self.links.connects(first, second) { 0 } else { missed + 1 };
            }
            tracing::info!(first, second, "NATS dropped a route");
            self.close_route(first, second);
            self.close_route(second, first);
            while !self.links.connects(first, second) {
                tokio::time::sleep(ROUTE_RETRY).await;
            }
        }
    }

    fn open_route(self: &Arc<Self>, from: u64, to: u64) {
        let mut state = lock(&self.state);
        let pipe = Pipe::new(&self.links, from, to, Arc::default());
        for interest in state.sublists.entry(from).or_default().behind(|hop| matches!(hop, Hop::Session(_))) {
            self.announce(&pipe, (from, to), interest, true);
        }
        state.routes.insert((from, to), pipe);
    }

    fn close_route(self: &Arc<Self>, from: u64, to: u64) {
        lock(&self.state).routes.remove(&(from, to));
        self.unsubscribe_all(to, Hop::Route(from));
    }

    fn announce(self: &Arc<Self>, pipe: &Pipe, (from, to): (u64, u64), interest: Interest, is_subscribed: bool) {
        let nats = self.clone();
        pipe.send(interest.pattern.len(), move || nats.set_interest(to, Hop::Route(from), interest, is_subscribed));
    }

    fn set_interest(self: &Arc<Self>, server: u64, hop: Hop, interest: Interest, is_subscribed: bool) {
        let mut state = lock(&self.state);
        if let Hop::Session(_) = hop {
            for (route, pipe) in state.routes.iter().filter(|((from, _), _)| *from == server) {
                self.announce(pipe, *route, interest.clone(), is_subscribed);
            }
        }
        state.sublists.entry(server).or_default().set(hop, interest, is_subscribed);
    }

    fn unsubscribe_all(self: &Arc<Self>, server: u64, hop: Hop) {
        let all = lock(&self.state).sublists.entry(server).or_default().behind(|other| other == hop);
        all.into_iter().for_each(|interest| self.set_interest(server, hop, interest, false));
    }

    /// Connects a client on `host`, and returns the id of its session.
    pub(super) fn open(&self, host: u64, server: u64, mailbox: Arc<Mailbox>) -> u64 {
        let up = Pipe::new(&self.links, host, server, Arc::default());
        let down = Pipe::new(&self.links, server, host, mailbox.received.clone());
        let id = random();
        lock(&self.state).sessions.insert(id, Session { server, up, down, mailbox });
        id
    }

    /// Sends a client's command to its server.
    pub(super) fn send(self: &Arc<Self>, id: u64, command: Command) {
        let bytes = if let Command::Publish(message) = &command { message.length } else { 0 };
        let nats = self.clone();
        if let Some(&Session { server, ref up, .. }) = lock(&self.state).sessions.get(&id) {
            up.send(bytes, move || nats.execute(server, id, command));
        }
    }

    fn execute(self: &Arc<Self>, server: u64, id: u64, command: Command) {
        let hop = Hop::Session(id);
        match command {
            Command::Subscribe(interest) => self.set_interest(server, hop, interest, true),
            Command::Unsubscribe(interest) => self.set_interest(server, hop, interest, false),
            Command::Publish(published) => {
                if !self.deliver(server, &published, hop, true)
                    && let Some(reply) = published.reply
                {
                    let status = message(reply, Bytes::new(), Some(StatusCode::NO_RESPONDERS));
                    self.deliver(server, &status, Hop::Route(server), false);
                }
            }
            Command::Close(event) => {
                self.unsubscribe_all(server, hop);
                lock(&self.state).sessions.remove(&id);
                if let Some(event) = event {
                    self.deliver(server, &event, hop, false);
                }
            }
        }
    }

    /// Passes on a message that `server` got from `origin`. Returns whether it knows a subscriber.
    fn deliver(self: &Arc<Self>, server: u64, message: &Message, origin: Hop, is_for_queue: bool) -> bool {
        let state = lock(&self.state);
        let Some(sublist) = state.sublists.get(&server) else { return false };
        // A message from a route never takes another.
        let reachable = sublist
            .matching(&message.subject)
            .filter(|(hop, _)| !matches!((origin, hop), (Hop::Route(_), Hop::Route(_))));
        let (queue, mut receivers): (Vec<_>, Vec<_>) = reachable.partition(|(_, interest)| interest.is_queue);
        let chosen = (is_for_queue && !queue.is_empty()).then(|| queue[random() as usize % queue.len()]);
        receivers.extend(chosen);
        let mut routed = BTreeSet::new();
        for &&(hop, Interest { id: subscription, .. }) in &receivers {
            let message = message.clone();
            match hop {
                Hop::Session(id) => {
                    let Session { down, mailbox, .. } = &state.sessions[&id];
                    let mailbox = mailbox.clone();
                    down.send(message.length, move || mailbox.deliver(id, subscription, message));
                }
                Hop::Route(to) => {
                    let Some(route) = state.routes.get(&(server, to)).filter(|_| routed.insert(to)) else { continue };
                    let is_for_queue = chosen.is_some_and(|(chosen, _)| *chosen == hop);
                    let nats = self.clone();
                    route
                        .send(message.length, move || _ = nats.deliver(to, &message, Hop::Route(server), is_for_queue));
                }
            }
        }
        !receivers.is_empty()
    }
}
