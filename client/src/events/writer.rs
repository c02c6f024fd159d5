//! Writes queued events one at a time.

use super::{Correlator, Limits, Series};
use kubus_proto::clock;
use std::hash::Hash;
use std::time::Duration;
use tokio::sync::mpsc;

/// The delay after an attempt that found the API unavailable.
const RETRY_DELAY: Duration = Duration::from_millis(500);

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
    let mut correlator = Correlator::new(S::LIMITS);
    while let Some(draft) = queue.recv().await {
        for _ in 0..S::ATTEMPTS {
            match write(&sink, &mut correlator, &draft).await {
                Err(WriteError::Unavailable(_)) => tokio::time::sleep(RETRY_DELAY).await,
                _ => break,
            }
        }
    }
}

async fn write<S: Sink>(sink: &S, correlator: &mut Correlator<S::Key>, draft: &S::Draft) -> Result<(), WriteError> {
    let ((key, object), now) = (S::identify(draft), clock::now());
    while let Some(series) = correlator.observe(&key, object, now) {
        match sink.write(draft, &series).await {
            Ok(()) => break,
            // The Event object has expired: start a new series.
            Err(WriteError::NotFound) if series.is_repeat() => correlator.forget(&key),
            Err(error) => {
                match S::ON_FAILURE {
                    OnFailure::Forget => correlator.forget(&key),
                    OnFailure::Uncount => correlator.uncount(&key),
                }
                tracing::debug!(event = series.name, %error, "failed to write an event");
                return Err(error);
            }
        }
    }
    Ok(())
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
}
