//! A client's connection, with two things that nginx does and hyper does not: it accepts `"`, `<` and `>` in a query, and
//! it lets a refused upload finish, because closing would reset the connection before the client reads the response.

mod framing;

use bytes::{Buf, Bytes};
use framing::Framing;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

/// How long the rest of a body is discarded, and how long the client may pause meanwhile. The same as in nginx.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
const LINGER_PAUSE_TIMEOUT: Duration = Duration::from_secs(5);
const DISCARD_BYTES: usize = 16 << 10;

pub struct ClientStream<S> {
    inner: S,
    framing: Framing,
    /// What did not fit into the reader's buffer after escaping.
    rest: Bytes,
    /// Once it is closing: the end of the client's pause, and of the whole wait.
    linger: Option<(Pin<Box<Sleep>>, Instant)>,
}

impl<S> ClientStream<S> {
    pub fn new(inner: S) -> Self {
        Self { inner, framing: Framing::default(), rest: Bytes::new(), linger: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ClientStream<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (this, start) = (self.get_mut(), buffer.filled().len());
        if this.rest.is_empty() {
            ready!(Pin::new(&mut this.inner).poll_read(context, buffer))?;
            let Some(escaped) = this.framing.escape(&buffer.filled()[start..]) else { return Poll::Ready(Ok(())) };
            buffer.set_filled(start);
            this.rest = escaped.into();
        }
        let length = this.rest.len().min(buffer.remaining());
        buffer.put_slice(&this.rest[..length]);
        this.rest.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ClientStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.linger.is_none() {
            ready!(Pin::new(&mut this.inner).poll_shutdown(context))?;
        }
        while this.framing.is_in_body() {
            let start = || (Box::pin(tokio::time::sleep(LINGER_PAUSE_TIMEOUT)), Instant::now() + LINGER_TIMEOUT);
            let (pause, end) = this.linger.get_or_insert_with(start);
            if pause.as_mut().poll(context).is_ready() {
                break;
            }
            let mut space = [std::mem::MaybeUninit::uninit(); DISCARD_BYTES];
            let mut buffer = ReadBuf::uninit(&mut space);
            if ready!(Pin::new(&mut this.inner).poll_read(context, &mut buffer)).is_err() || buffer.filled().is_empty()
            {
                break;
            }
            pause.as_mut().reset((Instant::now() + LINGER_PAUSE_TIMEOUT).min(*end));
            this.framing.escape(buffer.filled());
        }
        Poll::Ready(Ok(()))
    }
}
