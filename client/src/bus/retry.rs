//! The retry policy for requests. No I/O.

use crate::retry::Backoff;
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
