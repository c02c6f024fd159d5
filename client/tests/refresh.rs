//! The periodic replays of a scoped watch, on a paused clock.

use async_nats::{Message, Subject};
use bytes::Bytes;
use futures::channel::mpsc;
use futures::future::{BoxFuture, ready};
use futures::{FutureExt, StreamExt};
use kubus_client::Bus;
use kubus_client::bus::transport::{Subscription, Transport};
use kubus_client::watch::watch;
use kubus_proto::event::{Bookmark, Changes};
use kubus_proto::{ApiResponse, chunk, codec, subject};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A bus whose API server responds to every request with a replay that has no changes.
#[derive(Default)]
struct QuietServer {
    subscribers: Mutex<Vec<(Subject, mpsc::UnboundedSender<Message>)>>,
    revision: AtomicU64,
    replays: AtomicU64,
}

impl QuietServer {
    fn deliver(&self, subject: Subject, payload: Bytes) {
        let length = payload.len();
        let message = Message { subject, reply: None, payload, headers: None, status: None, description: None, length };
        for (wanted, subscriber) in self.subscribers.lock().expect("not poisoned").iter() {
            if message.subject.starts_with(wanted.trim_end_matches(['*', '>', '.'])) {
                _ = subscriber.unbounded_send(message.clone());
            }
        }
    }
}

impl Transport for QuietServer {
    fn publish(&self, _: Subject, reply: Option<Subject>, _: Bytes) -> BoxFuture<'_, Result<(), String>> {
        self.replays.fetch_add(1, Ordering::Relaxed);
        let changes = Changes { changes: Vec::new(), revision: self.revision.load(Ordering::Relaxed), more: false };
        let body = codec::encode(&changes).expect("encodes").into();
        for part in chunk::split_response(&ApiResponse { code: 200, body, ..ApiResponse::default() }).expect("splits") {
            self.deliver(reply.clone().expect("is a request"), part);
        }
        ready(Ok(())).boxed()
    }

    fn subscribe(&self, subject: Subject) -> BoxFuture<'_, Result<Subscription, String>> {
        let (sender, messages) = mpsc::unbounded();
        self.subscribers.lock().expect("not poisoned").push((subject, sender));
        ready(Ok(messages.boxed())).boxed()
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        ready(Ok(())).boxed()
    }

    fn is_down(&self) -> bool {
        false
    }

    fn max_payload(&self) -> usize {
        1 << 20
    }
}

#[tokio::test(start_paused = true)]
async fn a_scoped_watch_replays_each_minute_unless_bookmarks_show_that_no_scope_changed() {
    for (other_scopes_change, expected) in [(true, 4), (false, 1)] {
        let server = Arc::new(QuietServer::default());
        let bus = Bus::on(server.clone(), "admin").await.expect("connects");
        let mut events = watch(&bus, "/api/v1/pods", "fieldSelector=spec.nodeName%3Dn1", Some("1"));
        for revision in 2..30 {
            assert!(tokio::time::timeout(Duration::from_secs(7), events.next()).await.is_err(), "an event arrived");
            server.revision.store(revision, Ordering::Relaxed);
            let resources = [("/pods".to_owned(), if other_scopes_change { revision } else { 1 })].into();
            let bookmark = codec::encode(&Bookmark { term: 1, revision, resources }).expect("encodes");
            server.deliver(subject::BOOKMARKS.into(), bookmark.into());
        }
        assert_eq!(server.replays.load(Ordering::Relaxed), expected, "other scopes change: {other_scopes_change}");
    }
}
