//! Receives and decodes each subject's changes once and fans them out to all watches. A slow watch is told that it
//! missed changes and does not affect the others.

use crate::bus::transport::Subscription;
use crate::{Bus, BusError, transcode};
use bytes::Bytes;
use futures::StreamExt;
use kubus_proto::event::Change;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::{Mutex, broadcast};

/// Changes buffered for a whole resource. A watch that lags further misses the oldest.
const RESOURCE_CHANGES_LIMIT: usize = 1_024;
/// Changes buffered for one scope (a node). Scopes are many and quiet.
const SCOPE_CHANGES_LIMIT: usize = 64;

/// A change, with its object lazily converted to JSON.
#[derive(Debug)]
pub struct Shared {
    /// The change as received.
    pub(crate) change: Change,
    json: OnceLock<Option<Bytes>>,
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

/// The hubs of all watched subjects.
#[derive(Default)]
pub(crate) struct Hubs {
    by_subject: Mutex<HashMap<String, Weak<Hub>>>,
}

struct Hub {
    sender: broadcast::Sender<Notification>,
    pump: tokio::task::AbortHandle,
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.pump.abort();
    }
}

/// One watch's subscription to a hub.
pub(crate) struct Receiver {
    notification: broadcast::Receiver<Notification>,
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
        let pump = tokio::spawn(pump(messages, sender.clone())).abort_handle();
        let hub = Arc::new(Hub { sender, pump });
        known.insert(subject, Arc::downgrade(&hub));
        Ok(Receiver { notification, _hub: hub })
    }
}

async fn pump(mut messages: Subscription, sender: broadcast::Sender<Notification>) {
    while let Some(message) = messages.next().await {
        let notification = match Change::decode(&message.payload) {
            Ok(change) => Notification::Change(Arc::new(Shared { change, json: OnceLock::new() })),
            Err(error) => {
                tracing::warn!(%error, subject = %message.subject, "failed to decode a change");
                Notification::Missed
            }
        };
        // There may be no receiver at the moment.
        let _ = sender.send(notification);
    }
    let _ = sender.send(Notification::Closed);
}

impl Receiver {
    /// Waits for the next notification.
    pub(crate) async fn next(&mut self) -> Notification {
        match self.notification.recv().await {
            Ok(notification) => notification,
            Err(broadcast::error::RecvError::Lagged(_)) => Notification::Missed,
            Err(broadcast::error::RecvError::Closed) => Notification::Closed,
        }
    }

    /// Returns a notification if one is ready.
    pub(crate) fn next_now(&mut self) -> Option<Notification> {
        match self.notification.try_recv() {
            Ok(notification) => Some(notification),
            Err(broadcast::error::TryRecvError::Lagged(_)) => Some(Notification::Missed),
            Err(broadcast::error::TryRecvError::Closed) => Some(Notification::Closed),
            Err(broadcast::error::TryRecvError::Empty) => None,
        }
    }
}
