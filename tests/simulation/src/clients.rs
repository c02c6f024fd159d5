//! Clients of a simulation: writers that ask again under the same id, readers, and watchers that repair gaps.

use super::group::Group;
use super::ledger::Call;
use super::runtime::{elapsed, random};
use crate::state::{Action, Draft, Key, Op, Outcome, RequestId, Require, Transaction};
use crate::store::Consensus;
use kubus_client::watch::tracker::{Step, Tracker, last_change};
use kubus_proto::event::{Bookmark, Change};
use kubus_proto::kinds::{config_map, secret};
use kubus_proto::{KindRow, codec, subject};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// What is watched.
pub const WATCHED: &KindRow = &config_map::ROW;
/// Objects that clients write.
const NAMES: u64 = 4;
/// How long one attempt may take.
const ATTEMPT: Duration = Duration::from_millis(1_500);
/// Longest pause between calls and between attempts, in milliseconds.
const PAUSE_MS: u64 = 100;
/// Answers to watchers are cut here, in bytes, so that they must ask on.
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

/// Writes until it is told to stop, each time until there is an answer.
pub async fn write(group: Arc<Group>, host: u64, stop: CancellationToken) {
    let (mut count, mut known) = (0, 0);
    while !stop.is_cancelled() {
        count += 1;
        let transaction = transaction(u128::from(host) << 64 | count, known);
        let began = elapsed();
        let outcome = loop {
            let attempt = attempt(&group, host, transaction.clone());
            if let Ok(Some(outcome)) = tokio::time::timeout(ATTEMPT, attempt).await {
                break outcome;
            }
            pause().await;
        };
        match outcome {
            Outcome::Done { revisions } | Outcome::Repeated { revisions } => {
                known = revisions.first().copied().unwrap_or_default();
                let write = Some(transaction.id);
                group.ledger.answered(Call { began, ended: elapsed(), revision: known, write });
            }
            Outcome::Failed { .. } => group.ledger.refused(transaction.id),
        }
        pause().await;
    }
}

async fn attempt(group: &Group, host: u64, transaction: Transaction) -> Option<Outcome> {
    let leader = group.leader()?;
    if !group.network.pass(host, leader.id).await {
        return std::future::pending().await;
    }
    // What was asked goes on, whether or not anybody still waits.
    let (power, replica) = (leader.power.clone(), leader.replica.clone());
    let asked = tokio::spawn(async move { power.run_until_cancelled(replica.propose(vec![transaction])).await });
    let outcome = asked.await.ok()??.ok()?.pop();
    if group.network.pass(leader.id, host).await { outcome } else { std::future::pending().await }
}

/// Reads from any replica until it is told to stop.
pub async fn read(group: Arc<Group>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        pause().await;
        let Some(member) = group.any(|_| true) else { continue };
        let began = elapsed();
        if let Some(Ok(())) = member.power.run_until_cancelled(member.replica.barrier()).await {
            let revision = member.replica.state().revision();
            group.ledger.answered(Call { began, ended: elapsed(), revision, write: None });
        }
    }
}

/// Follows the changes of [`WATCHED`] as the client library does, until it knows everything up to the revision that
/// `until` gives; returns the revisions it was told.
pub async fn watch(group: Arc<Group>, host: u64, mut until: tokio::sync::watch::Receiver<u64>) -> Vec<u64> {
    let mut messages = group.network.listen(host);
    let (mut tracker, mut told) = (Tracker::new(0), Vec::new());
    let resource = WATCHED.resource_key();
    let events = subject::events_of(WATCHED.group, WATCHED.plural, None);
    let events = events.split('*').next().unwrap_or_default();
    loop {
        if tracker.known() >= *until.borrow_and_update() {
            return told;
        }
        if let Some(from) = tracker.asks() {
            let member = group.any(|member| member.replica.state().revision() >= from);
            let answer =
                member.and_then(|member| member.replica.state().changes(&resource, None, from, CATCH_UP_BYTES).ok());
            let further = answer.is_some_and(|answer| {
                told.extend(answer.changes.iter().map(|c| c.revision).filter(|revision| tracker.replayed(*revision)));
                tracker.caught_up(from, answer.revision, answer.more)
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
        let Some((subject, payload)) = message else { return told };
        if subject == subject::BOOKMARKS {
            let bookmark: Bookmark = codec::decode(&payload).expect("a bookmark");
            let last = last_change(&bookmark.resources, &resource);
            tracker.bookmark(bookmark.term, bookmark.revision, last);
        } else if subject.starts_with(events) {
            let change = Change::decode(&payload).expect("a change");
            if tracker.change(change.revision, change.previous) == Step::Emit {
                told.push(change.revision);
            }
        }
    }
}
