//! The last bytes that one side of a transfer has sent, which the other side may not have received. No I/O.

use bytes::Bytes;
use kubus_proto::stream::{FRAME_BYTES, WINDOW_FRAMES};
use std::collections::VecDeque;

/// A sender is at most one window and one frame ahead of the reader.
const LIMIT_BYTES: u64 = 2 * WINDOW_FRAMES as u64 * FRAME_BYTES as u64;

/// `parts` are the bytes from offset `start` up to offset `end`.
#[derive(Default)]
pub struct Replay {
    parts: VecDeque<Bytes>,
    start: u64,
    end: u64,
}

impl Replay {
    pub fn push(&mut self, part: Bytes) {
        self.end += part.len() as u64;
        self.parts.push_back(part);
        while self.end - self.start > LIMIT_BYTES
            && let Some(oldest) = self.parts.pop_front()
        {
            self.start += oldest.len() as u64;
        }
    }

    /// Everything from `offset` on, if that is still kept.
    pub fn since(&self, offset: u64) -> Option<Vec<Bytes>> {
        let mut skipped = (self.start..=self.end).contains(&offset).then(|| (offset - self.start) as usize)?;
        let mut parts = Vec::new();
        for part in &self.parts {
            if skipped < part.len() {
                parts.push(part.slice(skipped..));
            }
            skipped = skipped.saturating_sub(part.len());
        }
        Some(parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_starts_at_any_kept_offset() {
        let mut replay = Replay::default();
        ["abc", "d", "efg"].into_iter().for_each(|part| replay.push(part.into()));
        for offset in 0..=7 {
            assert_eq!(replay.since(offset as u64).expect("kept").concat(), b"abcdefg"[offset..]);
        }
        assert_eq!(replay.since(8), None);
    }

    #[test]
    fn replay_keeps_more_than_a_window_and_no_more_than_its_limit() {
        let mut replay = Replay::default();
        (0..3 * WINDOW_FRAMES).for_each(|_| replay.push(vec![0; FRAME_BYTES].into()));
        assert!(replay.since(replay.end - LIMIT_BYTES).is_some());
        assert_eq!(replay.since(replay.end - LIMIT_BYTES - 1), None);
    }
}
