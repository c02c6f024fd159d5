//! A request body that can be passed to another attempt as long as no attempt has read from it, or if it was
//! buffered.

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use kubus_http::BoxError;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep};

/// The largest body that is read in advance.
const BUFFER_LIMIT_BYTES: u32 = 1 << 20;

/// A handle to a request body. Clones share the same body.
pub struct RetryableBody<B> {
    shared: Arc<Mutex<Shared<B>>>,
    /// What this handle has yet to yield of a body that was read in advance.
    buffered: Option<Bytes>,
}

/// A body in memory, and its share of the budget for them.
struct Buffer(Bytes, #[expect(dead_code, reason = "held until the body is dropped")] OwnedSemaphorePermit);

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

struct Shared<B> {
    body: B,
    /// The body was empty from the start.
    is_empty: bool,
    was_polled: bool,
    /// The result of a poll that no attempt has seen yet.
    peeked: Option<Option<Result<Frame<Bytes>, BoxError>>>,
    /// How long the client may send nothing. `None` if pings monitor its connection instead.
    client_timeout: Option<Duration>,
    /// Set while waiting for the client.
    timer: Option<Pin<Box<Sleep>>>,
    /// When the backend last took a frame.
    last_frame: Option<Instant>,
    /// How many more bytes may be read. `None` once the client has sent more.
    allowance: Option<u64>,
    /// The client has left or fallen silent before the end.
    has_broken_off: bool,
}

impl<B> Clone for RetryableBody<B> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone(), buffered: self.buffered.clone() }
    }
}

impl<B> RetryableBody<B> {
    fn lock(&self) -> MutexGuard<'_, Shared<B>> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<B: Body> RetryableBody<B> {
    /// Wraps `body`. Reading fails if the client sends nothing for `client_timeout`.
    pub fn new(body: B, client_timeout: Option<Duration>) -> Self {
        let is_empty = body.is_end_stream();
        let shared = Shared {
            body,
            is_empty,
            was_polled: false,
            peeked: None,
            client_timeout,
            timer: None,
            last_frame: None,
            allowance: Some(u64::MAX),
            has_broken_off: false,
        };
        Self { shared: Arc::new(Mutex::new(shared)), buffered: None }
    }

    /// Makes reading fail after `bytes`.
    pub(crate) fn set_limit(&self, bytes: u64) {
        self.lock().allowance = Some(bytes);
    }

    /// Whether the request has no body.
    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.lock().allowance.is_none()
    }

    pub(crate) fn has_broken_off(&self) -> bool {
        self.lock().has_broken_off
    }

    /// Whether another attempt can still send the whole body.
    pub fn can_retry(&self) -> bool {
        self.is_repeatable() || !self.lock().was_polled
    }

    /// Whether each clone yields the whole body.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.buffered.is_some() || self.is_empty()
    }

    /// Completes once the backend has taken nothing from the body for `limit`. Time spent waiting for the client does
    /// not count.
    pub async fn backend_timeout(&self, limit: Duration) {
        let mut since = Instant::now();
        // A limit that overflows `Instant` means no timeout.
        while let Some(due) = since.checked_add(limit) {
            tokio::time::sleep_until(due).await;
            let newest = {
                let shared = self.lock();
                if shared.timer.is_some() {
                    due
                } else {
                    shared.last_frame.map_or(since, |last_frame| last_frame.max(since))
                }
            };
            if newest == since {
                return;
            }
            since = newest;
        }
        std::future::pending().await
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> RetryableBody<B> {
    /// Reads a small body of known length, so that it can be sent several times, if `budget` has a permit for each byte.
    pub(crate) async fn buffer(&mut self, budget: &Arc<Semaphore>) -> Result<(), BoxError> {
        let length = self.size_hint().exact().and_then(|length| u32::try_from(length).ok());
        let length = length.filter(|length| (1..=BUFFER_LIMIT_BYTES).contains(length));
        if let Some(permit) = length.and_then(|length| budget.clone().try_acquire_many_owned(length).ok()) {
            let bytes = BodyExt::collect(self.clone()).await?.to_bytes();
            self.buffered = Some(Bytes::from_owner(Buffer(bytes, permit)));
        }
        Ok(())
    }

    /// Keeps a body of up to `limit_bytes` that has arrived with the request's head. It never waits for the client.
    pub(crate) fn buffer_if_arrived(&mut self, limit_bytes: usize) {
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let limit_bytes = shared.allowance.unwrap_or_default().min(limit_bytes as u64);
        let length = shared.body.size_hint().exact().filter(|length| (1..=limit_bytes).contains(length));
        if length.is_none() || shared.was_polled || shared.peeked.is_some() {
            return;
        }
        let Poll::Ready(frame) = Pin::new(&mut shared.body).poll_frame(&mut Context::from_waker(Waker::noop())) else {
            return;
        };
        let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        // In HTTP/2, trailers may follow a body of known length.
        self.buffered = data.filter(|data| Some(data.len() as u64) == length && shared.body.is_end_stream()).cloned();
        // Other handles still read it from here.
        shared.peeked = Some(frame.map(|frame| frame.map_err(Into::into)));
    }
}

impl<B: Body> Shared<B> {
    fn is_end_stream(&self) -> bool {
        self.peeked.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let peeked = self.peeked.iter().flatten().flatten().filter_map(Frame::data_ref);
        let peeked_bytes: u64 = peeked.map(|data| data.len() as u64).sum();
        // Only a body of known length is peeked at.
        let rest = self.body.size_hint();
        rest.exact().map_or(rest, |rest_bytes| SizeHint::with_exact(peeked_bytes + rest_bytes))
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Body for RetryableBody<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if let Some(bytes) = self.buffered.as_mut().map(std::mem::take) {
            return Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(bytes))));
        }
        let mut shared = self.lock();
        shared.was_polled = true;
        let next = match shared.peeked.take() {
            Some(frame) => Poll::Ready(frame),
            None => Pin::new(&mut shared.body).poll_frame(context).map_err(Into::into),
        };
        if let Poll::Ready(frame) = next {
            (shared.timer, shared.last_frame) = (None, Some(Instant::now()));
            let bytes = frame.iter().flatten().filter_map(Frame::data_ref).map(|data| data.len() as u64).sum();
            shared.allowance = shared.allowance.and_then(|left| left.checked_sub(bytes));
            if shared.allowance.is_none() {
                return Poll::Ready(Some(Err(io::Error::other("the request body is too large").into())));
            }
            shared.has_broken_off |= matches!(frame, Some(Err(_)));
            return Poll::Ready(frame);
        }
        let Some(client_timeout) = shared.client_timeout else { return Poll::Pending };
        let timer =
            shared.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(Instant::now() + client_timeout)));
        ready!(timer.as_mut().poll(context));
        shared.timer = None;
        shared.has_broken_off = true;
        let text = format!("the client has sent nothing for {} ms", client_timeout.as_millis());
        Poll::Ready(Some(Err(io::Error::new(io::ErrorKind::TimedOut, text).into())))
    }

    fn is_end_stream(&self) -> bool {
        self.buffered.as_ref().map_or_else(|| self.lock().is_end_stream(), Bytes::is_empty)
    }

    fn size_hint(&self) -> SizeHint {
        let exact = |bytes: &Bytes| SizeHint::with_exact(bytes.len() as u64);
        self.buffered.as_ref().map_or_else(|| self.lock().size_hint(), exact)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;
    use http_body_util::{Empty, Full, StreamBody};

    #[tokio::test(start_paused = true)]
    async fn upload_progress_resets_the_backend_timeout() {
        // Four frames and the end of the body, with pauses. The last column is when a 60 s backend timeout fires.
        for (pause_s, timeout_s, expected_s) in [(50, None, 310), (80, None, 60), (80, Some(90), 460)] {
            let frames = stream::unfold(0, move |count| async move {
                tokio::time::sleep(Duration::from_secs(pause_s)).await;
                (count < 4).then(|| (Ok::<_, io::Error>(Frame::data(Bytes::from("x"))), count + 1))
            });
            let body = RetryableBody::new(StreamBody::new(Box::pin(frames)), timeout_s.map(Duration::from_secs));
            let (begun, taking) = (Instant::now(), tokio::spawn(body.clone().collect()));
            body.backend_timeout(Duration::from_secs(60)).await;
            assert_eq!(begun.elapsed().as_secs(), expected_s, "{pause_s} s between frames");
            taking.abort();
        }
    }

    /// A body of known length that arrives in these frames.
    struct Frames(Vec<&'static str>);

    impl Body for Frames {
        type Data = Bytes;
        type Error = io::Error;

        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
            Poll::Ready((!self.0.is_empty()).then(|| Ok(Frame::data(self.0.remove(0).into()))))
        }

        fn is_end_stream(&self) -> bool {
            self.0.is_empty()
        }

        fn size_hint(&self) -> SizeHint {
            SizeHint::with_exact(self.0.concat().len() as u64)
        }
    }

    #[tokio::test]
    async fn a_body_is_buffered_only_if_it_is_small_and_complete_and_is_never_shortened() {
        // The empty frame stands for trailers.
        for (frames, is_buffered) in
            [(vec!["abcd"], true), (vec!["abcd", ""], false), (vec!["ab", "cd"], false), (vec!["abcde"], false)]
        {
            let sent = frames.concat();
            let mut body = RetryableBody::new(Frames(frames), None);
            let earlier_handle = body.clone();
            body.buffer_if_arrived(4);
            assert_eq!(body.buffered.as_deref(), is_buffered.then_some(sent.as_bytes()));
            assert!(earlier_handle.can_retry());
            assert_eq!(earlier_handle.size_hint().exact(), Some(sent.len() as u64));
            assert_eq!(earlier_handle.collect().await.expect("a body").to_bytes(), sent);
        }
        let mut limited = RetryableBody::new(Frames(vec!["abcd"]), None);
        limited.set_limit(3);
        limited.buffer_if_arrived(4);
        assert!(!limited.is_repeatable() && limited.collect().await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_is_retryable_until_it_is_polled() {
        let body = RetryableBody::new(Full::new(Bytes::from("abc")), None);
        let again = body.clone();
        assert!(body.can_retry() && again.size_hint().exact() == Some(3));
        drop(body);
        assert_eq!(again.clone().collect().await.expect("a body").to_bytes(), "abc");
        assert!(again.is_end_stream() && !again.can_retry());
        assert!(RetryableBody::new(Empty::<Bytes>::new(), None).can_retry());

        let silent = StreamBody::new(stream::pending::<Result<Frame<Bytes>, io::Error>>());
        let body = RetryableBody::new(silent, Some(Duration::from_secs(9)));
        let error = body.clone().collect().await.expect_err("nothing comes");
        assert_eq!((error.to_string().as_str(), body.can_retry()), ("the client has sent nothing for 9000 ms", false));
    }
}
