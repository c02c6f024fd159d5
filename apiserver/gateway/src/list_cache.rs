//! Caches the JSON of recent lists, so that polling an unchanged collection neither transfers nor encodes it again.
//!
//! Every request still goes to an API server, which authenticates, authorizes and audits it, and reads the current
//! state. Cached items are sent only if it reports that they are the ones it would send; see [`kubus_proto::list_cache`].

use crate::response::{encoding_error, run_encoder, to_json};
use bytes::Bytes;
use kubus_proto::codec::JSON;
use kubus_proto::list_cache::{CachedList, UNCHANGED};
use kubus_proto::msgpack::Reader;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, ApiResponse};
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Sizes of the responses that are worth caching, in bytes of MessagePack.
const LIST_BYTES: RangeInclusive<usize> = 32 << 10..=4 << 20;
/// Maximum size of all cached JSON, in bytes.
const CACHE_BYTES: usize = 16 << 20;
/// Maximum number of cached lists. A lookup compares the path of each.
const CACHE_COUNT: usize = 64;
/// The start of a list's last field in JSON, and that field without items.
const ITEMS: &[u8] = b",\"items\":[";
const NO_ITEMS: &[u8] = b",\"items\":[]}\n";

/// The path and query of a request.
type Key = (String, String);

#[derive(Clone)]
struct Items {
    list: CachedList,
    /// The last response.
    json: Bytes,
    /// The position of [`ITEMS`] in it.
    start: usize,
}

impl Items {
    /// The same items behind `head`, which has the list's metadata.
    fn with_head(self, head: &[u8]) -> Self {
        let (old_head, items) = self.json.split_at(self.start);
        if old_head == head { self } else { Self { json: [head, items].concat().into(), start: head.len(), ..self } }
    }
}

/// The cached lists, least recently used first.
#[derive(Default)]
pub struct ListCache(Mutex<VecDeque<(Key, Items)>>);

/// A request in flight, and what was cached for it when it was sent.
pub struct Lookup {
    key: Key,
    cached: Option<Items>,
}

impl ListCache {
    /// Makes `request` conditional if its response is cached. Returns `None` if its response must not be cached.
    pub fn look_up(&self, request: &mut ApiRequest) -> Option<Lookup> {
        let is_secret = request.path.trim_end_matches('/').ends_with("/secrets");
        if request.method != Method::Get || is_secret || request.accept.contains("as=") {
            return None;
        }
        let key = (request.path.clone(), request.query.clone());
        let cached = self.lists().iter().find(|(known, _)| *known == key).map(|(_, items)| items.clone());
        if let Some(cached) = &cached {
            request.content_type = cached.list.content_type();
        }
        Some(Lookup { key, cached })
    }

    /// Fills in the items that the API server left out, or caches those that it sent.
    pub async fn complete(&self, lookup: Lookup, response: ApiResponse) -> Result<ApiResponse, ApiError> {
        let (body, items) = match lookup.cached {
            Some(cached) if response.content_type == UNCHANGED => {
                let head = to_json(&response.body)?;
                let head = head.strip_suffix(NO_ITEMS).ok_or_else(|| encoding_error(&"the list has no items field"))?;
                let items = cached.with_head(head);
                (items.json.clone(), Some(items))
            }
            _ if response.code == 200
                && response.content_type.is_empty()
                && LIST_BYTES.contains(&response.body.len()) =>
            {
                let body = response.body.clone();
                run_encoder(body.len(), move || {
                    let json = to_json(&body)?;
                    let items = items_of(&body, &json);
                    Ok((json, items))
                })
                .await?
            }
            _ => return Ok(response),
        };
        let mut lists = self.lists();
        lists.retain(|(known, _)| *known != lookup.key);
        lists.extend(items.map(|items| (lookup.key, items)));
        while lists.len() > CACHE_COUNT || lists.iter().map(|(_, items)| items.json.len()).sum::<usize>() > CACHE_BYTES
        {
            lists.pop_front();
        }
        Ok(ApiResponse { body, content_type: JSON.to_owned(), ..response })
    }

    fn lists(&self) -> MutexGuard<'_, VecDeque<(Key, Items)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The items of a response, if it is a complete list with the fields of a built-in one.
fn items_of(msgpack: &[u8], json: &Bytes) -> Option<Items> {
    let mut reader = Reader::new(msgpack);
    let metadata = reader.at(&["metadata"])?;
    let revision = std::str::from_utf8(metadata.at(&["resourceVersion"])?.text()?).ok()?.parse().ok()?;
    let count = reader.at(&["items"])?.array()?.try_into().ok()?;
    if metadata.at(&["continue"]).is_some() || reader.map()? != 4 {
        return None;
    }
    // Quotes within a string are escaped, so the first match is the field.
    let start = json.windows(ITEMS.len()).position(|window| window == ITEMS)?;
    Some(Items { list: CachedList { revision, count }, json: json.clone(), start })
}
