//! Simulated clients: writers that retry with the same request id, readers, and watchers that fill gaps.

use super::cluster::Cluster;
use super::history::Call;
use super::runtime::{elapsed, random};
use kubus_client::watch::tracker::{Step, Tracker, last_change};
use kubus_proto::event::{Bookmark, Change};
use kubus_proto::kinds::{config_map, secret};
use kubus_proto::{KindRow, codec, subject};
use kubus_storage::state::{Action, Draft, Key, Op, Outcome, RequestId, Require, Transaction};
use kubus_storage::store::Consensus;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The watched resource.
pub const WATCHED: &KindRow = &config_map::ROW;
/// Number of distinct object names.
const NAMES: u64 = 4;
/// Timeout of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Longest pause between calls and between attempts, in milliseconds.
const PAUSE_MS: u64 = 100;
/// Size limit of a catch-up response in bytes, small enough that watchers need several requests.
const CATCH_UP_BYTES: usize = 4_096;

async fn pause() {
    tokio::time::sleep(Duration::from_millis(random() % PAUSE_MS)).await;
}

fn transaction(request: u128, known: u64) -> Transaction {
    let row = if random().is_multiple_of(4) { &secret::ROW } else { WATCHED };
    let name = format!("n{}", random() % NAMES);
    let object = json!({"metadata": {"name": name, "namespace": "d", "uid": request.to_string()}, "data": {}});
    let key = Key::new(row.resource_key(), "d", name);
    let put = || Action::Put(Draft::encode(row, &object).expect("encodes"));
    let (require, action) = match random() % 8 {
        0 => (Require::default(), Action::Delete),
        1 => (Require::absent(), put()),
        2 => (Require::revision(known), put()),
        _ => (Require::default(), put()),
    };
    let id = RequestId { request: Uuid::from_u128(request), part: 0 };
    Transaction { id, ops: vec![Op { key, require, action }] }
}

/// Writes until `stop`, retrying each write until it gets a response.
pub async fn write(cluster: Arc<Cluster>, host: u64, stop: CancellationToken) {
    let (mut count, mut known) = (0, 0);
    while !stop.is_cancelled() {
        count += 1;
        let transaction = transaction(u128::from(host) << 64 | count, known);
        let began = elapsed();
        let outcome = loop {
            let attempt = attempt(&cluster, host, transaction.clone());
            if let Ok(Some(outcome)) = tokio::time::timeout(ATTEMPT_TIMEOUT, attempt).await {
                break outcome;
            }
            pause().await;
        };
        match outcome {
            Outcome::Done { revisions } | Outcome::Repeated { revisions } => {
                known = revisions.first().copied().unwrap_or_default();
                let write = Some(transaction.id);
                cluster.history.completed(Call { began, ended: elapsed(), revision: known, write });
            }
            Outcome::Failed { .. } => cluster.history.rejected(transaction.id),
        }
        pause().await;
    }
}

async fn attempt(cluster: &Cluster, host: u64, transaction: Transaction) -> Option<Outcome> {
    let leader = cluster.leader()?;
    if !cluster.network.transmit(host, leader.id).await {
        return std::future::pending().await;
    }
    // The proposal continues even if the client times out.
    let (power, replica) = (leader.power.clone(), leader.replica.clone());
    let proposal = tokio::spawn(async move { power.run_until_cancelled(replica.propose(vec![transaction])).await });
    let outcome = proposal.await.ok()??.ok()?.pop();
    if cluster.network.transmit(leader.id, host).await { outcome } else { std::future::pending().await }
}

/// Reads from random replicas until `stop`.
pub async fn read(cluster: Arc<Cluster>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        pause().await;
        let Some(member) = cluster.any(|_| true) else { continue };
        let began = elapsed();
        if let Some(Ok(())) = member.power.run_until_cancelled(member.replica.barrier()).await {
            let revision = member.replica.state().revision();
            cluster.history.completed(Call { began, ended: elapsed(), revision, write: None });
        }
    }
}

/// Watches [`WATCHED`] like the client library, until it has reached the revision in `until`. Returns the revisions
/// that it received.
pub async fn watch(cluster: Arc<Cluster>, host: u64, mut until: tokio::sync::watch::Receiver<u64>) -> Vec<u64> {
    let mut messages = cluster.network.listen(host);
    let (mut tracker, mut received) = (Tracker::new(0), Vec::new());
    let resource = WATCHED.resource_key();
    let events = subject::events_of(WATCHED.group, WATCHED.plural, None);
    let events = events.split('*').next().unwrap_or_default();
    loop {
        if tracker.known() >= *until.borrow_and_update() {
            return received;
        }
        if let Some(from) = tracker.asks() {
            let member = cluster.any(|member| member.replica.state().revision() >= from);
            let response =
                member.and_then(|member| member.replica.state().changes(&resource, None, from, CATCH_UP_BYTES).ok());
            let further = response.is_some_and(|response| {
                received
                    .extend(response.changes.iter().map(|c| c.revision).filter(|revision| tracker.replayed(*revision)));
                tracker.caught_up(from, response.revision, response.more)
            });
            if !further {
                pause().await;
            }
            if tracker.asks().is_some() {
                continue;
            }
        }
        let message = tokio::select! {
            biased;
            message = messages.recv() => message,
            _ = until.changed() => continue,
        };
        let Some((subject, payload)) = message else { return received };
        if subject == subject::BOOKMARKS {
            let bookmark: Bookmark = codec::decode(&payload).expect("a bookmark");
            let last = last_change(&bookmark.resources, &resource);
            tracker.bookmark(bookmark.term, bookmark.revision, last);
        } else if subject.starts_with(events) {
            let change = Change::decode(&payload).expect("a change");
            if tracker.change(change.revision, change.previous) == Step::Emit {
                received.push(change.revision);
            }
        }
    }
}
