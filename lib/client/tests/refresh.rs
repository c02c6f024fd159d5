//! The periodic replays of a scoped watch, on a paused clock.

use crate::support::in_memory::{InMemory, Server};
use futures::future::{BoxFuture, ready};
use futures::{FutureExt, StreamExt};
use kubus_client::Bus;
use kubus_client::watch::watch;
use kubus_proto::event::{Bookmark, Changes};
use kubus_proto::{ApiResponse, codec, subject};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Responds to every request with a replay that has no changes.
#[derive(Default)]
struct QuietServer {
    revision: AtomicU64,
    replays: AtomicU64,
}

impl Server for QuietServer {
    fn respond(&self) -> BoxFuture<'static, ApiResponse> {
        self.replays.fetch_add(1, Ordering::Relaxed);
        let changes = Changes { changes: Vec::new(), revision: self.revision.load(Ordering::Relaxed), more: false };
        let body = codec::encode(&changes).expect("encodes").into();
        ready(ApiResponse { code: 200, body, ..ApiResponse::default() }).boxed()
    }
}

#[tokio::test(start_paused = true)]
async fn a_scoped_watch_replays_each_minute_unless_bookmarks_show_that_no_scope_changed() {
    for (other_scopes_change, expected) in [(true, 4), (false, 1)] {
        let transport = InMemory::new(QuietServer::default());
        let server = &transport.server;
        let bus = Bus::on(transport.clone(), "admin").await.expect("connects");
        let mut events = watch(&bus, "/api/v1/pods", "fieldSelector=spec.nodeName%3Dn1", Some("1"));
        for revision in 2..30 {
            assert!(tokio::time::timeout(Duration::from_secs(7), events.next()).await.is_err(), "an event arrived");
            server.revision.store(revision, Ordering::Relaxed);
            let resources = [("/pods".to_owned(), if other_scopes_change { revision } else { 1 })].into();
            let bookmark = codec::encode(&Bookmark { term: 1, revision, resources }).expect("encodes");
            transport.subscribers.deliver(subject::BOOKMARKS.into(), bookmark.into());
        }
        assert_eq!(server.replays.load(Ordering::Relaxed), expected, "other scopes change: {other_scopes_change}");
    }
}
