//! Recent responses of the API server to reviews, so that a scrape rarely needs one. Pure.

use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long an accepted token or a granted permission is remembered.
const GRANT_TTL: Duration = Duration::from_secs(120);
/// The same for a refusal.
const REFUSAL_TTL: Duration = Duration::from_secs(10);
const ENTRIES_LIMIT: usize = 256;
/// A larger status is not cached.
const ENTRY_BYTES: usize = 16 * 1024;

/// The digest of a review, so that no token stays in memory.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Key([u8; 32]);

impl Key {
    pub fn of(review: &Value) -> Self {
        Self(Sha256::digest(review.to_string()).into())
    }
}

/// Whether the status of a TokenReview or a SubjectAccessReview is positive.
pub fn is_grant(status: &Value) -> bool {
    status["authenticated"] == true || status["allowed"] == true
}

/// Statuses and their expiry.
#[derive(Default)]
pub struct Cache(HashMap<Key, (Instant, Value)>);

impl Cache {
    pub fn get(&self, key: Key, now: Instant) -> Option<Value> {
        self.0.get(&key).filter(|(expiry, _)| now < *expiry).map(|(_, status)| status.clone())
    }

    /// A full cache drops refusals first, so that invalid tokens do not displace valid ones.
    pub fn put(&mut self, key: Key, status: &Value, now: Instant) {
        if status.to_string().len() > ENTRY_BYTES {
            return;
        }
        self.0.retain(|_, (expiry, _)| now < *expiry);
        self.0.insert(key, (now + if is_grant(status) { GRANT_TTL } else { REFUSAL_TTL }, status.clone()));
        if self.0.len() > ENTRIES_LIMIT
            && let Some((&least, _)) = self.0.iter().min_by_key(|(_, (expiry, status))| (is_grant(status), *expiry))
        {
            self.0.remove(&least);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn entries_expire_and_refusals_displace_no_grant() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        let (key, granted) = (|n: usize| Key::of(&json!(n)), json!({"allowed": true}));
        cache.put(key(0), &granted, now);
        (1..2 * ENTRIES_LIMIT).for_each(|n| cache.put(key(n), &json!({"allowed": false}), now));
        let count = |at| (0..2 * ENTRIES_LIMIT).filter_map(|n| cache.get(key(n), at)).count();
        assert_eq!([count(now), count(now + REFUSAL_TTL), count(now + GRANT_TTL)], [ENTRIES_LIMIT, 1, 0]);
        assert_eq!(cache.get(key(0), now), Some(granted));
    }
}
