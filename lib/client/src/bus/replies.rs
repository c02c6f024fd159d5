//! Routes replies from a connection's single inbox to the pending requests.

use super::recent::Recent;
use super::transport::Subscription;
use crate::pieces::{INBOX_TOKEN, Window};
use bytes::Bytes;
use futures::StreamExt;
use kubus_proto::chunk::Joiner;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// The result of one attempt.
pub(super) enum Reply {
    /// The complete response.
    Payload(Bytes),
    /// The subject has no subscriber: there is no leader or no API server.
    NoResponders,
    /// The client reconnected, so the response will not arrive.
    Interrupted,
}

/// Pending requests by key.
pub(super) struct Replies {
    prefix: String,
    next: AtomicU64,
    waiting: Mutex<HashMap<u64, Waiting>>,
    /// When a chunk of an incomplete response last arrived.
    pub(super) progress: Recent,
    /// The API server and the final window of the last response in pieces.
    pub(super) last_download: Mutex<Option<(String, Window)>>,
}

struct Waiting {
    attempt: u32,
    sender: Option<oneshot::Sender<Reply>>,
    /// Chunks per attempt. A late response to an earlier attempt is accepted too.
    joiners: Vec<(u32, Joiner)>,
}

impl Replies {
    /// Replies arrive on `<prefix>.%pieces.<key>.<attempt>`.
    pub(super) fn new(prefix: String) -> Arc<Self> {
        Arc::new(Self {
            prefix: format!("{prefix}.{INBOX_TOKEN}"),
            last_download: Mutex::default(),
            next: AtomicU64::new(0),
            waiting: Mutex::default(),
            progress: Recent::default(),
        })
    }

    /// The wildcard subject of all replies.
    pub(super) fn subject(&self) -> String {
        format!("{}.>", self.prefix)
    }

    /// Registers a request until the returned slot is dropped.
    pub(super) fn register(self: &Arc<Self>) -> Slot {
        Slot { replies: self.clone(), key: self.next.fetch_add(1, Ordering::Relaxed) }
    }

    /// Makes every pending request retry.
    pub(super) fn interrupt(&self) {
        for waiting in self.lock().values_mut() {
            waiting.joiners.clear();
            waiting.complete(Reply::Interrupted);
        }
    }

    /// Dispatches replies until the subscription ends.
    pub(super) async fn dispatch(self: Arc<Self>, mut inbox: Subscription) {
        while let Some(message) = inbox.next().await {
            self.take(&message);
        }
    }

    fn take(&self, message: &async_nats::Message) {
        let Some((key, attempt)) = self.address(&message.subject) else { return };
        let mut all = self.lock();
        let Some(waiting) = all.get_mut(&key) else { return };
        if message.status == Some(async_nats::StatusCode::NO_RESPONDERS) {
            if attempt == waiting.attempt {
                waiting.complete(Reply::NoResponders);
            }
            return;
        }
        let at = waiting.joiners.iter().position(|(of, _)| *of == attempt).unwrap_or_else(|| {
            waiting.joiners.push((attempt, Joiner::default()));
            waiting.joiners.len() - 1
        });
        match waiting.joiners[at].1.push(&message.payload) {
            Ok(Some(payload)) => waiting.complete(Reply::Payload(payload)),
            Ok(None) => self.progress.record(),
            Err(error) => tracing::warn!(%error, subject = %message.subject, "failed to decode a response chunk"),
        }
    }

    fn address(&self, subject: &str) -> Option<(u64, u32)> {
        let (key, attempt) = subject.strip_prefix(&self.prefix)?.strip_prefix('.')?.split_once('.')?;
        Some((key.parse().ok()?, attempt.parse().ok()?))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Waiting>> {
        // No update can panic halfway, so a poisoned map is still consistent.
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiting {
    fn complete(&mut self, response: Reply) {
        if let Some(sender) = self.sender.take() {
            // The request may just have timed out.
            let _ = sender.send(response);
        }
    }
}

/// The registration of one pending request.
pub(super) struct Slot {
    replies: Arc<Replies>,
    key: u64,
}

impl Slot {
    /// Starts an attempt and returns its reply subject and a receiver for the result.
    pub(super) fn attempt(&self, attempt: u32) -> (String, oneshot::Receiver<Reply>) {
        let (sender, receiver) = oneshot::channel();
        let mut all = self.replies.lock();
        let waiting = all.entry(self.key).or_insert_with(|| Waiting { attempt, sender: None, joiners: Vec::new() });
        waiting.attempt = attempt;
        waiting.sender = Some(sender);
        (format!("{}.{}.{attempt}", self.replies.prefix, self.key), receiver)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.replies.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::codec::encode;
    use kubus_proto::request::Chunk;

    fn message(subject: &str, index: u32, count: u32, status: Option<async_nats::StatusCode>) -> async_nats::Message {
        let data = Bytes::from(vec![index as u8]);
        let payload: Bytes = encode(&Chunk { index, count, data }).expect("encode").into();
        let length = payload.len();
        async_nats::Message {
            subject: subject.into(),
            reply: None,
            payload,
            headers: None,
            status,
            description: None,
            length,
        }
    }

    fn got(receiver: &mut oneshot::Receiver<Reply>) -> Option<Vec<u8>> {
        match receiver.try_recv().ok()? {
            Reply::Payload(payload) => Some(payload.to_vec()),
            Reply::NoResponders => Some(b"none".to_vec()),
            Reply::Interrupted => Some(b"interrupted".to_vec()),
        }
    }

    #[test]
    fn answers_find_their_requests() {
        let replies = Replies::new("_INBOX.a.x".to_owned());
        let (one, two) = (replies.register(), replies.register());
        let (subject, mut first) = one.attempt(0);
        let (other, mut second) = two.attempt(0);
        replies.take(&message(&other, 0, 2, None));
        replies.take(&message(&subject, 0, 1, None));
        assert_eq!(got(&mut first), Some(vec![0]));
        assert_eq!(got(&mut second), None);
        replies.take(&message(&other, 1, 2, None));
        assert_eq!(got(&mut second), Some(vec![0, 1]));
        for subject in ["_INBOX.a.x", "_INBOX.a.x.%pieces.7", "_INBOX.a.x.%pieces.7.y", "_INBOX.a.xy.0.0", "other"] {
            replies.take(&message(subject, 0, 1, None));
        }
        drop((one, two));
        assert!(replies.lock().is_empty());
    }

    #[test]
    fn a_late_answer_counts_and_a_late_refusal_does_not() {
        let replies = Replies::new("i".to_owned());
        let slot = replies.register();
        let (old, _) = slot.attempt(0);
        let (new, mut receiver) = slot.attempt(1);
        replies.take(&message(&old, 0, 2, None));
        replies.take(&message(&old, 0, 1, Some(async_nats::StatusCode::NO_RESPONDERS)));
        replies.take(&message(&new, 0, 2, None));
        assert_eq!(got(&mut receiver), None);
        replies.take(&message(&old, 1, 2, None));
        assert_eq!(got(&mut receiver), Some(vec![0, 1]));
        let (_, mut receiver) = slot.attempt(2);
        replies.interrupt();
        assert_eq!(got(&mut receiver), Some(b"interrupted".to_vec()));
    }
}
