//! The messages between hosts that each have their own runtime. As with TCP, a lost packet delays those behind it.

use super::fault::{Fault, Kind};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kubus_proto::rng::random;
use kubus_storage::raft::{CallError, Transport};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// TCP's first retransmission timeout, which then doubles.
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// NATS replaces a route that has been silent for this long.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(5);

type Responder = oneshot::Sender<Result<Bytes, CallError>>;

pub struct Request {
    pub from: u64,
    pub rpc: String,
    pub frame: Bytes,
    pub responder: Responder,
}

enum Message {
    Request(Request),
    Response(Bytes, Responder),
}

#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<State>>);

#[derive(Default)]
pub struct State {
    pub now: Duration,
    pub faults: Vec<Fault>,
    /// When the faults end.
    pub faults_until: Duration,
    pub inboxes: BTreeMap<u64, mpsc::UnboundedSender<Request>>,
    /// By sender and receiver, each with the earliest time of its arrival.
    in_transit: BTreeMap<(u64, u64), VecDeque<(Duration, Message)>>,
}

impl State {
    pub fn faults_of(&self, host: u64) -> impl Iterator<Item = Kind> {
        self.faults.iter().filter(move |fault| fault.host == host).map(|fault| fault.kind)
    }

    pub fn has(&self, host: u64, kind: Kind) -> bool {
        self.faults.contains(&Fault { host, kind })
    }

    fn send(&mut self, from: u64, to: u64, message: Message) {
        let blocks_sending = |kind| matches!(kind, Kind::Unplugged | Kind::Mute) || kind == Kind::CutTo(to);
        let blocks_receiving = |kind| matches!(kind, Kind::Unplugged | Kind::Deaf | Kind::PoweredOff);
        let mut arrival = self.now;
        if from != to {
            if self.faults_of(from).any(blocks_sending) || self.faults_of(to).any(blocks_receiving) {
                return;
            }
            for kind in self.faults_of(from).chain(self.faults_of(to)) {
                if let Kind::Distant(ms) = kind {
                    arrival += Duration::from_millis(ms);
                }
            }
            arrival += self.retransmissions(to);
        }
        self.in_transit.entry((from, to)).or_default().push_back((arrival, message));
    }

    fn retransmissions(&self, to: u64) -> Duration {
        let loss =
            self.faults_of(to).find_map(|kind| if let Kind::Lossy(percent) = kind { Some(percent) } else { None });
        let mut delay = Duration::ZERO;
        while loss.is_some_and(|percent| random() % 100 < percent) {
            delay = delay * 2 + RETRANSMISSION;
        }
        delay.min(ROUTE_TIMEOUT)
    }

    /// Passes on the messages that have arrived. A host that is not running now finds them later.
    pub fn deliver(&mut self) {
        for (&(_, to), queue) in &mut self.in_transit {
            while let Some((_, message)) = queue.pop_front_if(|(arrival, _)| *arrival <= self.now) {
                // The receiver may have crashed, and the caller may have timed out.
                match (message, self.inboxes.get(&to)) {
                    (Message::Request(request), Some(inbox)) => _ = inbox.send(request),
                    (Message::Request(request), None) => _ = request.responder.send(Err(CallError::Absent(to))),
                    (Message::Response(response, responder), _) => _ = responder.send(Ok(response)),
                }
            }
        }
    }
}

impl Network {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("the network")
    }
}

/// One host's end of the network.
#[derive(Clone)]
pub struct Port {
    pub network: Network,
    pub host: u64,
}

impl Port {
    pub fn respond(&self, request: Request, response: Bytes) {
        self.network.state().send(self.host, request.from, Message::Response(response, request.responder));
    }
}

impl Transport for Port {
    fn ask(&self, to: u64, rpc: &str, frame: Bytes, limit: Duration) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let (responder, response) = oneshot::channel();
        let request = Request { from: self.host, rpc: rpc.to_owned(), frame, responder };
        self.network.state().send(self.host, to, Message::Request(request));
        let response =
            async { if let Ok(response) = response.await { response } else { std::future::pending().await } };
        tokio::time::timeout(limit, response).map(move |result| result.unwrap_or(Err(CallError::Timeout(to)))).boxed()
    }

    fn publish(&self, _: String, _: Bytes) -> BoxFuture<'_, Result<(), String>> {
        std::future::ready(Ok(())).boxed()
    }

    fn max_payload(&self) -> usize {
        1 << 20
    }
}
