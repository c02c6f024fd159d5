//! Joins the events of a busy watch into few writes. Each write costs a TLS record, a system call and a wakeup of the
//! client, which is far more than encoding an event. The events of a quiet watch are never delayed.

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use std::time::Duration;

/// Size at which a batch is closed, in bytes. Its last event may take it beyond.
const BATCH_BYTES: usize = 48 << 10;
/// A watch is busy if this many events are ready at once.
const BUSY_COUNT: usize = 3;
/// How long a busy watch lets events gather.
const PAUSE: Duration = Duration::from_millis(20);

/// The same bytes as `events`, in fewer chunks.
pub(crate) fn join(events: BoxStream<'static, Bytes>) -> impl Stream<Item = Bytes> {
    stream::unfold((events.fuse(), false), |(mut events, pauses)| async move {
        if pauses {
            tokio::time::sleep(PAUSE).await;
        }
        let first = events.next().await?;
        let mut size = first.len();
        let mut batch = vec![first];
        while size < BATCH_BYTES
            && let Some(event) = events.next().now_or_never().flatten()
        {
            size += event.len();
            batch.push(event);
        }
        // After a full batch, more events are waiting.
        let pauses = batch.len() >= BUSY_COUNT && size < BATCH_BYTES;
        let chunk = if batch.len() == 1 { batch.remove(0) } else { Bytes::from(batch.concat()) };
        Some((chunk, (events, pauses)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    /// Sends events of `size` bytes at the given milliseconds, and returns the time and number of events of each chunk.
    async fn chunks(times_ms: &[u64], size: usize) -> Vec<(u128, usize)> {
        let start = Instant::now();
        let due: Vec<Instant> = times_ms.iter().map(|ms| start + Duration::from_millis(*ms)).collect();
        let events = stream::iter(due).then(move |due| async move {
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }
            Bytes::from(vec![0; size])
        });
        join(events.boxed()).map(|chunk| (start.elapsed().as_millis(), chunk.len() / size)).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn quiet_watch_is_not_delayed() {
        assert_eq!(chunks(&[0, 1, 1, 2], 10).await, [(0, 1), (1, 2), (2, 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn busy_watch_pauses_until_it_is_quiet_again() {
        assert_eq!(chunks(&[0, 0, 0, 1, 5, 9, 30, 41], 10).await, [(0, 3), (20, 3), (40, 1), (41, 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn backlog_is_sent_in_limited_batches_without_pauses() {
        assert_eq!(chunks(&[0; 9], BATCH_BYTES / 4).await, [(0, 4), (0, 4), (0, 1)]);
    }
}
