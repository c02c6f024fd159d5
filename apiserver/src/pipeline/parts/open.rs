//! The large responses that are being read, and their limits.

use super::Pull;
use crate::flow_control::Flow;
use kubus_proto::status::{Cause, FLOW_CONTROL};
use kubus_proto::{ApiError, Reason, rng};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use uuid::Uuid;

/// Maximum open responses per priority level. Each holds one part. Exempt requests count as one level.
const LEVEL_LIMIT: usize = 32;
/// Maximum open responses per flow, so that one user leaves room for the others of its level.
const FLOW_LIMIT: usize = 16;
/// How long a response may go unread before a new one can take its place.
const STALL: Duration = Duration::from_secs(5);
/// Maximum queued pulls per response. A client sends one at a time, so further ones are its retries.
const PULLS_LIMIT: usize = 4;

struct Entry {
    flow: Option<Flow>,
    pulls: mpsc::Sender<Pull>,
    pulled_at: Instant,
    until_read: Option<Box<dyn Send>>,
}

/// The open responses by token.
#[derive(Default)]
pub struct OpenResponses {
    server: OnceLock<String>,
    entries: Mutex<BTreeMap<Uuid, Entry>>,
}

impl OpenResponses {
    /// The name of this process in the subject of pulls.
    pub fn server(&self) -> &str {
        self.server.get_or_init(|| rng::uuid().simple().to_string())
    }

    /// Registers a response and returns its token and its pulls, or fails with 429. The pulls end when it is released.
    pub fn open(&self, flow: Option<Flow>) -> Result<(Uuid, mpsc::Receiver<Pull>), ApiError> {
        let mut entries = self.lock();
        let level = |flow: &Option<Flow>| flow.as_ref().map(|flow| flow.level.clone());
        make_room(&mut entries, FLOW_LIMIT, "its flow", |other| flow.is_some() && other.flow == flow)?;
        make_room(&mut entries, LEVEL_LIMIT, "its priority level", |other| level(&other.flow) == level(&flow))?;
        let (token, (pulls, receiver)) = (rng::uuid(), mpsc::channel(PULLS_LIMIT));
        entries.insert(token, Entry { flow, pulls, pulled_at: Instant::now(), until_read: None });
        Ok((token, receiver))
    }

    /// Keeps `guard` until the response's first pull or its release.
    pub fn keep_until_read(&self, token: Uuid, guard: Box<dyn Send>) {
        if let Some(entry) = self.lock().get_mut(&token) {
            entry.until_read = Some(guard);
        }
    }

    /// Records a pull, and returns where to send it; `None` if the response is not open.
    pub fn pulled(&self, token: Uuid) -> Option<mpsc::Sender<Pull>> {
        let mut entries = self.lock();
        let entry = entries.get_mut(&token)?;
        (entry.pulled_at, entry.until_read) = (Instant::now(), None);
        Some(entry.pulls.clone())
    }

    /// Ends a response.
    pub fn release(&self, token: Uuid) {
        self.lock().remove(&token);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Uuid, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes sure that fewer than `limit` entries are peers of a new one, by releasing the one that is stalled longest.
fn make_room(
    entries: &mut BTreeMap<Uuid, Entry>,
    limit: usize,
    group: &str,
    is_peer: impl Fn(&Entry) -> bool,
) -> Result<(), ApiError> {
    let peers = || entries.iter().filter(|(_, entry)| is_peer(entry));
    if peers().count() < limit {
        return Ok(());
    }
    let oldest = peers().map(|(token, entry)| (entry.pulled_at, *token)).min();
    if let Some((_, token)) = oldest.filter(|(pulled_at, _)| pulled_at.elapsed() >= STALL) {
        entries.remove(&token);
        return Ok(());
    }
    let message = format!("{limit} large responses of {group} are being read; retry, or list with a smaller limit");
    Err(ApiError {
        retry_after_seconds: Some(crate::pipeline::RETRY_AFTER_SECONDS),
        causes: vec![Cause { reason: FLOW_CONTROL.to_owned(), message: message.clone(), field: String::new() }],
        ..ApiError::new(Reason::TooManyRequests, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn flow_at_its_limit_is_refused_until_one_of_its_responses_stalls() {
        let responses = OpenResponses::default();
        let open = |level: &str, hash| {
            responses.open(Some(Flow { schema: "s".into(), level: level.into(), hash })).map(|(token, _)| token)
        };
        let greedy: Vec<Uuid> = (0..FLOW_LIMIT).map(|_| open("a", 1).expect("within the limit")).collect();
        assert_eq!(open("a", 1).expect_err("the flow is full").reason, Reason::TooManyRequests);
        (FLOW_LIMIT..LEVEL_LIMIT).for_each(|_| _ = open("a", 2).expect("another flow"));
        assert!(open("a", 3).is_err(), "the level is full");
        assert!(open("b", 3).is_ok() && responses.open(None).is_ok(), "other levels have their own limits");

        tokio::time::advance(STALL).await;
        assert!(greedy[1..].iter().all(|token| responses.pulled(*token).is_some()));
        open("a", 1).expect("takes the place of the stalled one");
        assert!(responses.pulled(greedy[0]).is_none());
        assert!(open("a", 1).is_err(), "the others are being read");
    }
}
