//! Sends the inquiries about overdue nodes to the API servers, and checks meanwhile that this replica reaches a quorum.

use super::heartbeats::Heartbeats;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kubus_client::Bus;
use kubus_client::heartbeat::inquire;
use kubus_proto::ApiRequest;
use kubus_proto::request::Method;
use std::time::Duration;

/// API servers of all releases serve this small read only with a quorum.
const QUORUM_READ: &str = "/api/v1/namespaces/default";
/// Reads overlap, because NATS may send one to the host that has just failed.
const READS_LIMIT: usize = 4;
/// The pause after a disconnect, so that one round covers all nodes of a failed host.
const GATHER_PAUSE: Duration = Duration::from_millis(50);

/// Runs until it is dropped. `now` is the monotonic clock of `heartbeats`.
pub(crate) async fn run(bus: &Bus, heartbeats: &Heartbeats, now: impl Fn() -> Duration) {
    let mut reads = FuturesUnordered::new();
    loop {
        let round = heartbeats.round(now());
        if let Err(error) = inquire(bus, &round.probes).await {
            tracing::warn!(%error, "cannot ask the API servers about overdue nodes");
        }
        if !round.needs_quorum {
            reads.clear();
        } else if reads.len() < READS_LIMIT {
            reads.push(bus.request(ApiRequest::new(Method::Get, QUORUM_READ)));
        }
        let mut next_round = std::pin::pin!(async {
            if tokio::time::timeout(round.next_in, heartbeats.disconnected()).await.is_ok() {
                tokio::time::sleep(GATHER_PAUSE).await;
            }
        });
        loop {
            tokio::select! {
                biased;
                Some(read) = reads.next() => match read {
                    Ok(response) if matches!(response.code, 200 | 404) => heartbeats.confirm_quorum(now()),
                    _ => tracing::debug!("cannot reach a quorum; overdue nodes stay Ready"),
                },
                () = &mut next_round => break,
            }
        }
    }
}
