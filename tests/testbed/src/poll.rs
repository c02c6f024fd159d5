//! Paces the polling of a condition.

use std::time::{Duration, Instant};

const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(400);
/// A pause is this fraction of the time waited so far, which bounds how much it lengthens the wait.
const FRACTION: u32 = 10;

/// Sleeps before the next check of a wait that `began` earlier. Most checks start a process, so at a short fixed
/// interval a waiting test would take a core from the cluster that it waits for.
pub fn pause(began: Instant) {
    std::thread::sleep((began.elapsed() / FRACTION).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
}
