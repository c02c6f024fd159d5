//! `--detach-keys`: a key sequence that ends a terminal session and leaves the container running.

use crate::error::Result;
use crate::server::{Duplex, StreamReader, StreamWriter};
use crate::session;
use bytes::Bytes;
use clap::Args;
use futures::future::BoxFuture;
use kubus_client::stream::Received;
use kubus_proto::stream::channel;
use tokio_util::sync::CancellationToken;

/// Ctrl-P and Ctrl-Q, as in kubectl and Docker.
const DEFAULT_KEYS: [u8; 2] = [0x10, 0x11];

/// The `--detach-keys` flag.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct DetachArgs {
    /// With -it: keys that end the session and leave the container running [default: ctrl-p,ctrl-q]
    #[arg(long, value_name = "KEY,...", value_parser = parse_keys)]
    detach_keys: Option<Bytes>,
}

fn parse_keys(text: &str) -> Result<Bytes, String> {
    let key = |key: &str| match (key.strip_prefix("ctrl-").map(str::as_bytes), key.as_bytes()) {
        (Some([letter @ (b'a'..=b'z' | b'@' | b'['..=b'_')]), _) => Ok(letter & 0x1f),
        (None, [character]) => Ok(*character),
        (None, b"DEL") => Ok(0x7f),
        _ => Err(format!("unknown key {key:?}; use single characters or keys such as ctrl-p")),
    };
    text.split_terminator(',').map(key).collect()
}

impl DetachArgs {
    /// Wraps a stream so that it ends when the keys are sent on stdin. The token is cancelled then.
    pub(super) fn watch(&self, (writer, reader): Duplex) -> (Duplex, CancellationToken) {
        let keys = self.detach_keys.clone().unwrap_or(Bytes::from_static(&DEFAULT_KEYS));
        let detached = CancellationToken::new();
        if keys.is_empty() {
            return ((writer, reader), detached);
        }
        let (matcher, closed) = (Matcher { keys, held: Vec::new() }, CancellationToken::new());
        let writer = Writer { inner: Some(writer), matcher, detached: detached.clone(), closed: closed.clone() };
        ((Box::new(writer), Box::new(Reader { inner: reader, closed })), detached)
    }
}

/// Finds the keys in input that arrives in pieces.
struct Matcher {
    keys: Bytes,
    /// The latest input, while it is a prefix of the keys.
    held: Vec<u8>,
}

impl Matcher {
    /// Returns the input that the container gets, and whether the keys are complete.
    fn feed(&mut self, input: &[u8]) -> (Vec<u8>, bool) {
        let mut passed = Vec::new();
        for byte in input {
            self.held.push(*byte);
            while !self.keys.starts_with(&self.held) {
                passed.push(self.held.remove(0));
            }
            if self.held == self.keys {
                return (passed, true);
            }
        }
        (passed, false)
    }
}

struct Writer {
    /// `None` after the keys.
    inner: Option<Box<dyn StreamWriter>>,
    matcher: Matcher,
    detached: CancellationToken,
    closed: CancellationToken,
}

impl StreamWriter for Writer {
    fn send(&mut self, channel: u8, data: Bytes) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let Some(inner) = &mut self.inner else { return Ok(()) };
            if channel != channel::STDIN {
                return inner.send(channel, data).await;
            }
            let (passed, is_complete) = self.matcher.feed(&data);
            if !passed.is_empty() {
                inner.send(channel, passed.into()).await?;
            }
            if let Some(inner) = self.inner.take_if(|_| is_complete) {
                self.detached.cancel();
                // The node must learn of the end before the reader lets this process exit.
                session::close(inner).await;
                self.closed.cancel();
            }
            Ok(())
        })
    }

    fn close(&mut self, channel: u8) -> BoxFuture<'_, Result<()>> {
        match &mut self.inner {
            Some(inner) => inner.close(channel),
            None => Box::pin(async { Ok(()) }),
        }
    }

    fn end(self: Box<Self>) -> BoxFuture<'static, Result<()>> {
        match self.inner {
            Some(inner) => inner.end(),
            None => Box::pin(async { Ok(()) }),
        }
    }
}

struct Reader {
    inner: Box<dyn StreamReader>,
    closed: CancellationToken,
}

impl StreamReader for Reader {
    fn next(&mut self) -> BoxFuture<'_, Result<Received>> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = self.closed.cancelled() => Ok(Received::End { exit_code: None }),
                received = self.inner.next() => received,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_named_as_in_docker() {
        assert_eq!(parse_keys("ctrl-p,ctrl-q").as_deref(), Ok(&DEFAULT_KEYS[..]));
        assert_eq!(parse_keys("ctrl-],x,DEL").as_deref(), Ok(&b"\x1dx\x7f"[..]));
        assert!(parse_keys("ctrl-1").is_err() && parse_keys("ab").is_err());
    }

    #[test]
    fn only_the_complete_sequence_is_withheld() {
        let mut matcher = Matcher { keys: Bytes::from_static(b"pq"), held: Vec::new() };
        assert_eq!(matcher.feed(b"ap"), (b"a".to_vec(), false));
        assert_eq!(matcher.feed(b"bpp"), (b"pbp".to_vec(), false));
        assert_eq!(matcher.feed(b"qc"), (Vec::new(), true));
    }
}
