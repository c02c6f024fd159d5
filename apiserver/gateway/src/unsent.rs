//! Limits the memory of responses that wait for their clients. An HTTP/2 client can leave any number of streams unread
//! without blocking its connection, so the write timeout does not cover them. Above the limit, the responses that have
//! been stalled longest are aborted.

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use kubus_http::{Body, BoxError};
use kubus_proto::parts::PART_BYTES;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Instant;

/// The size of waiting responses above which stalled ones are aborted, in bytes.
const LIMIT_BYTES: usize = 128 << 20;
/// How long a client may accept nothing before its response counts as stalled.
const STALL: Duration = Duration::from_secs(2);
/// The most that is handed to the connection at once, in bytes. Smaller responses are not tracked.
const FRAME_BYTES: usize = 64 << 10;
/// What a streamed response may hold besides its current chunk, in bytes: a watch has the rest of a part or replay.
const STREAM_BYTES: usize = PART_BYTES;

/// The responses that wait for their clients. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Unsent(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    /// By the time of their last progress, with a serial number to break ties.
    responses: BTreeMap<Key, (usize, Shared)>,
    bytes: usize,
    serial: u64,
}

type Key = (Instant, u64);
/// What remains of a response; `None` once it is aborted.
type Shared = Arc<Mutex<Option<Remainder>>>;

struct Remainder {
    body: Body,
    /// The rest of the current chunk.
    chunk: Bytes,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Unsent {
    /// Puts a body under the limit.
    pub(crate) fn track(&self, body: Body) -> Body {
        let length = http_body::Body::size_hint(&body).exact();
        if length.is_some_and(|length| length <= FRAME_BYTES as u64) {
            return body;
        }
        let remainder = Arc::new(Mutex::new(Some(Remainder { body, chunk: Bytes::new() })));
        let held = length.map_or(STREAM_BYTES, |length| usize::try_from(length).unwrap_or(LIMIT_BYTES));
        let mut tracked = Tracked { unsent: self.clone(), remainder, key: None, length, held };
        tracked.wait(Some(held));
        tracked.boxed_unsync()
    }
}

struct Tracked {
    unsent: Unsent,
    remainder: Shared,
    /// Set while the response waits for its client.
    key: Option<Key>,
    /// The bytes left, if they are known.
    length: Option<u64>,
    /// The memory that the response holds, in bytes. A chunk is freed only when all of it has been sent.
    held: usize,
}

impl Tracked {
    /// Records that the response waits for its client with `bytes` in memory or, with `None`, that it does not.
    fn wait(&mut self, bytes: Option<usize>) {
        if self.key.is_none() && bytes.is_none() {
            return;
        }
        let (mut waiting, mut aborted) = (lock(&self.unsent.0), Vec::new());
        if let Some((bytes, _)) = self.key.take().and_then(|key| waiting.responses.remove(&key)) {
            waiting.bytes -= bytes;
        }
        let Some(bytes) = bytes else { return };
        let now = Instant::now();
        waiting.serial += 1;
        let key = (now, waiting.serial);
        waiting.responses.insert(*self.key.insert(key), (bytes, self.remainder.clone()));
        waiting.bytes += bytes;
        while waiting.bytes > LIMIT_BYTES
            && let Some(oldest) = waiting.responses.first_entry().filter(|oldest| now - oldest.key().0 >= STALL)
        {
            let (bytes, remainder) = oldest.remove();
            waiting.bytes -= bytes;
            aborted.push(remainder);
        }
        drop(waiting);
        aborted.iter().for_each(|remainder| *lock(remainder) = None);
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let mut remainder = lock(&self.remainder);
        let Some(Remainder { body, chunk }) = &mut *remainder else {
            return Poll::Ready(Some(Err("the client stalled while the gateway was short of memory".into())));
        };
        while chunk.is_empty() {
            match std::task::ready!(http_body::Body::poll_frame(Pin::new(&mut *body), context)) {
                Some(Ok(frame)) if frame.is_data() => *chunk = frame.into_data().unwrap_or_default(),
                other => return Poll::Ready(other),
            }
            self.held = chunk.len() + if self.length.is_some() { 0 } else { STREAM_BYTES };
            if chunk.len() <= FRAME_BYTES {
                return Poll::Ready(Some(Ok(Frame::data(std::mem::take(chunk)))));
            }
        }
        // A copy, since a slice that the connection holds would keep the whole chunk in memory.
        let frame = Bytes::copy_from_slice(&chunk.split_to(chunk.len().min(FRAME_BYTES)));
        Poll::Ready(Some(Ok(Frame::data(frame))))
    }
}

impl http_body::Body for Tracked {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let polled = self.poll_next(context);
        let sent = match &polled {
            Poll::Ready(Some(Ok(frame))) => frame.data_ref().map(|data| data.len() as u64),
            _ => None,
        };
        self.length = self.length.map(|length| length.saturating_sub(sent.unwrap_or_default()));
        let held = sent.map(|_| self.held);
        self.wait(held);
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.length == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        self.wait(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use http_body_util::StreamBody;

    #[tokio::test(start_paused = true)]
    async fn stalled_responses_are_aborted_only_above_the_limit() {
        let (unsent, third) = (Unsent::default(), Bytes::from(vec![7; LIMIT_BYTES / 3]));
        let respond = || unsent.track(kubus_http::full(third.clone()));
        let mut quiet_watch = unsent.track(StreamBody::new(futures::stream::pending()).boxed_unsync());
        assert!(quiet_watch.frame().now_or_never().is_none());
        let (mut stalled, mut read, mut later) = (respond(), respond(), respond());
        tokio::time::advance(STALL).await;
        assert!(read.frame().await.is_some_and(|frame| frame.is_ok()));

        let newest = respond();
        assert!(stalled.frame().await.is_some_and(|frame| frame.is_err()));
        assert!(later.frame().await.is_some_and(|frame| frame.is_ok()), "one abort made enough room");
        assert!(quiet_watch.frame().now_or_never().is_none(), "it waits for events, not for its client");
        assert_eq!(http_body::Body::size_hint(&newest).exact(), Some(third.len() as u64));
        assert!(newest.collect().await.expect("the body").to_bytes() == third);
        drop((read, later));
        assert_eq!(lock(&unsent.0).bytes, 0);
    }
}
