//! Tells nodes to leave NATS servers that lack the route between them.
//!
//! Both may still reach the leader. But NATS relays over only one route, so logs, exec and queries would fail between a
//! client of one and a node on the other.

use kubus_client::Bus;
use kubus_client::bus::transport::Transport;
use kubus_client::connection::{MISSING_ROUTES, current_server};
use kubus_liveness::SILENCE;
use kubus_proto::codec;
use kubus_storage::Liveness;
use std::sync::Arc;

/// Runs until it is dropped. `transport` is that of `bus`.
pub async fn monitor_routes(bus: Bus, transport: Arc<dyn Transport>, liveness: Arc<Liveness>) {
    let mut gap_rounds: u32 = 0;
    loop {
        liveness.set_nats_server(current_server(&bus).unwrap_or_default());
        tokio::time::sleep(SILENCE).await;
        let table = liveness.table();
        let servers = table.unrouted_servers();
        gap_rounds = if servers.is_empty() { 0 } else { gap_rounds.saturating_add(1) };
        // A server that starts gets its routes one after the other.
        if gap_rounds < 2 {
            continue;
        }
        if gap_rounds == 2 {
            tracing::warn!(?servers, "NATS servers lack a route between them; nodes will use the others");
        }
        // The next round repeats a message that is lost.
        if let Ok(servers) = codec::encode(&servers) {
            _ = transport.publish(MISSING_ROUTES.into(), None, servers.into()).await;
        }
    }
}
