//! Streams a response body from its connection, and returns the connection to the pool at its end.

use super::pool::{Link, Pool};
use super::response::{Framing, Step};
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use kubus_http::BoxError;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

pub(super) struct ResponseBody {
    /// `None` after the end.
    link: Option<Link>,
    framing: Framing,
    /// `None` if the connection cannot be reused.
    pool: Option<Arc<Pool>>,
}

impl ResponseBody {
    pub fn new(link: Link, framing: Framing, pool: Option<Arc<Pool>>) -> Self {
        Self { link: Some(link), framing, pool }
    }

    fn release(&mut self) {
        if let (Some(link), Some(pool)) = (self.link.take(), &self.pool) {
            pool.put(link);
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        while let Some(link) = &mut this.link {
            match this.framing.step(&mut link.buffer)? {
                Step::Data(data) => {
                    // hyper does not poll again after the last byte of a known length.
                    if this.is_end_stream() {
                        this.release();
                    }
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                Step::End => this.release(),
                Step::More if ready!(link.poll_fill(context))? > 0 => {}
                Step::More if this.framing == Framing::UntilClose => this.link = None,
                Step::More => return Poll::Ready(Some(Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()))),
            }
        }
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        self.framing == Framing::Length(0)
    }

    fn size_hint(&self) -> SizeHint {
        match self.framing {
            Framing::Length(length) => SizeHint::with_exact(length),
            _ => SizeHint::default(),
        }
    }
}
