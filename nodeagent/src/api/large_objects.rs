//! Caches large objects. A mounted ConfigMap is read several times as its pod starts, and each transfer blocks a slow link.

use bytes::Bytes;
use kubus_client::{Bus, BusError};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use serde_json::Value;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Smaller objects are read again.
const LARGE_BYTES: usize = 64 << 10;
/// The size of the cache.
const LIMIT_BYTES: usize = 8 << 20;
const METADATA_ONLY: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";

/// Paths and objects, the newest first.
#[derive(Default)]
pub(super) struct LargeObjects(Mutex<VecDeque<(String, Bytes)>>);

fn version(object: &[u8]) -> Result<Value, BusError> {
    Ok(codec::decode::<Value>(object)?["metadata"]["resourceVersion"].clone())
}

impl LargeObjects {
    fn lock(&self) -> MutexGuard<'_, VecDeque<(String, Bytes)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current object. The API server confirms a cached one first.
    pub async fn get(&self, bus: &Bus, path: String) -> Result<Bytes, BusError> {
        let request = || ApiRequest::new(Method::Get, path.as_str());
        let cached = self.lock().iter().find(|(known, _)| *known == path).cloned();
        if let Some((_, object)) = cached {
            let metadata = bus.request_ok(ApiRequest { accept: METADATA_ONLY.to_owned(), ..request() }).await?;
            if version(&metadata)? == version(&object)? {
                return Ok(object);
            }
        }
        let object = bus.request_ok(request()).await?;
        let mut all = self.lock();
        all.retain(|(known, _)| *known != path);
        if object.len() >= LARGE_BYTES {
            all.push_front((path, object.clone()));
            while all.iter().map(|(_, object)| object.len()).sum::<usize>() > LIMIT_BYTES {
                all.pop_back();
            }
        }
        Ok(object)
    }
}
