//! Tells a node when to read a ConfigMap or Secret again.

use crate::bus::Link;
use crate::invalidation::subscribe;
use crate::{Bus, BusError};
use futures::{Stream, StreamExt, stream};
use kubus_proto::rng;
use std::time::Duration;
use tokio::sync::watch;

/// How often an object is read again, in case a notification was lost on its way to this client's NATS server.
const REREAD: Duration = Duration::from_secs(300);
/// The same in node heartbeats, if that is longer. In a large cluster, each pod may follow an object of its own.
const REREAD_HEARTBEATS: u32 = 300;
/// After a reconnect, the reads are spread over this many heartbeats.
const SPREAD_HEARTBEATS: u32 = 10;

/// Yields an item whenever the object should be read: at once, after a change, and when a notification may be lost.
pub async fn rereads(bus: &Bus, uid: &str) -> Result<impl Stream<Item = ()> + Send + use<>, BusError> {
    let doubts = doubts(bus.link(), bus.heartbeat());
    Ok(stream::iter([()]).chain(stream::select(subscribe(bus, uid).await?, doubts)))
}

/// Yields an item whenever a notification may have been lost, until the connection is closed.
fn doubts(mut link: watch::Receiver<Link>, heartbeat: Duration) -> impl Stream<Item = ()> + Send {
    let losses = link.borrow_and_update().losses;
    stream::unfold((link, losses), move |(mut link, losses)| async move {
        let lost = async { link.wait_for(|link| link.losses != losses).await.is_ok() };
        match tokio::time::timeout(REREAD.max(heartbeat * REREAD_HEARTBEATS), lost).await {
            Ok(false) => return None,
            Ok(true) => tokio::time::sleep((heartbeat * SPREAD_HEARTBEATS).mul_f64(rng::fraction())).await,
            Err(_) => {}
        }
        let losses = link.borrow().losses;
        Some(((), (link, losses)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_node_rereads_soon_after_a_reconnect_and_rarely_otherwise() {
        for (heartbeat_s, period_s) in [(1, 300), (10, 3_000)] {
            let (link, receiver) = watch::channel(Link { connected: true, losses: 3 });
            let mut doubts = std::pin::pin!(doubts(receiver, Duration::from_secs(heartbeat_s)));
            let mut seconds_to_next = async || {
                let started = Instant::now();
                doubts.next().await.map(|()| started.elapsed().as_secs())
            };
            assert_eq!(seconds_to_next().await, Some(period_s));
            link.send_modify(|link| link.losses += 2);
            assert!(seconds_to_next().await.is_some_and(|seconds| seconds <= 10 * heartbeat_s));
            assert_eq!(seconds_to_next().await, Some(period_s));
            drop(link);
            assert_eq!(seconds_to_next().await, None);
        }
    }
}
