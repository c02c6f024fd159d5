//! The I/O of one watch: subscriptions, replay requests and the event queue. `tracker` and `selection` make the
//! decisions.

use super::hub::{self, Notification, Shared};
use super::plan::{Plan, Start};
use super::progress::Progress;
use super::tracker::{Step, Tracker, last_change};
use super::{EventType, Raw, WatchError, initial, selection};
use crate::bus::Link;
use crate::bus::parts::Parts;
use crate::bus::transport::Subscription;
use crate::{Bus, BusError, metrics};
use bytes::Bytes;
use futures::StreamExt;
use kubus_proto::event::{Bookmark, Change, Changes, ScopeBookmark};
use kubus_proto::{ApiError, Reason, codec, subject, typed};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The interval between bookmark events, in milliseconds.
const BOOKMARK_INTERVAL_MS: u64 = 10_000;
/// How often a scoped watch requests a replay without having seen a gap, in milliseconds. A quiet scope gets no
/// bookmarks, so nothing else reveals that its last change was lost.
const SCOPE_REFRESH_MS: u64 = 60_000;
/// The same for a node of a large cluster, in heartbeat intervals.
const SCOPE_REFRESH_HEARTBEATS: u32 = 30;
/// The delay before retrying a replay that failed or made no progress, in milliseconds.
const REPLAY_DELAY_MS: u64 = 100;
/// After this many replays without progress, the local API server may be stalled, and the next go to any.
const STALE_REPLAYS_LIMIT: u32 = 4;
/// Annotation of the bookmark after the initial events.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

pub(super) struct Session {
    bus: Bus,
    plan: Plan,
    tracker: Tracker,
    changes: hub::Receiver,
    scope_bookmarks: Option<Subscription>,
    bookmarks: watch::Receiver<Option<Arc<Bookmark>>>,
    link: watch::Receiver<Link>,
    resource: String,
    ready: VecDeque<Raw>,
    /// The rest of the initial state, if it is large.
    initial: Option<Parts>,
    failure: Option<WatchError>,
    ended: bool,
    deadline: Option<Instant>,
    refresh_at: Instant,
    bookmarked_at: Instant,
    delivered: u64,
    /// Consecutive replays from an API server that was behind.
    stale_replays: u32,
    progress: Progress,
    wanted: watch::Receiver<u64>,
}

fn next_refresh(bus: &Bus) -> Instant {
    Instant::now() + Duration::from_millis(SCOPE_REFRESH_MS).max(bus.heartbeat() * SCOPE_REFRESH_HEARTBEATS)
}

impl Session {
    /// Subscribes, fetches the initial state if needed and replays once, so that a rejected watch fails here. An
    /// expired revision is reported as the first event instead, as in Kubernetes.
    pub(super) async fn open(bus: &Bus, plan: Plan, progress: Progress) -> Result<Self, WatchError> {
        let row = plan.row;
        let link = bus.link();
        let changes = bus.hubs().subscribe(bus, row, plan.scope.as_deref()).await?;
        let mut bookmarks = changes.bookmarks();
        bookmarks.mark_changed();
        let scope_bookmarks = match &plan.scope {
            Some(scope) => Some(bus.subscribe(subject::scope_bookmark(row.group, row.plural, scope)).await?),
            None => None,
        };
        let (ready, known, initial) = match plan.start {
            Start::After(revision) => (Vec::new(), revision, None),
            Start::Everything { .. } => initial::everything(bus, &plan).await?,
            Start::Now => (Vec::new(), initial::now(bus, &plan).await?, None),
        };
        let now = Instant::now();
        let mut session = Self {
            bus: bus.clone(),
            tracker: Tracker::new(known),
            changes,
            scope_bookmarks,
            bookmarks,
            link,
            resource: row.resource_key(),
            ready: ready.into(),
            initial,
            failure: None,
            ended: false,
            deadline: plan.timeout.map(|timeout| now + timeout),
            refresh_at: next_refresh(bus),
            bookmarked_at: now,
            delivered: known,
            stale_replays: 0,
            wanted: progress.wanted(),
            progress,
            plan,
        };
        session.wanted.mark_changed();
        if session.initial.is_some() {
            return Ok(session);
        }
        session.end_initial_events()?;
        match session.replay().await {
            Err(WatchError::Expired(error)) => session.failure = Some(WatchError::Expired(error)),
            other => other?,
        }
        Ok(session)
    }

    /// Queues the bookmark after the initial events, if the watch asked for it.
    fn end_initial_events(&mut self) -> Result<(), WatchError> {
        if self.plan.start == (Start::Everything { marked: true }) {
            let end = self.bookmark_event(true)?;
            self.ready.push_back(end);
        }
        Ok(())
    }

    /// Queues the next part of the initial state.
    async fn continue_initial_events(&mut self, mut parts: Parts) -> Result<(), WatchError> {
        // Only 410 tells a client that it cannot resume from the last event.
        let incomplete = |error| ApiError::new(Reason::Expired, format!("the initial events are incomplete: {error}"));
        let Some(part) = parts.next().await.map_err(incomplete).map_err(WatchError::Expired)? else {
            return self.end_initial_events();
        };
        self.ready.extend(initial::events(&self.plan, &part)?.0);
        self.initial = Some(parts);
        Ok(())
    }

    /// Returns the next event, or `None` after the timeout. An error is the last item.
    pub(super) async fn next(&mut self) -> Option<Result<Raw, WatchError>> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                self.delivered = self.delivered.max(event.revision);
                return Some(Ok(event));
            }
            if self.ended {
                return None;
            }
            if let Some(failure) = self.failure.take() {
                self.ended = true;
                return Some(Err(failure));
            }
            // Before the timeout, since a client would resume from the last event and miss the other objects.
            if let Some(parts) = self.initial.take() {
                self.failure = self.continue_initial_events(parts).await.err();
                continue;
            }
            if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                self.ended = true;
                if self.plan.bookmarks && self.tracker.asks().is_none() && self.tracker.known() > self.delivered {
                    return Some(self.bookmark_event(false));
                }
                continue;
            }
            if self.tracker.asks().is_some() {
                self.replay_or_wait().await;
                continue;
            }
            // A consumer that polls again has processed all earlier events.
            self.progress.advance(self.tracker.known());
            if let Err(error) = self.wait().await {
                self.failure = Some(error);
            }
        }
    }

    /// Waits for one notification or timer and handles it.
    async fn wait(&mut self) -> Result<(), WatchError> {
        // Avoid setting timers while changes are flowing.
        if let Some(notification) = self.changes.next_now() {
            return self.handle_notification(notification);
        }
        let far = Instant::now() + Duration::from_millis(SCOPE_REFRESH_MS);
        let deadline = self.deadline.unwrap_or(far);
        let scoped = self.scope_bookmarks.is_some();
        tokio::select! {
            biased;
            notification = self.changes.next() => return self.handle_notification(notification),
            changed = self.link.changed() => {
                if changed.is_ok() && self.link.borrow_and_update().connected {
                    self.tracker.interrupted();
                }
            }
            message = next_of(&mut self.scope_bookmarks) => {
                let Some(message) = message else { return Err(self.closed()) };
                match typed::decode::<ScopeBookmark>(&message.payload) {
                    Ok(bookmark) => self.tracker.bookmark(bookmark.term, bookmark.revision, bookmark.last),
                    Err(error) => tracing::warn!(%error, "failed to decode a bookmark"),
                }
            }
            changed = self.bookmarks.changed() => {
                if changed.is_err() {
                    return Err(self.closed());
                }
                self.handle_bookmark()?;
            }
            changed = self.wanted.changed() => {
                if changed.is_ok() && *self.wanted.borrow_and_update() > self.tracker.known() {
                    self.tracker.interrupted();
                }
            }
            () = tokio::time::sleep_until(deadline) => {}
            () = tokio::time::sleep_until(self.refresh_at), if scoped => self.tracker.interrupted(),
        }
        Ok(())
    }

    fn handle_notification(&mut self, notification: Notification) -> Result<(), WatchError> {
        let shared = match notification {
            Notification::Change(shared) => shared,
            Notification::Missed => {
                metrics::BUS.gaps.inc();
                self.tracker.interrupted();
                return Ok(());
            }
            Notification::Closed => return Err(self.closed()),
        };
        let Change { revision, previous, previous_in_scope, .. } = shared.change;
        if revision <= self.tracker.known() {
            return Ok(());
        }
        let change = &shared.change;
        let event = selection::select(&self.plan, change, &shared.selectable).map_err(BusError::from)?;
        if selection::needs_conversion(&self.plan, change) || selection::needs_previous(&self.plan, change, event) {
            self.tracker.prove(revision);
            return Ok(());
        }
        let previous = if self.plan.scope.is_some() { previous_in_scope } else { previous };
        match self.tracker.change(revision, previous) {
            Step::Emit => self.offer(event, change, Some(&shared)),
            Step::Drop => {}
            Step::Ask => {
                metrics::BUS.gaps.inc();
                tracing::debug!(resource = %self.resource, revision, previous, "a watch missed changes");
            }
        }
        Ok(())
    }

    /// Queues the next change if the selection has an `event` for it.
    fn offer(&mut self, event: Option<EventType>, change: &Change, shared: Option<&Arc<Shared>>) {
        if let Some(event) = event {
            let object = change.object.clone();
            self.ready.push_back(Raw { event, revision: change.revision, object, shared: shared.cloned() });
        }
    }

    fn handle_bookmark(&mut self) -> Result<(), WatchError> {
        let Some(bookmark) = self.bookmarks.borrow_and_update().clone() else { return Ok(()) };
        let last = last_change(&bookmark.resources, &self.resource);
        if self.plan.scope.is_some() {
            self.tracker.wider_bookmark(bookmark.term, bookmark.revision, last);
            if self.tracker.known() == bookmark.revision {
                self.refresh_at = next_refresh(&self.bus);
            }
        } else {
            self.tracker.bookmark(bookmark.term, bookmark.revision, last);
        }
        let due = self.bookmarked_at.elapsed() >= Duration::from_millis(BOOKMARK_INTERVAL_MS);
        if self.plan.bookmarks && due && self.tracker.asks().is_none() && self.tracker.known() > self.delivered {
            let event = self.bookmark_event(false)?;
            self.ready.push_back(event);
        }
        Ok(())
    }

    fn bookmark_event(&mut self, initial_end: bool) -> Result<Raw, WatchError> {
        self.bookmarked_at = Instant::now();
        let revision = self.tracker.known();
        let mut metadata = json!({"resourceVersion": revision.to_string(), "creationTimestamp": Value::Null});
        if initial_end {
            metadata["annotations"] = json!({INITIAL_EVENTS_END: "true"});
        }
        let object =
            json!({"kind": self.plan.row.kind, "apiVersion": self.plan.row.api_version(), "metadata": metadata});
        let object: Bytes = codec::encode(&object).map_err(BusError::from)?.into();
        Ok(Raw { event: EventType::Bookmark, revision, object, shared: None })
    }

    /// Requests the changes since the last known revision.
    async fn replay(&mut self) -> Result<(), WatchError> {
        let Some(from) = self.tracker.asks() else { return Ok(()) };
        let request = self.plan.request(self.plan.changes_query(Some(from)));
        let mut changes = Changes::decode(&self.bus.request_ok(request).await?).map_err(BusError::from)?;
        // For revision 0, the API server may return the current objects in any order.
        changes.changes.sort_by_key(|change| change.revision);
        for change in changes.changes {
            if self.tracker.replayed(change.revision) {
                let event = selection::select(&self.plan, &change, &OnceLock::new()).map_err(BusError::from)?;
                self.offer(event, &change, None);
            }
        }
        let further = self.tracker.caught_up(from, changes.revision, changes.more);
        self.refresh_at = next_refresh(&self.bus);
        if further || self.tracker.asks().is_none() {
            self.stale_replays = 0;
            return Ok(());
        }
        self.stale_replays += 1;
        if self.stale_replays >= STALE_REPLAYS_LIMIT {
            self.bus.pause_local_reads();
        }
        tokio::time::sleep(Duration::from_millis(REPLAY_DELAY_MS)).await;
        Ok(())
    }

    /// Replays once. A transient error leaves the replay pending, so that a watch survives API server outages.
    async fn replay_or_wait(&mut self) {
        let deadline = self.deadline;
        let result = match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline, self.replay()).await.unwrap_or(Ok(())),
            None => self.replay().await,
        };
        match result {
            Ok(()) => {}
            Err(error) if error.is_transient() => {
                tracing::warn!(resource = %self.resource, %error, "failed to replay missed watch events; retrying");
                tokio::time::sleep(Duration::from_millis(REPLAY_DELAY_MS)).await;
            }
            Err(error) => self.failure = Some(error),
        }
    }

    fn closed(&self) -> WatchError {
        WatchError::Bus(BusError::Unreachable {
            servers: self.bus.servers().to_owned(),
            reason: "the connection is closed".to_owned(),
        })
    }
}

impl WatchError {
    /// Whether a retry may succeed.
    fn is_transient(&self) -> bool {
        match self {
            WatchError::Expired(_) => false,
            WatchError::Bus(BusError::Api(error)) => error.reason.retryable(),
            WatchError::Bus(BusError::Unreachable { .. } | BusError::NoLeader { .. }) => true,
            WatchError::Bus(
                BusError::Refused { .. } | BusError::Codec(_) | BusError::Https(_) | BusError::Delegate(_),
            ) => false,
        }
    }
}

impl From<BusError> for WatchError {
    fn from(error: BusError) -> Self {
        match error {
            BusError::Api(error) if matches!(error.reason, Reason::Expired | Reason::Gone) => Self::Expired(error),
            error => Self::Bus(error),
        }
    }
}

async fn next_of(subscriber: &mut Option<Subscription>) -> Option<async_nats::Message> {
    match subscriber {
        Some(subscriber) => subscriber.next().await,
        None => std::future::pending().await,
    }
}
