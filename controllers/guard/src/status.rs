//! Changes to a guard's status: its log, its step and its end.

use jiff::Timestamp;
use kubus_api::release_guard::{Outcome, ReleaseGuardStatus, Step};
use kubus_api::{Condition, Phase, condition};
use std::time::Duration;

/// Starts a warning in the log.
pub const WARNING: &str = "Warning: ";
const LINE_LIMIT_BYTES: usize = 1 << 10;
/// Later lines are dropped. Progress may use only a part, which leaves room for the undo.
const LOG_LIMIT_BYTES: usize = 64 << 10;
const PROGRESS_LIMIT_BYTES: usize = 24 << 10;

pub trait Status {
    fn report(&mut self, line: &str);
    fn report_progress(&mut self, line: &str);
    /// Reports a warning once.
    fn warn(&mut self, text: &str);
    fn enter(&mut self, step: Step, message: &str, now: Timestamp);
    fn finish(&mut self, outcome: Outcome, message: &str, now: Timestamp);
    fn time_in_step(&self, now: Timestamp) -> Duration;
}

fn shortened(line: &str) -> String {
    line[..line.floor_char_boundary(LINE_LIMIT_BYTES)].replace(char::is_control, " ")
}

fn append(log: &mut Vec<String>, line: &str, limit_bytes: usize) {
    if log.iter().map(String::len).sum::<usize>() < limit_bytes {
        log.push(shortened(line));
    }
}

impl Status for ReleaseGuardStatus {
    fn report(&mut self, line: &str) {
        append(&mut self.log, line, LOG_LIMIT_BYTES);
    }

    fn report_progress(&mut self, line: &str) {
        append(&mut self.log, line, PROGRESS_LIMIT_BYTES);
    }

    fn warn(&mut self, text: &str) {
        let line = shortened(&format!("{WARNING}{text}"));
        if !self.log.contains(&line) {
            self.report(&line);
        }
    }

    fn enter(&mut self, step: Step, message: &str, now: Timestamp) {
        self.phase = Phase::Running;
        self.step = step;
        self.step_time = Some(now);
        self.message = shortened(message);
    }

    fn finish(&mut self, outcome: Outcome, message: &str, now: Timestamp) {
        let is_healthy = outcome == Outcome::Healthy;
        self.phase = if is_healthy { Phase::Succeeded } else { Phase::Failed };
        self.outcome = Some(outcome);
        self.message = shortened(message);
        self.completion_time = Some(now);
        for (name, holds) in [("Complete", is_healthy), ("Failed", !is_healthy)] {
            condition::set(
                &mut self.conditions,
                Condition::new(name, holds, &format!("{outcome:?}"), &self.message, now),
            );
        }
    }

    fn time_in_step(&self, now: Timestamp) -> Duration {
        self.step_time.and_then(|began| now.duration_since(began).try_into().ok()).unwrap_or_default()
    }
}
