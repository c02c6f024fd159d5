//! Sends the node's heartbeats, and checks the container runtime's health for them.

use super::object::Health;
use crate::api::NodeApi;
use crate::runtime::Runtime;
use futures::StreamExt;
use kubus_proto::heartbeat::{HEARTBEAT_INTERVAL_MS, Heartbeat};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How often the runtime is pinged.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout of a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// Pings the runtime periodically and records the result in `health`.
pub async fn check(runtime: Arc<dyn Runtime>, health: watch::Sender<Health>) {
    let mut interval = tokio::time::interval(PING_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        // The controller manager recognizes these messages by their start.
        let now = match tokio::time::timeout(PING_TIMEOUT, runtime.ping()).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(format!("container runtime is down: {error}")),
            Err(_) => Some("container runtime is down: the ping timed out".to_owned()),
        };
        health.send_if_modified(|known| {
            let changed = known.trouble != now;
            known.trouble = now;
            changed
        });
        if health.is_closed() {
            return;
        }
    }
}

/// Publishes heartbeats of `node` until `leaving` is set, then a final one that announces the exit.
pub(crate) async fn beat(
    interval: Option<Duration>,
    api: Arc<dyn NodeApi>,
    node: String,
    mut health: watch::Receiver<Health>,
    mut leaving: watch::Receiver<bool>,
) {
    let mut interval = tokio::time::interval(interval.unwrap_or(Duration::from_millis(HEARTBEAT_INTERVAL_MS)));
    // Do not catch up on missed ticks after the process was suspended.
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let boot_id = uuid::Uuid::new_v4();
    let mut sequence = 0;
    let mut probes = api.heartbeat_probes().fuse();
    loop {
        let last = tokio::select! {
            _ = interval.tick() => false,
            Some(()) = probes.next() => false,
            // The controller must know of a change before the Node shows it, or it would write the old state back.
            Ok(()) = health.changed() => false,
            // A dropped sender also means that the agent is leaving.
            _ = leaving.wait_for(|l| *l) => true,
        };
        let not_ready_reason = health.borrow().not_ready_reason().map(str::to_owned);
        let heartbeat = Heartbeat {
            node: node.clone(),
            boot_id,
            sequence,
            ready: not_ready_reason.is_none() && !last,
            message: not_ready_reason.unwrap_or_default(),
            leaving: last,
        };
        sequence += 1;
        if let Err(error) = api.heartbeat(heartbeat).await {
            tracing::warn!(%error, "cannot send a heartbeat");
        }
        if last {
            return;
        }
    }
}
