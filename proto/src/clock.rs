//! The wall clock. A simulation replaces it through [`crate::rng::simulate`].

use jiff::Timestamp;
use std::cell::Cell;

thread_local! {
    static CLOCK: Cell<Option<fn() -> i64>> = const { Cell::new(None) };
}

/// Replaces this thread's clock with one that returns Unix milliseconds.
pub(crate) fn simulate(clock: fn() -> i64) {
    CLOCK.set(Some(clock));
}

/// The current time.
pub fn now() -> Timestamp {
    let simulated = CLOCK.get().and_then(|clock| Timestamp::from_millisecond(clock()).ok());
    simulated.unwrap_or_else(Timestamp::now)
}
