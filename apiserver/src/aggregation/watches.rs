//! Open watch streams from aggregated API servers; see [`kubus_client::watch::aggregated`] for the protocol.

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use kubus_proto::{ApiError, Reason, rng};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::codec::{FramedRead, LinesCodec, LinesCodecError};
use tokio_util::io::StreamReader;

const WATCH_LIMIT: usize = 1_024;
/// A longer event ends its watch.
const EVENT_LIMIT_BYTES: usize = 8 << 20;
/// How long a poll waits for an event; shorter than a bus client's attempt.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// A stream that is not polled for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

struct Watch {
    lines: BoxStream<'static, Result<String, LinesCodecError>>,
    /// How many events were read, and the last one, for a poll that is repeated.
    count: u64,
    last: Bytes,
    polled: Instant,
}

type Open = HashMap<String, Arc<tokio::sync::Mutex<Watch>>>;

/// The streams by their ids. An id is random and known only to the client whose watch was authorized.
#[derive(Clone, Default)]
pub struct Watches(Arc<Mutex<Open>>);

impl Watches {
    fn lock(&self) -> MutexGuard<'_, Open> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the body of a watch response for as long as it is polled, and returns its id.
    pub fn add(&self, body: Incoming) -> Result<String, ApiError> {
        let mut open = self.lock();
        if open.len() >= WATCH_LIMIT {
            return Err(ApiError::new(
                Reason::TooManyRequests,
                format!("{WATCH_LIMIT} watches of aggregated APIs are open already"),
            ));
        }
        let reader = StreamReader::new(body.into_data_stream().map_err(std::io::Error::other));
        let lines = FramedRead::new(reader, LinesCodec::new_with_max_length(EVENT_LIMIT_BYTES)).boxed();
        let watch =
            Arc::new(tokio::sync::Mutex::new(Watch { lines, count: 0, last: Bytes::new(), polled: Instant::now() }));
        let id = rng::uuid().to_string();
        open.insert(id.clone(), watch.clone());
        let (watches, key) = (self.clone(), id.clone());
        tokio::spawn(async move {
            while watch.lock().await.polled.elapsed() < IDLE_TIMEOUT {
                tokio::time::sleep(IDLE_TIMEOUT).await;
            }
            watches.lock().remove(&key);
        });
        Ok(id)
    }

    /// The event at `<id>/<number>`; empty if it has not come yet, `None` if the stream has ended.
    pub async fn poll(&self, position: &str) -> Option<Bytes> {
        let (id, number) = position.split_once('/')?;
        let watch = self.lock().get(id)?.clone();
        let mut watch = watch.lock().await;
        watch.polled = Instant::now();
        if number.parse::<u64>().ok()? == watch.count {
            let Ok(line) = tokio::time::timeout(POLL_TIMEOUT, watch.lines.next()).await else {
                return Some(Bytes::new());
            };
            let Some(Ok(line)) = line else {
                self.lock().remove(id);
                return None;
            };
            (watch.count, watch.last) = (watch.count + 1, (line + "\n").into());
        }
        Some(watch.last.clone())
    }
}
