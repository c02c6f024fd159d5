//! The retry policy for requests. No I/O.

use kubus_os::retry::Backoff;
use kubus_proto::Reason;
use std::time::Duration;

/// The limit is short so that writes resume soon after an election.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));

/// The delay before attempt `attempt`, counted from 0. `random` picks from the upper half of the range, so that clients
/// do not retry in step.
pub(super) fn pause(attempt: u32, random: f64) -> Duration {
    let ceiling = BACKOFF.delay(attempt).as_millis() as f64;
    Duration::from_secs_f64((ceiling / 2.0 + ceiling / 2.0 * random) / 1_000.0)
}

/// The longest pause between the attempts of an old request.
const OUTAGE_PAUSE_LIMIT: Duration = Duration::from_millis(500);
/// The same for a node. The retries of hundreds of nodes can starve the API servers, and so prevent an election.
const NODE_PAUSE_LIMIT: Duration = Duration::from_secs(2);
/// A node's pause while the leader is out of reach. Its connection manager notices when that ends.
const NO_PATH_PAUSE: Duration = Duration::from_secs(10);
/// The longest time over which nodes spread their retries when an outage ends.
const RESUME_LIMIT: Duration = Duration::from_secs(4);

/// The longest delay before the next attempt of a request of this `age`.
pub(super) fn outage_pause(is_node: bool, has_path: bool, age: Duration) -> Duration {
    match (is_node, has_path) {
        (true, false) => NO_PATH_PAUSE,
        (true, true) => (age / 2).min(NODE_PAUSE_LIMIT),
        (false, _) => (age / 16).min(OUTAGE_PAUSE_LIMIT),
    }
}

/// The delay of a node's request of this `age` once there is a leader again, which all at once would overwhelm.
pub(super) fn resume_pause(age: Duration, random: f64) -> Duration {
    (age / 2).min(RESUME_LIMIT).mul_f64(random)
}

/// Whether a status code allows a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Do not retry.
    Final,
    /// Retry.
    Retry,
    /// Retry if the response has `retryAfterSeconds`.
    RetryIfDelayGiven,
}

/// Classifies a response without decoding its body. A request is retried only if it was not applied or its id makes the
/// retry safe.
pub(super) fn verdict(code: u16) -> Verdict {
    match code {
        429 => Verdict::RetryIfDelayGiven,
        503 | 504 => Verdict::Retry,
        _ => Verdict::Final,
    }
}

/// The default reason of a status code.
pub(super) fn reason_of(code: u16) -> Reason {
    match code {
        400 => Reason::BadRequest,
        401 => Reason::Unauthorized,
        403 => Reason::Forbidden,
        404 => Reason::NotFound,
        405 => Reason::MethodNotAllowed,
        406 => Reason::NotAcceptable,
        409 => Reason::Conflict,
        410 => Reason::Expired,
        413 => Reason::RequestEntityTooLarge,
        415 => Reason::UnsupportedMediaType,
        422 => Reason::Invalid,
        429 => Reason::TooManyRequests,
        503 => Reason::ServiceUnavailable,
        504 => Reason::Timeout,
        507 => Reason::InsufficientStorage,
        _ => Reason::InternalError,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_limit_and_are_spread() {
        for (attempt, random, ms) in
            [(0, 0.0, 5), (0, 1.0, 10), (1, 1.0, 20), (4, 0.0, 80), (9, 1.0, 200), (999, 0.0, 100)]
        {
            assert_eq!(pause(attempt, random).as_millis(), ms, "{attempt} {random}");
        }
    }

    #[test]
    fn nodes_retry_rarely_during_an_outage() {
        let pauses = |is_node, has_path| {
            [0, 2, 20].map(|age| outage_pause(is_node, has_path, Duration::from_secs(age)).as_millis())
        };
        assert_eq!(pauses(false, false), [0, 125, 500]);
        assert_eq!(pauses(true, true), [0, 1_000, 2_000]);
        assert_eq!(pauses(true, false), [10_000; 3]);
    }

    #[test]
    fn codes_and_reasons_agree() {
        for reason in [Reason::BadRequest, Reason::NotFound, Reason::Expired, Reason::TooManyRequests, Reason::Timeout]
        {
            assert_eq!(reason_of(reason.code()), reason);
            assert_eq!(verdict(reason.code()) != Verdict::Final, reason.retryable(), "{reason:?}");
        }
        assert_eq!(verdict(200), Verdict::Final);
        assert_eq!(verdict(Reason::ServiceUnavailable.code()), Verdict::Retry);
    }
}
