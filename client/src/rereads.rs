//! Tells a node when to read a ConfigMap or Secret again.

use crate::invalidation::subscribe;
use crate::{Bus, BusError};
use futures::{Stream, StreamExt, stream};
use kubus_proto::rng;
use std::time::Duration;

/// How often an object is read again, in case a notification was lost on its way to this client's NATS server.
const REREAD: Duration = Duration::from_secs(300);
/// The same in node heartbeats, if that is longer. In a large cluster, each pod may follow an object of its own.
const REREAD_HEARTBEATS: u32 = 300;
/// After a reconnect, the reads are spread over this many heartbeats.
const SPREAD_HEARTBEATS: u32 = 10;

/// Yields an item whenever the object should be read: at once, after a change, and when a notification may be lost.
pub async fn rereads(bus: &Bus, uid: &str) -> Result<impl Stream<Item = ()> + Send + use<>, BusError> {
    let (mut link, heartbeat) = (bus.link(), bus.heartbeat());
    let losses = link.borrow_and_update().losses;
    let doubts = stream::unfold((link, losses), move |(mut link, losses)| async move {
        let lost = async { link.wait_for(|link| link.losses != losses).await.is_ok() };
        match tokio::time::timeout(REREAD.max(heartbeat * REREAD_HEARTBEATS), lost).await {
            Ok(false) => return None,
            Ok(true) => tokio::time::sleep((heartbeat * SPREAD_HEARTBEATS).mul_f64(rng::fraction())).await,
            Err(_) => {}
        }
        let losses = link.borrow().losses;
        Some(((), (link, losses)))
    });
    Ok(stream::iter([()]).chain(stream::select(subscribe(bus, uid).await?, doubts)))
}
