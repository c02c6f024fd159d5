//! Feeds the hubs from the change log of the API server in this process, so that their changes do not cross NATS.
//!
//! A follower can fall behind while the cluster goes on. The leader's bookmarks, which still come over NATS, show that.
//! The hubs then subscribe on NATS too, until the replica has caught up.

use super::hub::{Buffer, Notification};
use crate::ChangeLog;
use kubus_os::starvation::stretch;
use kubus_proto::event::Bookmark;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

/// A replica is behind if it has not reached the revision of a bookmark after this time.
const LAG_LIMIT: Duration = Duration::from_millis(500);

type Newest = Option<Arc<Bookmark>>;
/// The buffers of the hubs, by `<group>/<plural>`.
type Buffers = Mutex<HashMap<String, Weak<Buffer>>>;

pub(super) struct LocalFeed {
    buffers: Arc<Buffers>,
    bookmarks: watch::Receiver<Newest>,
    is_behind: watch::Receiver<bool>,
    _task: AbortOnDropHandle<()>,
}

impl LocalFeed {
    pub(super) fn start(log: Arc<dyn ChangeLog>, mut from_leader: watch::Receiver<Newest>) -> Self {
        from_leader.mark_changed();
        let buffers = Arc::<Buffers>::default();
        let follower = Follower {
            delivered: log.revision(),
            log,
            buffers: buffers.clone(),
            bookmarks: watch::Sender::default(),
            is_behind: watch::Sender::default(),
        };
        let bookmarks = follower.bookmarks.subscribe();
        let is_behind = follower.is_behind.subscribe();
        let task = tokio::spawn(kubus_os::panics::fatal(follower.run(from_leader)));
        Self { buffers, bookmarks, is_behind, _task: AbortOnDropHandle::new(task) }
    }

    /// Sends the changes of `resource` to `buffer` for as long as that exists.
    pub(super) fn attach(&self, resource: String, buffer: &Arc<Buffer>) {
        let mut buffers = self.buffers.lock().unwrap_or_else(PoisonError::into_inner);
        buffers.retain(|_, buffer| buffer.strong_count() > 0);
        buffers.insert(resource, Arc::downgrade(buffer));
    }

    /// The leader's bookmarks, each after the changes that it covers. An earlier one would make every watch replay.
    pub(super) fn bookmarks(&self) -> watch::Receiver<Newest> {
        self.bookmarks.clone()
    }

    pub(super) fn is_behind(&self) -> watch::Receiver<bool> {
        self.is_behind.clone()
    }
}

struct Follower {
    log: Arc<dyn ChangeLog>,
    /// The hubs have every change up to this revision.
    delivered: u64,
    buffers: Arc<Buffers>,
    bookmarks: watch::Sender<Newest>,
    is_behind: watch::Sender<bool>,
}

impl Follower {
    /// Returns when the connection is closed.
    async fn run(mut self, mut from_leader: watch::Receiver<Newest>) {
        while self.deliver_during(from_leader.changed()).await.is_ok() {
            let Some(bookmark) = from_leader.borrow_and_update().clone() else { continue };
            let is_behind = !self.reach(bookmark.revision).await;
            self.is_behind.send_if_modified(|was_behind| std::mem::replace(was_behind, is_behind) != is_behind);
            self.bookmarks.send_replace(Some(bookmark));
        }
    }

    async fn deliver_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                result = &mut work => return result,
                () = self.deliver_next() => {}
            }
        }
    }

    /// Delivers the changes up to `revision`. Returns whether the replica had them in time.
    async fn reach(&mut self, revision: u64) -> bool {
        let deadline = Instant::now() + stretch(LAG_LIMIT);
        while self.delivered < revision {
            tokio::select! {
                biased;
                () = sleep_until(deadline) => return false,
                () = self.deliver_next() => {}
            }
        }
        true
    }

    /// Cancel safe.
    async fn deliver_next(&mut self) {
        self.log.changed_since(self.delivered).await;
        let buffers = self.buffers.lock().unwrap_or_else(PoisonError::into_inner);
        self.delivered = self.log.visit(self.delivered, &mut |resource, change| {
            if let Some(buffer) = buffers.get(resource).and_then(Weak::upgrade) {
                let change = change();
                let bytes = change.object.len();
                buffer.send(Notification::of_change(change), bytes);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ChangeVisitor;
    use crate::watch::hub::tests::{change, revisions};
    use futures::FutureExt;
    use futures::future::BoxFuture;

    /// The resource of each change. The first has revision 1.
    #[derive(Default)]
    struct Log(watch::Sender<Vec<&'static str>>);

    impl ChangeLog for Log {
        fn revision(&self) -> u64 {
            self.0.borrow().len() as u64
        }

        fn changed_since(&self, revision: u64) -> BoxFuture<'_, ()> {
            async move { _ = self.0.subscribe().wait_for(|log| log.len() as u64 > revision).await }.boxed()
        }

        fn visit(&self, after: u64, visitor: &mut ChangeVisitor<'_>) -> u64 {
            for (revision, resource) in (1..).zip(self.0.borrow().iter()).skip(after as usize) {
                visitor(resource, &|| change(revision));
            }
            self.revision()
        }
    }

    fn bookmark(revision: u64) -> Newest {
        Some(Arc::new(Bookmark { term: 1, revision, resources: Default::default() }))
    }

    #[tokio::test(start_paused = true)]
    async fn bookmark_waits_for_the_changes_that_it_covers() {
        let log = Arc::new(Log::default());
        let leader = watch::Sender::default();
        let feed = LocalFeed::start(log.clone(), leader.subscribe());
        let pods = Arc::new(Buffer::new(8));
        let mut received = pods.subscribe();
        feed.attach("/pods".to_owned(), &pods);

        leader.send_replace(bookmark(3));
        tokio::time::sleep(LAG_LIMIT / 2).await;
        assert!(feed.bookmarks().borrow().is_none());
        log.0.send_replace(vec!["/pods", "/secrets", "/pods"]);
        feed.bookmarks().changed().await.expect("the feed runs");
        assert_eq!(revisions(&mut received), [Some(1), Some(3)]);
        assert!(!*feed.is_behind().borrow());
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_replica_is_behind_until_it_reaches_a_bookmark() {
        let log = Arc::new(Log::default());
        let leader = watch::Sender::default();
        let feed = LocalFeed::start(log.clone(), leader.subscribe());
        let mut bookmarks = feed.bookmarks();

        leader.send_replace(bookmark(1));
        bookmarks.changed().await.expect("the feed runs");
        assert!(*feed.is_behind().borrow());

        log.0.send_replace(vec!["/pods"]);
        leader.send_replace(bookmark(1));
        bookmarks.changed().await.expect("the feed runs");
        assert!(!*feed.is_behind().borrow());
    }
}
