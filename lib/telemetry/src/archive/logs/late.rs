//! Gives late lines a place in the order that followers read. Pure.
//!
//! A page of `follow` promises that the node will add no line before a certain time: the store's watermark. A line that is
//! older than the watermark when it is stored is ordered at the watermark instead, where no follower has been yet.

use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The most ranges of one source.
const RANGES_LIMIT: usize = 32;

/// Ranges of a source's line numbers, each with the watermark at which it was stored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct LateLines(Vec<(Range<u64>, i64)>);

impl LateLines {
    pub fn add(&mut self, numbers: Range<u64>, watermark_ns: i64) {
        match self.0.last_mut() {
            Some((last, last_ns)) if *last_ns == watermark_ns => last.end = numbers.end,
            _ => self.0.push((numbers, watermark_ns)),
        }
        // A follower that is still there then gets lines twice, but misses none.
        if self.0.len() > RANGES_LIMIT {
            let (oldest, _) = self.0.remove(0);
            self.0[0].0.start = oldest.start;
        }
    }

    /// The latest time at which any of these lines is ordered, if none was written after `time_ns`.
    pub fn page_time(&self, numbers: Range<u64>, time_ns: i64) -> i64 {
        let overlapping = self.0.iter().filter(|(late, _)| late.start < numbers.end && numbers.start < late.end);
        overlapping.fold(time_ns, |latest, (_, watermark_ns)| latest.max(*watermark_ns))
    }
}
