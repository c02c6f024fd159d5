//! Receives and decodes each subject's changes once and fans them out to all watches. A slow watch is told that it
//! missed changes and does not affect the others.

use super::local::LocalFeed;
use crate::bus::transport::Subscription;
use crate::{Bus, BusError, transcode};
use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use kubus_proto::event::{Bookmark, Change, Selectable};
use kubus_proto::{KindRow, subject};
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, Weak};
use tokio::sync::{broadcast, watch};
use tokio_util::task::AbortOnDropHandle;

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

impl Notification {
    pub(super) fn of_change(change: Change) -> Self {
        Self::Change(Arc::new(Shared { change, json: OnceLock::new(), selectable: OnceLock::new() }))
    }
}

/// A notification in the buffer. The buffer frees it once every watch has received it.
type Slot = RwLock<Notification>;

/// The sending side of a hub, which keeps its buffer within [`BUFFER_BYTES`].
pub(super) struct Buffer {
    sender: broadcast::Sender<Arc<Slot>>,
    pending: Mutex<Pending>,
}

/// The slots that a watch may not have received yet, oldest first, with their sizes.
#[derive(Default)]
struct Pending {
    slots: VecDeque<(Weak<Slot>, usize)>,
    bytes: usize,
}

impl Buffer {
    pub(super) fn new(changes_limit: usize) -> Self {
        Self { sender: broadcast::Sender::new(changes_limit), pending: Mutex::default() }
    }

    pub(super) fn subscribe(&self) -> broadcast::Receiver<Arc<Slot>> {
        self.sender.subscribe()
    }

    pub(super) fn send(&self, notification: Notification, bytes: usize) {
        let pending = &mut *self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        pending.bytes += bytes;
        while let Some((slot, size)) =
            pending.slots.pop_front_if(|(slot, _)| pending.bytes > BUFFER_BYTES || slot.strong_count() == 0)
        {
            pending.bytes -= size;
            if let Some(slot) = slot.upgrade() {
                *slot.write().unwrap_or_else(PoisonError::into_inner) = Notification::Missed;
            }
        }
        let slot = Arc::new(RwLock::new(notification));
        pending.slots.push_back((Arc::downgrade(&slot), bytes));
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
    by_subject: tokio::sync::Mutex<HashMap<String, Weak<Hub>>>,
    local: OnceLock<LocalFeed>,
}

struct Hub {
    buffer: Arc<Buffer>,
    /// In step with the changes in `buffer`.
    bookmarks: watch::Receiver<Option<Arc<Bookmark>>>,
    _pump: AbortOnDropHandle<()>,
}

/// One watch's subscription to a hub.
pub(crate) struct Receiver {
    notification: broadcast::Receiver<Arc<Slot>>,
    hub: Arc<Hub>,
}

impl Hubs {
    /// Subscribes to the changes of `row`, or of one scope of it, sharing an existing hub if there is one.
    pub(crate) async fn subscribe(&self, bus: &Bus, row: &KindRow, scope: Option<&str>) -> Result<Receiver, BusError> {
        let subject = subject::events_of(row.group, row.plural, scope);
        let mut bookmarks = bus.bookmarks().await?.receiver();
        let mut known = self.by_subject.lock().await;
        if let Some(hub) = known.get(&subject).and_then(Weak::upgrade) {
            return Ok(Receiver { notification: hub.buffer.subscribe(), hub });
        }
        known.retain(|_, hub| hub.strong_count() > 0);
        let buffer = Arc::new(Buffer::new(if scope.is_some() { SCOPE_CHANGES_LIMIT } else { RESOURCE_CHANGES_LIMIT }));
        let notification = buffer.subscribe();
        let pump = match (bus.change_log(), scope) {
            // A scope has bookmarks of its own, which are in step only with the changes on NATS.
            (Some(log), None) => {
                let feed = self.local.get_or_init(|| LocalFeed::start(log, bookmarks.clone()));
                feed.attach(row.resource_key(), &buffer);
                bookmarks = feed.bookmarks();
                pump_while(feed.is_behind(), bus.clone(), subject.clone(), buffer.clone()).boxed()
            }
            _ => pump(bus.subscribe(subject.clone()).await?, buffer.clone()).boxed(),
        };
        let pump = AbortOnDropHandle::new(tokio::spawn(kubus_os::panics::fatal(pump)));
        let hub = Arc::new(Hub { buffer, bookmarks, _pump: pump });
        known.insert(subject, Arc::downgrade(&hub));
        Ok(Receiver { notification, hub })
    }
}

async fn pump(mut messages: Subscription, buffer: Arc<Buffer>) {
    while let Some(message) = messages.next().await {
        let notification = match Change::decode(&message.payload) {
            Ok(change) => Notification::of_change(change),
            Err(error) => {
                tracing::warn!(%error, subject = %message.subject, "failed to decode a change");
                Notification::Missed
            }
        };
        buffer.send(notification, message.payload.len());
    }
    buffer.send(Notification::Closed, 0);
}

/// Subscribes on NATS while `is_needed` is true. Watches drop the changes that they receive twice.
async fn pump_while(mut is_needed: watch::Receiver<bool>, bus: Bus, subject: String, buffer: Arc<Buffer>) {
    while is_needed.wait_for(|is_needed| *is_needed).await.is_ok() {
        let Ok(messages) = bus.subscribe(subject.clone()).await else { break };
        tokio::select! {
            biased;
            _ = is_needed.wait_for(|is_needed| !*is_needed) => {}
            () = pump(messages, buffer.clone()) => return,
        }
    }
    buffer.send(Notification::Closed, 0);
}

impl Receiver {
    /// The leader's bookmarks.
    pub(crate) fn bookmarks(&self) -> watch::Receiver<Option<Arc<Bookmark>>> {
        self.hub.bookmarks.clone()
    }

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
pub(super) mod tests {
    use super::*;
    use kubus_proto::event::ChangeType;

    pub(in crate::watch) fn change(revision: u64) -> Change {
        let (namespace, name, scope) = Default::default();
        let (change, before, object) = (ChangeType::Added, None, Bytes::new());
        Change { revision, previous: 0, previous_in_scope: 0, change, namespace, name, scope, before, object }
    }

    /// Takes the buffered notifications, and returns the revision of each that is a change.
    pub(in crate::watch) fn revisions(receiver: &mut broadcast::Receiver<Arc<Slot>>) -> Vec<Option<u64>> {
        let revision = |slot: Arc<Slot>| match read(&slot) {
            Notification::Change(shared) => Some(shared.change.revision),
            Notification::Missed | Notification::Closed => None,
        };
        std::iter::from_fn(|| receiver.try_recv().ok().map(revision)).collect()
    }

    #[test]
    fn slow_watch_misses_changes_beyond_the_byte_limit_and_fast_watch_does_not() {
        let buffer = Buffer::new(RESOURCE_CHANGES_LIMIT);
        let mut slow = buffer.subscribe();
        let mut fast = buffer.subscribe();
        for number in 1..=5 {
            buffer.send(Notification::of_change(change(number)), BUFFER_BYTES / 2);
            assert_eq!(revisions(&mut fast), [Some(number)]);
        }
        assert_eq!(revisions(&mut slow), [None, None, None, Some(4), Some(5)]);
    }
}
