//! This process's health score, after Lifeguard: how late its timers are. Its timeouts grow with the score.
//!
//! A starved process sees every peer respond late. If it reacted as it does to a failed peer, with retries, probes and
//! elections, it would have even less time for its work. A process that is not starved keeps its short timeouts, and so
//! still replaces a starved peer quickly.

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Timers on a busy host are at most this late. With twice this delay, timeouts are twice as long.
const NORMAL_DELAY: Duration = Duration::from_millis(20);
/// The mean interval of samples while timers are on time. Otherwise there are [`SAMPLES`] in this time.
const INTERVAL: Duration = Duration::from_secs(1);
/// The median of this many samples counts, so a single pause changes nothing.
const SAMPLES: usize = 5;
/// Values of the score.
const NORMAL_PERCENT: u32 = 100;
const STARVED_PERCENT: u32 = 200;
const LIMIT_PERCENT: u32 = 800;
/// What each sample keeps of the score while some timers are late. Longer timeouts reduce the load, which must not end them.
const DECAY_PERCENT: u32 = 97;
/// A process that gets this much of a core is busy.
const BUSY_SHARE: f64 = 0.25;

/// The kernel starves whole processes, so all components of one share the score.
static PERCENT: AtomicU32 = AtomicU32::new(NORMAL_PERCENT);
static IS_BUSY: AtomicBool = AtomicBool::new(false);

thread_local! {
    static SIMULATED: Cell<Option<Score>> = const { Cell::new(None) };
}

/// The health score.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Score {
    /// The length of timeouts, from 100 to 800.
    pub percent: u32,
    /// Whether the process uses so much CPU time that its own work explains a late timer.
    pub is_busy: bool,
}

impl Score {
    pub const NORMAL: Self = Self { percent: NORMAL_PERCENT, is_busy: false };

    /// Whether timers are so late that timeouts say little about others.
    pub fn is_starved(self) -> bool {
        self.percent >= STARVED_PERCENT
    }
}

/// The current score.
pub fn score() -> Score {
    let of_process = || Score { percent: PERCENT.load(Ordering::Relaxed), is_busy: IS_BUSY.load(Ordering::Relaxed) };
    SIMULATED.get().unwrap_or_else(of_process)
}

/// Gives this thread the score of the simulated host that it runs next.
pub fn simulate(score: Score) {
    SIMULATED.set(Some(score));
}

/// `timeout`, or up to eight times as long while this process's timers are late. It does not suit a lease on which
/// other processes rely.
pub fn stretch(timeout: Duration) -> Duration {
    timeout * score().percent / NORMAL_PERCENT
}

/// See [`Score::is_starved`].
pub fn is_starved() -> bool {
    score().is_starved()
}

/// Whether this process is starved although it uses little CPU time, so that another host would do its work better. The
/// load of a busy process would only follow the work.
pub fn is_throttled() -> bool {
    is_starved() && !score().is_busy
}

/// Keeps this process's score current. Without this task, it stays normal.
pub async fn monitor() {
    let mut is_reported = false;
    measure(cpu_time, |score| {
        IS_BUSY.store(score.is_busy, Ordering::Relaxed);
        PERCENT.store(score.percent, Ordering::Relaxed);
        if !is_reported && score.is_starved() {
            tracing::warn!("this process is starved of CPU time; lengthening its timeouts");
            is_reported = true;
        } else if is_reported && score.percent == NORMAL_PERCENT {
            tracing::info!("this process is no longer starved of CPU time");
            is_reported = false;
        }
    })
    .await;
}

/// Keeps measuring how late the timers of this runtime are, and passes each score to `publish`.
pub async fn measure(cpu_time: fn() -> Duration, mut publish: impl FnMut(Score)) {
    let mut estimate = Estimate::default();
    let mut phase: f64 = 0.0;
    loop {
        // Regular samples could keep missing a periodic stall, such as that of a CPU quota.
        phase = (phase + std::f64::consts::FRAC_1_SQRT_2).fract();
        let began = Instant::now();
        let used_before = cpu_time();
        let due = began + estimate.interval().mul_f64(0.5 + phase);
        sleep_until(due).await;
        estimate.record(due.elapsed());
        let share = cpu_time().saturating_sub(used_before).div_duration_f64(began.elapsed());
        publish(Score { percent: estimate.percent, is_busy: share >= BUSY_SHARE });
    }
}

fn cpu_time() -> Duration {
    let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) else { return Duration::ZERO };
    Duration::from_micros((usage.user_time() + usage.system_time()).num_microseconds().unsigned_abs())
}

/// A clock that runs slower by the stretch, which so applies to all timeouts of a state machine.
pub struct Clock {
    time: Duration,
    read_at: Instant,
}

impl Clock {
    pub fn start() -> Self {
        Self { time: Duration::ZERO, read_at: Instant::now() }
    }

    pub fn now(&mut self) -> Duration {
        let previous = std::mem::replace(&mut self.read_at, Instant::now());
        self.time += (self.read_at - previous) * NORMAL_PERCENT / score().percent;
        self.time
    }

    /// When the clock will show `time`, at its current speed.
    pub fn instant_of(&self, time: Duration) -> Instant {
        self.read_at + stretch(time.saturating_sub(self.time))
    }
}

/// The score that the latest delays of timers call for. No I/O.
struct Estimate {
    delays: VecDeque<Duration>,
    percent: u32,
}

impl Default for Estimate {
    fn default() -> Self {
        Self { delays: [Duration::ZERO; SAMPLES].into(), percent: NORMAL_PERCENT }
    }
}

impl Estimate {
    fn record(&mut self, delay: Duration) {
        self.delays.pop_front();
        self.delays.push_back(delay);
        if self.is_on_time() {
            // Other hosts may soon need this one to replace a leader.
            self.percent = NORMAL_PERCENT;
            return;
        }
        let mut sorted = Vec::from(self.delays.clone());
        sorted.sort_unstable();
        let measured = sorted[SAMPLES / 2].div_duration_f64(NORMAL_DELAY) * f64::from(NORMAL_PERCENT);
        let kept = self.percent * DECAY_PERCENT / 100;
        self.percent = kept.max(measured as u32).clamp(NORMAL_PERCENT, LIMIT_PERCENT);
    }

    fn is_on_time(&self) -> bool {
        self.delays.iter().all(|delay| *delay <= NORMAL_DELAY)
    }

    fn interval(&self) -> Duration {
        if self.is_on_time() { INTERVAL } else { INTERVAL / SAMPLES as u32 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(delays_ms: &[u64]) -> Estimate {
        let mut estimate = Estimate::default();
        delays_ms.iter().for_each(|delay| estimate.record(Duration::from_millis(*delay)));
        estimate
    }

    #[test]
    fn only_timers_that_stay_late_stretch_timeouts() {
        for (case, delays_ms, percent) in [
            ("a busy host", &[15, 20, 18, 20, 19][..], 100),
            ("two pauses", &[15_000, 1, 8_000, 1, 1], 100),
            ("a quota", &[50, 50, 50], 250),
            ("the limit", &[900, 900, 900], 800),
        ] {
            assert_eq!(after(delays_ms).percent, percent, "{case}");
        }
    }

    #[test]
    fn stretch_decays_slowly_until_all_timers_are_on_time() {
        assert!(after(&[900, 900, 900, 1, 1, 1, 1]).percent > 700);
        assert_eq!(after(&[900, 900, 900, 1, 1, 1, 1, 1]).percent, NORMAL_PERCENT);
    }

    #[test]
    fn samples_are_frequent_only_after_a_late_timer() {
        assert_eq!(after(&[1]).interval(), Duration::from_secs(1));
        assert_eq!(after(&[1, 50]).interval(), Duration::from_millis(200));
    }
}
