//! Caches upstream DNS responses for their TTL, up to a short limit. Pure.

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, Record};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The size of the cache.
const LIMIT_BYTES: usize = 4 << 20;
/// What an entry costs besides its query and response.
const ENTRY_BYTES: usize = 128;
/// The longest time a response is cached: records change before their TTL expires.
const MAX_TTL: Duration = Duration::from_secs(30);

/// Responses by query, without the message id.
#[derive(Debug, Default)]
pub struct Cache {
    answers: HashMap<Vec<u8>, Entry>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    /// As it was received. Parsed, it can be a hundred times as large.
    message: Box<[u8]>,
    since: Instant,
    until: Instant,
}

impl Entry {
    fn bytes(&self, key: &[u8]) -> usize {
        ENTRY_BYTES + key.len() + self.message.len()
    }
}

impl Cache {
    /// The cached response to a query, with its TTLs reduced by its age.
    pub fn find(&self, query: &[u8], now: Instant) -> Option<Vec<u8>> {
        let answer = self.answers.get(query.get(2..)?).filter(|answer| answer.until > now)?;
        let mut message = Message::from_vec(&answer.message).ok()?;
        message.metadata.id = u16::from_be_bytes([*query.first()?, *query.get(1)?]);
        let age_s = u32::try_from(now.saturating_duration_since(answer.since).as_secs()).unwrap_or(u32::MAX);
        for records in [&mut message.answers, &mut message.authorities, &mut message.additionals] {
            records.iter_mut().for_each(|record| record.ttl = record.ttl.saturating_sub(age_s));
        }
        // Re-encoded, it could exceed what the client accepts.
        message.to_vec().ok().filter(|bytes| bytes.len() <= answer.message.len())
    }

    /// Caches a response if it is cacheable.
    pub fn keep(&mut self, query: &[u8], answer: &[u8], now: Instant) {
        let (Some(key), Ok(message)) = (query.get(2..), Message::from_vec(answer)) else { return };
        let Some(ttl) = ttl(&message) else { return };
        let entry = Entry { message: answer.into(), since: now, until: now + ttl };
        let size = entry.bytes(key);
        if self.bytes + size > LIMIT_BYTES {
            self.answers.retain(|_, answer| answer.until > now);
            self.bytes = self.answers.iter().map(|(key, answer)| answer.bytes(key)).sum();
        }
        if self.bytes + size <= LIMIT_BYTES {
            self.bytes += size;
            self.bytes -= self.answers.insert(key.to_vec(), entry).map_or(0, |old| old.bytes(key));
        }
    }
}

/// How long a response may be cached; `None` for errors and truncated responses. Negative responses use their zone's
/// SOA.
/// <https://www.rfc-editor.org/rfc/rfc2308>
fn ttl(message: &Message) -> Option<Duration> {
    let holds = matches!(message.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
    if !holds || message.metadata.truncation {
        return None;
    }
    let absence = |record: &Record| match &record.data {
        RData::SOA(zone) => Some(record.ttl.min(zone.minimum)),
        _ => None,
    };
    let seconds = match message.answers.iter().map(|record| record.ttl).min() {
        Some(shortest) => shortest,
        None => message.authorities.iter().find_map(absence)?,
    };
    Some(Duration::from_secs(seconds.into()).min(MAX_TTL)).filter(|ttl| !ttl.is_zero())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::op::Query;
    use hickory_proto::rr::rdata::{A, SOA};
    use hickory_proto::rr::{Name, RecordType};

    fn message(id: u16, code: ResponseCode, answers: Vec<Record>, authorities: Vec<Record>) -> Vec<u8> {
        let mut message = Message::response(id, hickory_proto::op::OpCode::Query);
        message.metadata.response_code = code;
        (message.answers, message.authorities) = (answers, authorities);
        message.to_vec().expect("a message")
    }

    #[test]
    fn answers_are_kept_as_long_as_they_say() {
        let name = Name::from_ascii("example.com.").expect("a name");
        let query = |id: u16| {
            let mut query = Message::query();
            query.metadata.id = id;
            query.add_query(Query::query(name.clone(), RecordType::A));
            query.to_vec().expect("a message")
        };
        let address = |ttl| Record::from_rdata(name.clone(), ttl, RData::A(A::new(192, 0, 2, 1)));
        let zone =
            Record::from_rdata(name.clone(), 900, RData::SOA(SOA::new(name.clone(), name.clone(), 1, 1, 1, 1, 7)));
        for (code, answers, authorities, seconds) in [
            (ResponseCode::NoError, vec![address(300), address(10)], vec![], 10),
            (ResponseCode::NoError, vec![address(300)], vec![], 30),
            (ResponseCode::NoError, vec![address(0)], vec![], 0),
            (ResponseCode::NXDomain, vec![], vec![zone.clone()], 7),
            (ResponseCode::NXDomain, vec![], vec![], 0),
            (ResponseCode::ServFail, vec![], vec![zone.clone()], 0),
        ] {
            let (mut cache, now) = (Cache::default(), Instant::now());
            cache.keep(&query(1), &message(1, code, answers, authorities), now);
            let at = |second: u64| cache.find(&query(2), now + Duration::from_secs(second));
            assert_eq!(at(seconds), None);
            let Some(last) = seconds.checked_sub(1) else { continue };
            let found = Message::from_vec(&at(last).expect("an answer")).expect("a message");
            assert_eq!((found.metadata.id, found.metadata.response_code), (2, code));
            if let Some(record) = found.answers.last() {
                assert!(record.ttl >= 1 && u64::from(record.ttl) <= 300 - last, "{record}");
            }
        }
    }

    #[test]
    fn large_queries_fill_the_cache_only_to_its_limit() {
        let record = Record::from_rdata(Name::root(), 10, RData::A(A::new(192, 0, 2, 1)));
        let response = message(1, ResponseCode::NoError, vec![record], vec![]);
        let (mut cache, now) = (Cache::default(), Instant::now());
        (0..100).for_each(|number| cache.keep(&vec![number; 60_000], &response, now));
        assert_eq!(cache.answers.len(), LIMIT_BYTES / (60_000 + ENTRY_BYTES + response.len()));
        cache.keep(&vec![100; 60_000], &response, now + MAX_TTL);
        assert_eq!(cache.answers.len(), 1, "expired entries make room");
    }

    #[test]
    fn what_is_no_message_is_not_kept() {
        let mut cache = Cache::default();
        cache.keep(&[], &[], Instant::now());
        cache.keep(&[1, 2, 3], &[4], Instant::now());
        assert!(cache.answers.is_empty() && cache.find(&[], Instant::now()).is_none());
    }
}
