//! Writes queued events in batches. The requests of a batch are concurrent, so they share writes to the socket and Raft entries.

use super::{Correlator, Limits, Series};
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use kubus_proto::clock;
use std::collections::HashSet;
use std::hash::Hash;
use std::time::Duration;
use tokio::sync::mpsc;

/// The delay after an attempt that found the API unavailable.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The most events in a batch.
const BATCH_COUNT: usize = 32;

/// Writing an event failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WriteError {
    /// The Event object or its namespace does not exist.
    #[error("not found")]
    NotFound,
    /// A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The write must not be retried.
    #[error("{0}")]
    Failed(String),
}

/// What a failed write does to its series.
#[derive(Clone, Copy, Debug)]
pub enum OnFailure {
    /// The series ends, and the next occurrence creates a new Event object.
    Forget,
    /// The series continues without this occurrence.
    Uncount,
}

/// A component's event type, recording policy and API client.
pub trait Sink: Send + Sync {
    /// An event as the component reports it.
    type Draft: Send + Sync;
    /// Events with equal keys form a series.
    type Key: Clone + Eq + Hash + Send + Sync;

    /// How events are aggregated.
    const LIMITS: Limits;
    /// The maximum attempts per event while writes fail with [`WriteError::Unavailable`].
    const ATTEMPTS: u32;
    /// What a failed write does to its series.
    const ON_FAILURE: OnFailure;

    /// The key of `draft` and the name of the object that it is about.
    fn identify(draft: &Self::Draft) -> (Self::Key, &str);

    /// Creates the Event object, or patches it if [`Series::is_repeat`].
    fn write(&self, draft: &Self::Draft, series: &Series) -> impl Future<Output = Result<(), WriteError>> + Send;
}

/// Writes the events of `queue` until all its senders are dropped. An event that cannot be written is logged and dropped.
pub async fn write_all<S: Sink>(sink: S, mut queue: mpsc::Receiver<S::Draft>) {
    let mut writer = Writer { sink, correlator: Correlator::new(S::LIMITS), last: Timestamp::MIN };
    let mut waiting = Vec::new();
    while !waiting.is_empty() || queue.recv_many(&mut waiting, BATCH_COUNT).await > 0 {
        // A repeat patches what its predecessor creates, so it starts the next batch.
        let mut keys = HashSet::new();
        let distinct = waiting.iter().take_while(|draft| keys.insert(S::identify(draft).0)).count();
        let mut batch: Vec<_> = waiting.drain(..distinct).collect();
        for _ in 0..S::ATTEMPTS {
            batch = writer.write(batch).await;
            if batch.is_empty() {
                break;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

struct Writer<S: Sink> {
    sink: S,
    correlator: Correlator<S::Key>,
    /// The time of the last event.
    last: Timestamp,
}

impl<S: Sink> Writer<S> {
    /// Writes events of different series, and returns those that found the API unavailable.
    async fn write(&mut self, mut batch: Vec<S::Draft>) -> Vec<S::Draft> {
        let mut unwritten = Vec::new();
        while !batch.is_empty() {
            let writes: Vec<_> = batch.drain(..).filter_map(|draft| Some((self.observe(&draft)?, draft))).collect();
            let results = join_all(writes.iter().map(|(series, draft)| self.sink.write(draft, series))).await;
            for ((series, draft), result) in writes.into_iter().zip(results) {
                let Err(error) = result else { continue };
                let (key, _) = S::identify(&draft);
                let has_expired = matches!(error, WriteError::NotFound) && series.is_repeat();
                match S::ON_FAILURE {
                    OnFailure::Uncount if !has_expired => self.correlator.uncount(&key),
                    OnFailure::Uncount | OnFailure::Forget => self.correlator.forget(&key),
                }
                tracing::debug!(event = series.name, %error, "failed to write an event");
                if has_expired {
                    batch.push(draft);
                } else if matches!(error, WriteError::Unavailable(_)) {
                    unwritten.push(draft);
                }
            }
        }
        unwritten
    }

    fn observe(&mut self, draft: &S::Draft) -> Option<Series> {
        let ((key, object), now) = (S::identify(draft), clock::now());
        // The time makes an Event's name unique, and a coarse clock may not have advanced.
        let is_same_tick = now <= self.last && now.as_millisecond() == self.last.as_millisecond();
        self.last = if is_same_tick { self.last + SignedDuration::from_nanos(1) } else { now };
        self.correlator.observe(&key, object, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};

    /// Returns scripted results and records the count of each write.
    struct Scripted<const FORGETS: bool> {
        results: Vec<Result<(), WriteError>>,
        counts: Arc<Mutex<Vec<i32>>>,
    }

    impl<const FORGETS: bool> Sink for Scripted<FORGETS> {
        type Draft = ();
        type Key = ();

        const LIMITS: Limits = Limits { window_seconds: None, rate_limit: None };
        const ATTEMPTS: u32 = 2;
        const ON_FAILURE: OnFailure = if FORGETS { OnFailure::Forget } else { OnFailure::Uncount };

        fn identify(_: &()) -> ((), &str) {
            ((), "web")
        }

        async fn write(&self, _: &(), series: &Series) -> Result<(), WriteError> {
            let mut counts = self.counts.lock().expect("lock");
            counts.push(series.count);
            self.results.get(counts.len() - 1).cloned().unwrap_or(Ok(()))
        }
    }

    /// Records one event three times and returns the counts of all attempted writes.
    async fn counts<const FORGETS: bool>(results: &[Result<(), WriteError>]) -> Vec<i32> {
        let (sender, queue) = mpsc::channel(3);
        (0..3).for_each(|_| sender.try_send(()).expect("capacity"));
        drop(sender);
        let counts = Arc::new(Mutex::new(Vec::new()));
        write_all(Scripted::<FORGETS> { results: results.to_vec(), counts: counts.clone() }, queue).await;
        counts.lock().expect("lock").clone()
    }

    #[tokio::test]
    async fn an_expired_event_is_created_again() {
        assert_eq!(counts::<false>(&[Ok(()), Err(WriteError::NotFound)]).await, [1, 2, 1, 2]);
        assert_eq!(counts::<false>(&[Err(WriteError::NotFound)]).await, [1, 1, 2], "a create is not repeated");
    }

    #[tokio::test]
    async fn a_failed_write_ends_or_continues_the_series() {
        let results = [Ok(()), Err(WriteError::Failed("forbidden".to_owned()))];
        assert_eq!(counts::<true>(&results).await, [1, 2, 1]);
        assert_eq!(counts::<false>(&results).await, [1, 2, 2]);
    }

    #[tokio::test]
    async fn retries_are_limited_and_count_an_occurrence_once() {
        let down = || Err(WriteError::Unavailable("timeout".to_owned()));
        assert_eq!(counts::<false>(&[Ok(()), down()]).await, [1, 2, 2, 3]);
        assert_eq!(counts::<false>(&[down(), down()]).await, [1, 1, 1, 2]);
    }

    /// Takes a second for each write, and records when it began.
    struct Slow(mpsc::UnboundedSender<(char, i32, tokio::time::Instant)>);

    impl Sink for Slow {
        type Draft = char;
        type Key = char;

        const LIMITS: Limits = Limits { window_seconds: None, rate_limit: None };
        const ATTEMPTS: u32 = 1;
        const ON_FAILURE: OnFailure = OnFailure::Forget;

        fn identify(draft: &char) -> (char, &str) {
            (*draft, "web")
        }

        async fn write(&self, draft: &char, series: &Series) -> Result<(), WriteError> {
            self.0.send((*draft, series.count, tokio::time::Instant::now())).expect("a receiver");
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_repeat_waits_for_earlier_events() {
        let ((sender, queue), (sink, mut writes)) = (mpsc::channel(4), mpsc::unbounded_channel());
        "abac".chars().for_each(|draft| sender.try_send(draft).expect("capacity"));
        drop(sender);
        let start = tokio::time::Instant::now();
        write_all(Slow(sink), queue).await;
        let writes = std::iter::from_fn(|| writes.try_recv().ok());
        let writes: Vec<_> = writes.map(|(draft, count, at)| (draft, count, (at - start).as_secs())).collect();
        assert_eq!(writes, [('a', 1, 0), ('b', 1, 0), ('a', 2, 1), ('c', 1, 1)]);
    }
}
