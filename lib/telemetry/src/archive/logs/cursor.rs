//! Finds where to continue in a container's log. Pure.
//!
//! Docker returns the lines in the same order every time, but can seek only by time, and times may repeat or go back.

use super::lines::Line;
use serde::{Deserialize, Serialize};

/// How long before the last stored line a read starts. The two streams' lines may be slightly out of order.
const OVERLAP_NS: i64 = 1_000_000_000;

/// Identifies the last stored line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    pub(super) time_ns: i64,
    /// The consecutive lines of that time, including it; 0 before the first line.
    pub(super) repeats: u64,
    /// The latest time of any stored line.
    pub(super) latest_ns: i64,
}

impl Cursor {
    /// The cursor of a copy that knows only its latest time.
    pub fn at(time_ns: i64) -> Self {
        Self { time_ns, repeats: u64::MAX, latest_ns: time_ns }
    }

    pub(super) fn advance(&mut self, line: &Line<'_>) {
        self.repeats = if line.time_ns == self.time_ns { self.repeats + 1 } else { 1 };
        (self.time_ns, self.latest_ns) = (line.time_ns, self.latest_ns.max(line.time_ns));
    }

    /// The time from which to read; `None` for the beginning.
    pub fn since_ns(&self) -> Option<i64> {
        (self.repeats > 0).then(|| self.time_ns.saturating_sub(OVERLAP_NS))
    }
}

/// What to do with a line that was read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is stored already.
    Skip,
    /// It is new.
    Store,
    /// It is new, and Docker has rotated away the stored line of this time, and perhaps later ones.
    StoreAfterGap(i64),
}

/// Skips the lines up to a cursor.
pub struct Resume {
    /// `None` once it is passed.
    cursor: Option<Cursor>,
    seen: u64,
}

impl Resume {
    /// For a read that starts at or before [`Cursor::since_ns`].
    pub fn after(cursor: Cursor) -> Self {
        Self { cursor: (cursor.repeats > 0).then_some(cursor), seen: 0 }
    }

    /// Judges the next line.
    pub fn judge(&mut self, line: &Line<'_>) -> Verdict {
        let Some(cursor) = self.cursor else { return Verdict::Store };
        if line.time_ns > cursor.latest_ns {
            self.cursor = None;
            return if self.seen == 0 { Verdict::StoreAfterGap(cursor.time_ns) } else { Verdict::Store };
        }
        self.seen = if line.time_ns == cursor.time_ns { self.seen + 1 } else { 0 };
        if self.seen == cursor.repeats {
            self.cursor = None;
        }
        Verdict::Skip
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(time_ns: i64) -> Line<'static> {
        Line { time_ns, is_stderr: false, is_partial: false, text: b"" }
    }

    #[test]
    fn a_read_resumes_after_any_line_although_times_repeat_and_go_back() {
        let times = [10, 20, 20, 20, 19, 30, 5, 6, 40];
        for stored in 0..=times.len() {
            let mut cursor = Cursor::default();
            times[..stored].iter().for_each(|time| cursor.advance(&line(*time)));
            let mut resume = Resume::after(cursor);
            let verdicts = times.map(|time| resume.judge(&line(time)));
            let expected: Vec<_> =
                (0..times.len()).map(|index| if index < stored { Verdict::Skip } else { Verdict::Store }).collect();
            assert_eq!(verdicts.as_slice(), expected, "after {stored}");
        }
    }

    #[test]
    fn a_rotated_log_is_a_gap() {
        let mut cursor = Cursor::default();
        cursor.advance(&line(10));
        let mut resume = Resume::after(cursor);
        assert_eq!([50, 60].map(|time| resume.judge(&line(time))), [Verdict::StoreAfterGap(10), Verdict::Store]);
    }
}
