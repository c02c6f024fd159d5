//! The heartbeats between members. They always go over NATS, without a relay, and are the introductions on which
//! [direct connections](crate::raft::direct) depend. Their handler touches neither the disk nor Raft.

use super::{Liveness, Rows};
use crate::raft::direct::{Direct, Endpoint};
use crate::raft::hedge::Hedge;
use crate::raft::types::Raft;
use crate::raft::{CallError, Transport};
use bytes::Bytes;
use futures::future::{FutureExt, OptionFuture};
use kubus_client::connection::FULL_PACKET_BYTES;
use kubus_liveness::{ALERT_INTERVAL, ATTEMPTS, INTERVAL, LinkHistory, Reach, SILENCE};
use kubus_os::panics;
use kubus_os::starvation::stretch;
use kubus_proto::typed::msgpack::Reader;
use openraft::async_runtime::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

/// The request is the caller's key id. The response is an [`Endpoint`], then the rows, then padding.
pub const RPC: &str = "introduce";

/// Sends and serves the heartbeats of one member.
#[derive(Clone)]
pub struct Heartbeats {
    pub id: u64,
    pub liveness: Arc<Liveness>,
    pub nats: Arc<dyn Transport>,
    pub direct: Option<Arc<Direct>>,
}

impl Heartbeats {
    /// The response to a heartbeat, which must have come over NATS.
    pub fn respond(&self, key_id: &[u8]) -> Bytes {
        let endpoint = self.direct.as_ref().map(|direct| direct.listener.introduce(key_id));
        let mut response = Vec::with_capacity(FULL_PACKET_BYTES);
        // Encoding these types cannot fail, and the caller would only lack the rows.
        _ = rmp_serde::encode::write(&mut response, &endpoint.ok_or("it accepts no direct connections"));
        _ = rmp_serde::encode::write_named(&mut response, &self.liveness.lock().first_hand());
        // A link that drops full packets is of no use.
        response.resize(response.len().max(FULL_PACKET_BYTES), 0);
        response.into()
    }

    /// Follows the membership with one task for each other member, until the replica stops.
    pub async fn run(self, raft: Raft) {
        let mut servers = raft.server_metrics();
        let mut tasks = BTreeMap::new();
        loop {
            let seen = servers.borrow_watched().membership_config.clone();
            let members: BTreeSet<u64> = seen.nodes().map(|(id, _)| *id).collect();
            self.liveness.set_membership(members.clone(), seen.membership().voter_ids().collect());
            tasks.retain(|id, _| members.contains(id));
            for id in members.into_iter().filter(|id| *id != self.id) {
                let follow = || tokio::spawn(panics::fatal(self.clone().follow(id)));
                tasks.entry(id).or_insert_with(|| AbortOnDropHandle::new(follow()));
            }
            if servers.wait_until(|server| server.membership_config != seen).await.is_err() {
                return;
            }
        }
    }

    /// Sends heartbeats to `member`, and keeps the direct connection to it.
    pub async fn follow(self, member: u64) {
        let (introductions, introduced) = watch::channel(None);
        let connection = self.direct.as_ref().map(|direct| direct.stay_connected(member, introduced));
        tokio::join!(self.keep_sending(member, introductions), OptionFuture::from(connection));
    }

    async fn keep_sending(&self, member: u64, introductions: watch::Sender<Option<Endpoint>>) {
        let mut history = LinkHistory::default();
        let mut was_relayed = false;
        loop {
            let began = Instant::now();
            let response = self.send(member).await;
            let reach = match response {
                Ok(_) => Reach::Responds,
                Err(CallError::Timeout(_)) => Reach::Silent,
                Err(_) => Reach::Absent,
            };
            let (endpoint, rows) = decode(&response.unwrap_or_default());
            self.liveness.record_heartbeat(member, history.record(reach, began.elapsed()), rows);
            introductions.send_replace(endpoint);

            let table = self.liveness.table();
            // The relay for a member that has just died is no news.
            let via = table.relay(member).filter(|_| was_relayed || table.is_down(member, self.id));
            match (std::mem::replace(&mut was_relayed, via.is_some()), via) {
                (false, Some(via)) => tracing::warn!(member, via, "no link to a member; relaying through another"),
                (true, None) => tracing::info!(member, "no longer relaying to a member"),
                _ => {}
            }
            let interval = if reach != Reach::Responds || table.is_in_doubt() { ALERT_INTERVAL } else { INTERVAL };
            // The other member does not stretch the lifetime of an introduction.
            sleep_until(began + stretch(interval).min(SILENCE)).await;
        }
    }

    /// It counts attempts, not time, so a pause of this process is not held against `member`.
    async fn send(&self, member: u64) -> Result<Bytes, CallError> {
        let key_id: Bytes = self.direct.as_ref().map(|direct| direct.key_id().into()).unwrap_or_default();
        let attempt = |limit| {
            let request = self.nats.ask(member, RPC, key_id.clone(), limit);
            // The timeout of a NATS request does not cover a full send buffer.
            timeout(limit, request).map(move |result| result.unwrap_or(Err(CallError::Timeout(member)))).boxed()
        };
        Hedge { interval: SILENCE / ATTEMPTS, copies: ATTEMPTS }.run(attempt).await
    }
}

/// A member of another epoch refuses, and one of release 0.5.0 sends no rows.
fn decode(response: &[u8]) -> (Option<Endpoint>, Rows) {
    let mut reader = Reader(response);
    let endpoint = reader.value::<Result<Endpoint, String>>().ok().and_then(Result::ok);
    (endpoint, reader.value().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_without_rows_still_introduces_its_member() {
        let endpoint: Endpoint = (([192, 0, 2, 1], 7222).into(), "key".to_owned());
        let mut released = rmp_serde::to_vec(&Ok::<_, String>(&endpoint)).expect("encodes");
        released.extend([0; FULL_PACKET_BYTES]);
        assert_eq!(decode(&released), (Some(endpoint), Rows::new()));
    }
}
