//! Lets a client inside an API server's process send its requests and receive changes without NATS.

use super::Bus;
use bytes::Bytes;
use futures::future::BoxFuture;
use kubus_proto::ApiResponse;
use kubus_proto::event::Change;
use std::sync::{Arc, OnceLock};

/// Where a request is going.
#[derive(Clone, Copy, Debug)]
pub enum Destination<'a> {
    /// Any API server.
    Any,
    /// The leader.
    Leader,
    /// The API server with this subject, which has the parts of a large response.
    Parts(&'a str),
}

/// Carries the first attempt of a request. The retries of a read go over NATS, and those of a write try both.
pub trait Shortcut: Send + Sync {
    /// Sends an encoded request of `identity`, or returns `None` if it cannot reach the destination. An attempt that
    /// ends without a response may have been applied.
    fn send(
        &self,
        identity: &str,
        to: Destination<'_>,
        request: Bytes,
    ) -> Option<BoxFuture<'static, Option<ApiResponse>>>;

    /// Whether the leader is in this process, so that a write crosses no link.
    fn is_leader(&self) -> bool {
        false
    }

    /// The changes that the replica in this process applies.
    fn change_log(&self) -> Option<Arc<dyn ChangeLog>> {
        None
    }
}

/// Takes a change's `<group>/<plural>`, and a function that builds its event.
pub type ChangeVisitor<'a> = dyn FnMut(&str, &dyn Fn() -> Change) + 'a;

/// A replica's recent changes.
pub trait ChangeLog: Send + Sync {
    /// The revision of the newest change.
    fn revision(&self) -> u64;

    /// Waits for a change after `revision`. It may return earlier.
    fn changed_since(&self, revision: u64) -> BoxFuture<'_, ()>;

    /// Visits those changes after the revision `after` that the log still has. Returns the newest revision.
    fn visit(&self, after: u64, visitor: &mut ChangeVisitor<'_>) -> u64;
}

/// Holds the shortcut once the API server can serve.
pub type ShortcutSlot = Arc<OnceLock<Box<dyn Shortcut>>>;

/// Makes `bus` and its clones use the shortcut in `slot`.
pub fn use_shortcut(bus: &Bus, slot: ShortcutSlot) {
    _ = bus.inner.shortcut.set(slot);
}
