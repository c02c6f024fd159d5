//! Events: the leader publishes one message a change, and bookmarks that let watchers notice what they missed.
//! Applying never waits for it; what is dropped, or lost with an old leader, the next bookmark reveals.

use crate::raft::{Carrier, Shown};
use crate::state::{Entry, State};
use kubus_proto::codec;
use kubus_proto::event::{Bookmark, ScopeBookmark};
use kubus_proto::subject;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// Most applied batches that wait to be published; what comes beyond them is dropped.
const QUEUE_COUNT: usize = 1_024;
/// How often all resources' bookmarks are published.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(1);
/// Bookmarks of a scope follow its last change after 1, 2, 4 … seconds, this many times.
const SCOPE_BOOKMARKS: u32 = 6;
/// How often it is looked whether a scope's bookmark is due.
const SCOPE_INTERVAL: Duration = Duration::from_millis(250);
/// Changes of a new leader's past whose scopes get bookmarks again, in milliseconds: the old leader may have died before
/// it published them.
const RECENT_MS: i64 = 64_000;
/// What a message takes beside its payload, in bytes.
const MESSAGE_BYTES: usize = 1_024;

/// Kinds whose changes nodes bring to their pods without following them, see [`kubus_client::touch`].
const TOUCHED: [&str; 2] = ["/configmaps", "/secrets"];

/// Where applied changes are put. It takes them only while this replica leads.
#[derive(Clone)]
pub struct Outbox {
    queue: mpsc::Sender<Vec<Arc<Entry>>>,
    leading: Arc<AtomicBool>,
    dropped: Arc<AtomicBool>,
}

/// The other end of an [`Outbox`].
pub struct Inbox {
    queue: mpsc::Receiver<Vec<Arc<Entry>>>,
    dropped: Arc<AtomicBool>,
}

/// An outbox and its other end; `leading` says whether this replica leads.
pub fn outbox(leading: Arc<AtomicBool>) -> (Outbox, Inbox) {
    let (sender, queue) = mpsc::channel(QUEUE_COUNT);
    let dropped = Arc::new(AtomicBool::new(false));
    (Outbox { queue: sender, leading, dropped: dropped.clone() }, Inbox { queue, dropped })
}

impl Outbox {
    /// Takes changes to be published; never waits.
    pub fn push(&self, entries: &[Arc<Entry>]) {
        if entries.is_empty() || !self.leading.load(Ordering::Relaxed) {
            return;
        }
        if self.queue.try_send(entries.to_vec()).is_err() {
            self.dropped.store(true, Ordering::Relaxed);
        }
    }
}

/// The changes of the last while, the newest first.
fn recent(state: &State, now_ms: i64) -> impl Iterator<Item = &Arc<Entry>> {
    let newest_first = (1..=state.revision()).rev().map_while(|revision| state.entry(revision));
    newest_first.take_while(move |entry| entry.at_ms >= now_ms - RECENT_MS)
}

/// A scope whose last change was not long ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Recent {
    /// Revision of its last change.
    last: u64,
    at: Instant,
    /// How many bookmarks followed it.
    sent: u32,
}

impl Recent {
    fn due(&self) -> Instant {
        self.at + Duration::from_secs(1 << self.sent.min(SCOPE_BOOKMARKS))
    }
}

/// Scopes with bookmarks yet to be sent, by resource and scope.
#[derive(Debug, Default)]
struct Scopes {
    recent: BTreeMap<(Arc<str>, String), Recent>,
    /// Every change up to this revision is among them. Readers see changes a moment before they come here, and a watcher that
    /// is told of a revision whose change it does not know takes that for an old one when it comes.
    complete: u64,
}

impl Scopes {
    fn changed(&mut self, entry: &Entry, at: Instant) {
        // What was dropped, or applied while this replica did not lead, never comes here: nothing beyond it is complete
        // until the log is looked through.
        if entry.revision == self.complete + 1 {
            self.complete = entry.revision;
        }
        let scope = entry.scope();
        if !scope.is_empty() {
            let now = Recent { last: entry.revision, at, sent: 0 };
            let known = self.recent.entry((entry.resource.clone(), scope.to_owned())).or_insert(now);
            // What waited to be published may be older than what the log has told.
            if known.last < now.last {
                *known = now;
            }
        }
    }

    /// Every scope that changed recently, as a new leader knows from the log.
    fn changed_recently(&mut self, state: &State, now_ms: i64, at: Instant) {
        let mut known = Scopes::default();
        for entry in recent(state, now_ms) {
            let key = (entry.resource.clone(), entry.scope().to_owned());
            if !known.recent.contains_key(&key) {
                known.changed(entry, at);
            }
        }
        self.recent.extend(known.recent);
        self.complete = state.revision();
    }

    /// Resource, scope and last revision of those whose bookmark is due.
    fn due(&mut self, now: Instant) -> Vec<(Arc<str>, String, u64)> {
        let mut due = Vec::new();
        self.recent.retain(|(resource, scope), recent| {
            if recent.due() <= now {
                recent.sent += 1;
                due.push((resource.clone(), scope.clone(), recent.last));
            }
            recent.sent < SCOPE_BOOKMARKS
        });
        due
    }
}

/// Publishes what one replica applies while it leads.
pub struct Publisher {
    /// The bus.
    pub carrier: Arc<dyn Carrier>,
    /// What readers see; bookmarks are about it.
    pub shown: Arc<Shown>,
    /// Whether this replica leads.
    pub leadership: watch::Receiver<bool>,
    /// Its term.
    pub term: Arc<AtomicU64>,
    /// The leader's clock in milliseconds since 1970.
    pub clock: fn() -> i64,
}

impl Publisher {
    /// Publishes until the replica ends.
    pub async fn run(mut self, mut inbox: Inbox) {
        let mut scopes = Scopes::default();
        let mut bookmarks = tokio::time::interval(BOOKMARK_INTERVAL);
        let mut scope_bookmarks = tokio::time::interval(SCOPE_INTERVAL);
        loop {
            tokio::select! {
                // What comes seldom goes first.
                biased;
                changed = self.leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    scopes = Scopes::default();
                    if self.leads() {
                        let (state, now_ms) = (self.shown.state.load_full(), (self.clock)());
                        scopes.changed_recently(&state, now_ms, Instant::now());
                        bookmarks.reset_immediately();
                        // Whoever bookmarks do not reach is told again.
                        for entry in recent(&state, now_ms) {
                            self.touch(entry).await;
                        }
                    }
                }
                _ = bookmarks.tick() => self.bookmark(&mut inbox, &mut scopes).await,
                _ = scope_bookmarks.tick() => self.scope_bookmarks(&mut inbox, &mut scopes).await,
                entries = inbox.queue.recv() => match entries {
                    Some(entries) => self.publish(&entries, &mut scopes).await,
                    None => return,
                },
            }
        }
    }

    fn leads(&self) -> bool {
        *self.leadership.borrow()
    }

    async fn send<T: serde::Serialize>(&self, subject: String, message: &T) -> bool {
        let message = match codec::encode(message) {
            Ok(message) => message,
            Err(error) => {
                tracing::error!(%error, subject, "cannot encode an event");
                return false;
            }
        };
        if message.len() + MESSAGE_BYTES > self.carrier.max_payload() {
            return false;
        }
        match self.carrier.publish(subject, message.into()).await {
            Ok(()) => true,
            Err(error) => {
                tracing::debug!(%error, "cannot publish an event");
                false
            }
        }
    }

    async fn publish(&self, entries: &[Arc<Entry>], scopes: &mut Scopes) {
        let now = Instant::now();
        for entry in entries {
            scopes.changed(entry, now);
            let (group, plural) = entry.resource.split_once('/').unwrap_or(("", &entry.resource));
            if !self.send(subject::event(group, plural, entry.scope()), &entry.to_change()).await {
                // Too large for one message: watchers read it from the log, as soon as they know that there is something.
                self.bookmark_of(&self.shown.state.load()).await;
            }
            self.touch(entry).await;
        }
    }

    /// Says that an object has changed to those who know its uid. Of a new one nobody does.
    async fn touch(&self, entry: &Entry) {
        let Some(before) = entry.before.as_ref().filter(|_| TOUCHED.contains(&&*entry.resource)) else { return };
        if let Err(error) = self.carrier.publish(subject::touch(&before.uid), bytes::Bytes::new()).await {
            tracing::debug!(%error, "cannot say that an object has changed");
        }
    }

    /// Publishes everything that was applied before this call, so that no bookmark is ahead of events that are on their
    /// way. Gives the state they lead to.
    async fn drain(&self, inbox: &mut Inbox, scopes: &mut Scopes) -> Arc<State> {
        let state = self.shown.state.load_full();
        while let Ok(entries) = inbox.queue.try_recv() {
            self.publish(&entries, scopes).await;
        }
        if inbox.dropped.swap(false, Ordering::Relaxed) {
            tracing::warn!("events were dropped; watchers will ask for them");
            // Only what readers see by now has surely all that was dropped.
            scopes.changed_recently(&self.shown.state.load(), (self.clock)(), Instant::now());
        }
        state
    }

    async fn bookmark(&self, inbox: &mut Inbox, scopes: &mut Scopes) {
        if self.leads() {
            let state = self.drain(inbox, scopes).await;
            self.bookmark_of(&state).await;
        }
    }

    async fn bookmark_of(&self, state: &State) {
        let term = self.term.load(Ordering::Relaxed);
        let bookmark = Bookmark { term, revision: state.revision(), resources: state.resource_revisions() };
        self.send(subject::BOOKMARKS.to_owned(), &bookmark).await;
    }

    async fn scope_bookmarks(&self, inbox: &mut Inbox, scopes: &mut Scopes) {
        if !self.leads() {
            return;
        }
        self.drain(inbox, scopes).await;
        let term = self.term.load(Ordering::Relaxed);
        for (resource, scope, last) in scopes.due(Instant::now()) {
            let (group, plural) = resource.split_once('/').unwrap_or(("", &resource));
            let bookmark = ScopeBookmark { term, revision: scopes.complete, last };
            self.send(subject::scope_bookmark(group, plural, &scope), &bookmark).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{CallError, Position};
    use crate::state::{Action, Command, Draft, Key, Op, RequestId, Require, Transaction};
    use arc_swap::ArcSwap;
    use bytes::Bytes;
    use futures::future::{BoxFuture, FutureExt};
    use kubus_proto::kinds::pod;
    use serde_json::json;
    use std::sync::Mutex;
    use uuid::Uuid;

    /// What was published.
    #[derive(Default)]
    struct Heard(Mutex<Vec<(String, Bytes)>>);

    impl Carrier for Heard {
        fn ask(&self, id: u64, _: &str, _: Bytes, _: Duration) -> BoxFuture<'static, Result<Bytes, CallError>> {
            async move { Err(CallError::Absent(id)) }.boxed()
        }

        fn publish(&self, subject: String, message: Bytes) -> BoxFuture<'_, Result<(), String>> {
            self.0.lock().expect("messages").push((subject, message));
            async { Ok(()) }.boxed()
        }

        fn max_payload(&self) -> usize {
            1 << 20
        }
    }

    fn put(state: &mut State, name: &str) -> Vec<Arc<Entry>> {
        let object = json!({"metadata": {"name": name, "namespace": "a", "uid": name}, "spec": {"nodeName": "n1"}});
        let action = Action::Put(Draft::encode(&pod::ROW, &object).expect("encodes"));
        let ops = vec![Op { key: Key::new("/pods", "a", name), require: Require::default(), action }];
        let id = RequestId { request: Uuid::from_u128(u128::from(state.revision())), part: 0 };
        state.apply(Command { transactions: vec![Transaction { id, ops }], now_ms: 0 }).entries
    }

    /// Whoever follows a scope would otherwise take the change for one that it has seen, and never hear of it.
    #[tokio::test(start_paused = true)]
    async fn no_bookmark_of_a_scope_is_ahead_of_its_changes() {
        let mut state = State::default();
        let (first, second) = (put(&mut state, "first"), put(&mut state, "second"));
        let (_leads, leadership) = watch::channel(true);
        let shown = Shown { state: ArcSwap::from_pointee(state), position: watch::Sender::new(Position::default()) };
        let heard = Arc::new(Heard::default());
        let (term, clock) = (Arc::default(), (|| 0) as fn() -> i64);
        let publisher = Publisher { carrier: heard.clone(), shown: Arc::new(shown), leadership, term, clock };
        let (outbox, mut inbox) = outbox(Arc::new(AtomicBool::new(true)));
        let mut scopes = Scopes::default();
        // Readers see both changes, and the second is on its way here.
        outbox.push(&first);
        publisher.scope_bookmarks(&mut inbox, &mut scopes).await;
        tokio::time::advance(Duration::from_secs(1)).await;
        publisher.scope_bookmarks(&mut inbox, &mut scopes).await;
        outbox.push(&second);
        publisher.scope_bookmarks(&mut inbox, &mut scopes).await;
        let heard = heard.0.lock().expect("messages");
        let subject = subject::scope_bookmark("", "pods", "n1");
        let told = heard.iter().filter(|(to, _)| *to == subject);
        let told: Vec<ScopeBookmark> = told.map(|(_, message)| codec::decode(message).expect("a bookmark")).collect();
        let told: Vec<(u64, u64)> = told.iter().map(|bookmark| (bookmark.revision, bookmark.last)).collect();
        assert_eq!(told, [(1, 1)]);
    }

    #[test]
    fn what_is_published_late_changes_nothing_that_is_known() {
        let (mut state, mut scopes, now) = (State::default(), Scopes::default(), Instant::now());
        let changes = [put(&mut state, "first"), put(&mut state, "second")].concat();
        scopes.changed_recently(&state, 0, now);
        for entry in &changes {
            scopes.changed(entry, now);
        }
        let last: Vec<u64> = scopes.recent.values().map(|recent| recent.last).collect();
        assert_eq!((scopes.complete, last), (2, vec![2]));
    }

    /// Leadership may be lost and back while something is published, and what was applied between never comes here.
    #[test]
    fn nothing_beyond_a_hole_is_complete() {
        let (mut state, mut scopes, now) = (State::default(), Scopes::default(), Instant::now());
        let changes = ["first", "second", "third"].map(|name| put(&mut state, name)).concat();
        scopes.changed(&changes[0], now);
        scopes.changed(&changes[2], now);
        assert_eq!(scopes.complete, 1);
        scopes.changed_recently(&state, 0, now);
        assert_eq!(scopes.complete, 3);
    }

    #[test]
    fn scope_bookmarks_follow_a_change_ever_more_slowly_and_end() {
        let mut scopes = Scopes::default();
        let start = Instant::now();
        let key: (Arc<str>, String) = ("/pods".into(), "n1".to_owned());
        scopes.recent.insert(key, Recent { last: 7, at: start, sent: 0 });
        let mut sent_at = Vec::new();
        for quarter in 0..400u64 {
            let due = scopes.due(start + Duration::from_millis(quarter * 250));
            sent_at.extend(due.iter().map(|(_, scope, last)| (quarter / 4, scope.clone(), *last)));
        }
        assert_eq!(sent_at, [1, 2, 4, 8, 16, 32].map(|second| (second, "n1".to_owned(), 7)));
        assert!(scopes.recent.is_empty());
    }
}
