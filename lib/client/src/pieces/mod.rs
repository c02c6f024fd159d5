//! Moves a large message in acknowledged pieces. Only a [`Window`] of them is in flight, so a heartbeat on the same
//! connection waits for a fraction of a second at most, and a timeout applies to a piece and not to the message.

mod store;
mod window;

pub use store::Store;
pub use window::Window;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, StreamExt};
use kubus_proto::codec::{self, CodecError};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use tokio::time::Instant;

/// A larger API request or response goes in pieces, in bytes.
pub const WHOLE_BYTES: usize = 64 << 10;
/// Marks the reply subjects of a client that can pull parts, and fetch a response in pieces.
pub const INBOX_TOKEN: &str = "%pieces";
/// The content type of a response whose body is a [`Held`].
pub const CONTENT_TYPE: &str = "application/vnd.kubus.pieces";
/// The start of the error for a [`Step`] that an API server cannot execute. Release 0.5.0 marks it in no other
/// way, and its clients look for this text.
pub const UNREADABLE: &str = "the request cannot be read";
/// The first byte of a [`Step`]. MessagePack never uses it, so no request starts with it.
const MARKER: u8 = 0xc1;

/// Some bytes of a message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Piece {
    /// The message's random id.
    pub id: u64,
    /// The message's length.
    pub total: usize,
    /// Where the bytes belong.
    pub offset: usize,
    /// The bytes.
    pub data: Bytes,
}

impl Piece {
    /// The bytes of `message` in `range`.
    pub fn new(id: u64, message: &Bytes, range: Range<usize>) -> Self {
        Self { id, total: message.len(), offset: range.start, data: message.slice(range) }
    }
}

/// What a client sends to an API server in place of a request.
#[derive(Debug, Serialize, Deserialize)]
pub enum Step {
    /// Stores a piece of a request.
    Put(Piece),
    /// Executes the stored request with this id.
    Run(u64),
    /// Fetches a piece of a [`Held`] response.
    Get(u64, Range<usize>),
}

impl Step {
    /// Encodes the step.
    pub fn to_payload(&self) -> Result<Bytes, CodecError> {
        let mut payload = vec![MARKER];
        rmp_serde::encode::write(&mut payload, self)?;
        Ok(payload.into())
    }

    /// `None` if `payload` is not a step.
    pub fn from_payload(payload: &[u8]) -> Option<Self> {
        codec::decode(payload.strip_prefix(&[MARKER])?).ok()
    }
}

/// The body of a response that waits in an API server.
#[derive(Debug, Serialize, Deserialize)]
pub struct Held {
    /// Names the API server process, as in a pull of a part.
    pub server: String,
    /// The body's id.
    pub id: u64,
    /// The body's length.
    pub total: usize,
    /// The body's content type.
    pub content_type: String,
}

/// Calls `exchange` for consecutive ranges of `remaining`, as many at once as `window` allows, and returns the results
/// in order. After an error, `remaining` starts at the piece that failed.
pub async fn paced<'a, T, E>(
    window: &mut Window,
    remaining: &mut Range<usize>,
    exchange: impl Fn(Range<usize>) -> BoxFuture<'a, Result<T, E>>,
) -> Result<Vec<T>, E> {
    let mut pending = FuturesOrdered::new();
    let mut results = Vec::new();
    let mut next = remaining.start;
    loop {
        while next < remaining.end && next - remaining.start + window.piece() <= window.limit() {
            let end = remaining.end.min(next + window.piece());
            let in_flight = end - remaining.start;
            let sent = Instant::now();
            let response = exchange(next..end);
            pending.push_back(async move { (response.await, end, in_flight, sent.elapsed()) });
            next = end;
        }
        let Some((result, end, in_flight, took)) = pending.next().await else { return Ok(results) };
        results.push(result?);
        remaining.start = end;
        window.record(in_flight, took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::cell::Cell;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn transfer_fills_a_link_and_keeps_its_queue_short() {
        const TOTAL: usize = 4_000_000;
        for (bytes_per_s, round_trip_ms, queue_ms, total_ms) in
            [(125e3, 1, 200, 32_500), (625e3, 1, 200, 6_500), (625e3, 300, 500, 9_000), (125e6, 1, 50, 60)]
        {
            let started = Instant::now();
            let free_at = Cell::new(started);
            let exchange = |range: Range<usize>| {
                let now = Instant::now();
                free_at.set(free_at.get().max(now) + Duration::from_secs_f64(range.len() as f64 / bytes_per_s));
                assert!(free_at.get() - now < Duration::from_millis(queue_ms), "{bytes_per_s} {round_trip_ms}");
                let acknowledged = tokio::time::sleep_until(free_at.get() + Duration::from_millis(round_trip_ms));
                acknowledged.map(move |()| Ok::<_, ()>(range.len())).boxed()
            };
            let sizes = paced(&mut Window::default(), &mut (0..TOTAL), exchange).await.expect("succeeds");
            assert_eq!(sizes.iter().sum::<usize>(), TOTAL);
            assert!(started.elapsed() < Duration::from_millis(total_ms), "{bytes_per_s}: {:?}", started.elapsed());
        }
    }
}
