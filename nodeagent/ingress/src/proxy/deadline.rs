//! A response body that fails if it has not ended by a deadline.

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use kubus_http::BoxError;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::time::{Instant, Sleep, sleep_until};

pub struct WithDeadline {
    body: kubus_http::Body,
    timer: Pin<Box<Sleep>>,
}

impl WithDeadline {
    pub fn new(body: kubus_http::Body, deadline: Instant) -> Self {
        Self { body, timer: Box::pin(sleep_until(deadline)) }
    }
}

impl Body for WithDeadline {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.timer.as_mut().poll(context).is_ready() {
            return Poll::Ready(Some(Err("the route's timeout expired during the response".into())));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
