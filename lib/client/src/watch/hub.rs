//! Receives and decodes each subject's changes once and fans them out to all watches. A slow watch is told that it
//! missed changes and does not affect the others.

use crate::bus::transport::Subscription;
use crate::{Bus, BusError, transcode};
use bytes::Bytes;
use futures::StreamExt;
use kubus_proto::event::{Change, Selectable};
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, Weak};
use tokio::sync::{Mutex, broadcast};

/// Changes buffered for a whole resource. A watch that lags further misses the oldest.
const RESOURCE_CHANGES_LIMIT: usize = 1_024;
/// Changes buffered for one scope (a node). Scopes are many and quiet.
const SCOPE_CHANGES_LIMIT: usize = 64;
/// Size of the buffered changes of one subject, in bytes of MessagePack. Their JSON may take as much again.
const BUFFER_BYTES: usize = 4 << 20;

/// A change, with its object lazily converted to JSON.
#[derive(Debug)]
pub struct Shared {
    /// The change as received.
    pub(crate) change: Change,
    json: OnceLock<Option<Bytes>>,
    /// The object's labels and fields, once a watch has needed them.
    pub(super) selectable: OnceLock<Selectable>,
}

impl Shared {
    fn new(change: Change) -> Self {
        Self { change, json: OnceLock::new(), selectable: OnceLock::new() }
    }

    /// The object as JSON; `None` if it cannot be converted.
    pub(crate) fn json(&self) -> Option<&Bytes> {
        self.json.get_or_init(|| transcode::msgpack_to_json(&self.change.object).ok()).as_ref()
    }
}

/// What a watch receives from a hub.
#[derive(Clone, Debug)]
pub(crate) enum Notification {
    /// A change.
    Change(Arc<Shared>),
    /// Changes were skipped or could not be decoded.
    Missed,
    /// The connection is closed.
    Closed,
}

/// A notification in the buffer. The buffer frees it once every watch has received it.
type Slot = RwLock<Notification>;

/// The sending side of a hub, which keeps its buffer within [`BUFFER_BYTES`].
struct Buffer {
    sender: broadcast::Sender<Arc<Slot>>,
    /// The slots that a watch may not have received yet, oldest first, with their sizes.
    slots: VecDeque<(Weak<Slot>, usize)>,
    bytes: usize,
}

impl Buffer {
    fn send(&mut self, notification: Notification, bytes: usize) {
        self.bytes += bytes;
        while let Some((slot, size)) =
            self.slots.pop_front_if(|(slot, _)| self.bytes > BUFFER_BYTES || slot.strong_count() == 0)
        {
            self.bytes -= size;
            if let Some(slot) = slot.upgrade() {
                *slot.write().unwrap_or_else(PoisonError::into_inner) = Notification::Missed;
            }
        }
        let slot = Arc::new(RwLock::new(notification));
        self.slots.push_back((Arc::downgrade(&slot), bytes));
        // There may be no receiver at the moment.
        let _ = self.sender.send(slot);
    }
}

fn read(slot: &Slot) -> Notification {
    slot.read().unwrap_or_else(PoisonError::into_inner).clone()
}

/// The hubs of all watched subjects.
#[derive(Default)]
pub(crate) struct Hubs {
    by_subject: Mutex<HashMap<String, Weak<Hub>>>,
}

struct Hub {
    sender: broadcast::Sender<Arc<Slot>>,
    pump: tokio::task::AbortHandle,
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.pump.abort();
    }
}

/// One watch's subscription to a hub.
pub(crate) struct Receiver {
    notification: broadcast::Receiver<Arc<Slot>>,
    _hub: Arc<Hub>,
}

impl Hubs {
    /// Subscribes to `subject`, sharing an existing hub if there is one.
    pub(crate) async fn subscribe(&self, bus: &Bus, subject: String, scoped: bool) -> Result<Receiver, BusError> {
        let mut known = self.by_subject.lock().await;
        if let Some(hub) = known.get(&subject).and_then(Weak::upgrade) {
            return Ok(Receiver { notification: hub.sender.subscribe(), _hub: hub });
        }
        known.retain(|_, hub| hub.strong_count() > 0);
        let (sender, notification) =
            broadcast::channel(if scoped { SCOPE_CHANGES_LIMIT } else { RESOURCE_CHANGES_LIMIT });
        let messages = bus.subscribe(subject.clone()).await?;
        let pump = tokio::spawn(kubus_os::panics::fatal(pump(messages, sender.clone()))).abort_handle();
        let hub = Arc::new(Hub { sender, pump });
        known.insert(subject, Arc::downgrade(&hub));
        Ok(Receiver { notification, _hub: hub })
    }
}

async fn pump(mut messages: Subscription, sender: broadcast::Sender<Arc<Slot>>) {
    let mut buffer = Buffer { sender, slots: VecDeque::new(), bytes: 0 };
    while let Some(message) = messages.next().await {
        let notification = match Change::decode(&message.payload) {
            Ok(change) => Notification::Change(Arc::new(Shared::new(change))),
            Err(error) => {
                tracing::warn!(%error, subject = %message.subject, "failed to decode a change");
                Notification::Missed
            }
        };
        buffer.send(notification, message.payload.len());
    }
    buffer.send(Notification::Closed, 0);
}

impl Receiver {
    /// Waits for the next notification.
    pub(crate) async fn next(&mut self) -> Notification {
        match self.notification.recv().await {
            Ok(slot) => read(&slot),
            Err(broadcast::error::RecvError::Lagged(_)) => Notification::Missed,
            Err(broadcast::error::RecvError::Closed) => Notification::Closed,
        }
    }

    /// Returns a notification if one is ready.
    pub(crate) fn next_now(&mut self) -> Option<Notification> {
        match self.notification.try_recv() {
            Ok(slot) => Some(read(&slot)),
            Err(broadcast::error::TryRecvError::Lagged(_)) => Some(Notification::Missed),
            Err(broadcast::error::TryRecvError::Closed) => Some(Notification::Closed),
            Err(broadcast::error::TryRecvError::Empty) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::event::ChangeType;

    fn change(revision: u64) -> Notification {
        let (namespace, name, scope) = Default::default();
        let (change, before, object) = (ChangeType::Added, None, Bytes::new());
        let change =
            Change { revision, previous: 0, previous_in_scope: 0, change, namespace, name, scope, before, object };
        Notification::Change(Arc::new(Shared::new(change)))
    }

    #[test]
    fn slow_watch_misses_changes_beyond_the_byte_limit_and_fast_watch_does_not() {
        let (sender, mut slow) = broadcast::channel(RESOURCE_CHANGES_LIMIT);
        let mut fast = sender.subscribe();
        let mut buffer = Buffer { sender, slots: VecDeque::new(), bytes: 0 };
        let revision = |slot: Arc<Slot>| match read(&slot) {
            Notification::Change(shared) => Some(shared.change.revision),
            Notification::Missed | Notification::Closed => None,
        };
        for number in 1..=5 {
            buffer.send(change(number), BUFFER_BYTES / 2);
            assert_eq!(fast.try_recv().ok().and_then(revision), Some(number));
        }
        let received: Vec<_> = std::iter::from_fn(|| slow.try_recv().ok().map(revision)).collect();
        assert_eq!(received, [None, None, None, Some(4), Some(5)]);
    }
}
