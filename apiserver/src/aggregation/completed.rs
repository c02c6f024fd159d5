//! The responses to proxied writes. An aggregated API server knows no request ids, so it would apply a retry again.

use kubus_proto::ApiResponse;
use std::collections::{HashMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// Beyond this, the oldest responses are dropped.
const LIMIT_BYTES: usize = 32 << 20;
/// What a response counts for beside its body.
const OVERHEAD_BYTES: usize = 512;
/// Longer than a client retries.
const RETENTION: Duration = Duration::from_secs(120);

/// What all attempts at one write have in common.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct WriteId {
    pub user: String,
    pub request: Uuid,
}

#[derive(Default)]
pub struct CompletedWrites {
    responses: HashMap<WriteId, ApiResponse>,
    /// The oldest first.
    order: VecDeque<(Instant, WriteId)>,
    bytes: usize,
}

impl CompletedWrites {
    pub fn get(&self, id: &WriteId) -> Option<ApiResponse> {
        self.responses.get(id).cloned()
    }

    /// Keeps `response` unless it is a refusal, which has changed nothing and may ask for a retry.
    pub fn record(&mut self, id: WriteId, response: &ApiResponse, now: Instant) {
        if (400..500).contains(&response.code) || self.responses.contains_key(&id) {
            return;
        }
        self.bytes += size(response);
        self.trim(now);
        self.responses.insert(id.clone(), response.clone());
        self.order.push_back((now, id));
    }

    /// Drops the responses that have expired or exceed the limit.
    pub fn trim(&mut self, now: Instant) {
        while let Some((_, oldest)) =
            self.order.pop_front_if(|(completed, _)| self.bytes > LIMIT_BYTES || now - *completed > RETENTION)
        {
            self.bytes -= self.responses.remove(&oldest).as_ref().map_or(0, size);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

fn size(response: &ApiResponse) -> usize {
    response.body.len() + OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_kept_within_the_limits_and_refusals_are_not() {
        let id = |number| WriteId { user: "jane".to_owned(), request: Uuid::from_u128(number) };
        let start = Instant::now();
        let mut writes = CompletedWrites::default();
        let mut kept_after = |number, code, bytes, elapsed| {
            let response = ApiResponse { code, body: vec![0; bytes].into(), ..ApiResponse::default() };
            writes.record(id(number), &response, start + elapsed);
            Vec::from_iter((1..=number).filter(|number| writes.get(&id(*number)).is_some()))
        };
        assert_eq!(kept_after(1, 201, LIMIT_BYTES / 2, Duration::ZERO), [1]);
        assert_eq!(kept_after(2, 429, 0, Duration::ZERO), [1]);
        assert_eq!(kept_after(3, 502, 0, Duration::ZERO), [1, 3]);
        assert_eq!(kept_after(4, 200, LIMIT_BYTES / 2, RETENTION), [3, 4]);
        assert_eq!(kept_after(5, 200, 0, 2 * RETENTION), [4, 5]);
        writes.trim(start + 3 * RETENTION);
        assert!(writes.get(&id(4)).is_none() && writes.get(&id(5)).is_some());
        writes.trim(start + 4 * RETENTION);
        assert!(writes.is_empty() && writes.bytes == 0);
    }
}
