//! The simulation's clocks and random numbers.

use kubus_proto::rng;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

pub use rng::random;

/// The wall clock at the start of a simulation: a day in 2026.
const BEGIN_MS: i64 = 1_780_000_000_000;

thread_local! {
    static STARTED: Cell<Option<Instant>> = const { Cell::new(None) };
    static AHEAD_MS: Cell<i64> = const { Cell::new(0) };
}

/// Seeds this thread's random numbers and starts its simulated wall clock.
pub fn seed(seed: u64) {
    rng::simulate(seed, clock);
    STARTED.set(Some(Instant::now()));
    AHEAD_MS.set(0);
}

/// The simulated wall clock, in milliseconds since the Unix epoch.
pub fn clock() -> i64 {
    BEGIN_MS + elapsed().as_millis() as i64 + AHEAD_MS.get()
}

/// Time since the simulation began.
pub fn elapsed() -> Duration {
    STARTED.get().map_or(Duration::ZERO, |began| began.elapsed())
}

/// Sets the wall clock's offset, which may move it backwards.
pub fn set_clock(ahead_ms: i64) {
    AHEAD_MS.set(ahead_ms);
}
