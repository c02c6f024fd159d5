//! A pod's response body that keeps its request's record until it ends.

use crate::record::Record;
use bytes::Bytes;
use http_body::{Body, Frame};
use kubus_http::BoxError;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

pub struct Recorded {
    pub body: kubus_http::Body,
    pub record: Record,
}

impl Body for Recorded {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) => self.record.add_bytes_sent(frame.data_ref().map_or(0, |data| data.len() as u64)),
            Some(Err(_)) => self.record.count_truncation(),
            None => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
