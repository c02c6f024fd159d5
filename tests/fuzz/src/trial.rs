//! Runs one input and checks for panics and for excessive time or memory use.

use crate::Target;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

/// Time allowed for any input.
const TIME_BASE_MS: u64 = 8_000;
/// Additional time allowed per input byte, sized for a debug build.
const TIME_BYTE_US: u64 = 50;
/// How often a slow input is retried. The fastest run counts, because the machine may be busy.
const RETRIES: usize = 4;

/// How a target failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It panicked or failed an assertion.
    #[error("{0}")]
    Panic(String),
    /// It exceeded its memory limit.
    #[error("used {taken} bytes of memory for an input of {length} bytes; the limit is {allowed}")]
    Memory {
        /// Peak memory in bytes.
        taken: u64,
        /// The input's length.
        length: usize,
        /// The limit for that length.
        allowed: u64,
    },
    /// It exceeded its time limit.
    #[error("took {taken:?} for an input of {length} bytes; the limit is {allowed:?}")]
    Time {
        /// The fastest run.
        taken: Duration,
        /// The input's length.
        length: usize,
        /// The limit for that length.
        allowed: Duration,
    },
}

/// Runs `target` on one input.
pub fn run(target: &Target, input: &[u8]) -> Result<(), Fault> {
    let length = input.len();
    let allowed = Duration::from_millis(TIME_BASE_MS) + Duration::from_micros(TIME_BYTE_US * length as u64);
    let mut fastest = Duration::MAX;
    for _ in 0..=RETRIES {
        let begun = Instant::now();
        let mut outcome = Ok(());
        let memory = allocation_counter::measure(|| {
            outcome = catch_unwind(AssertUnwindSafe(|| (target.run)(input)));
        });
        fastest = fastest.min(begun.elapsed());
        outcome.map_err(|panic| Fault::Panic(text(panic.as_ref())))?;
        let most = target.memory_base_bytes + target.memory_multiple * length as u64;
        if memory.bytes_max > most {
            return Err(Fault::Memory { taken: memory.bytes_max, length, allowed: most });
        }
        if fastest <= allowed {
            return Ok(());
        }
    }
    Err(Fault::Time { taken: fastest, length, allowed })
}

fn text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    text.unwrap_or("panic without a message").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PLAIN;

    #[test]
    fn whatever_is_wrong_is_told() {
        let target = |run| Target { name: "x", run, ..PLAIN };
        assert_eq!(run(&target(|_| ()), b"x"), Ok(()));
        assert_eq!(
            run(&target(|input| assert!(input.is_empty(), "not empty")), b"x"),
            Err(Fault::Panic("not empty".into()))
        );
        let greedy = target(|input| drop(std::hint::black_box(vec![0_u8; 40 * 1024 * 1024 + input.len()])));
        assert!(matches!(run(&greedy, b"x"), Err(Fault::Memory { length: 1, .. })));
    }
}
