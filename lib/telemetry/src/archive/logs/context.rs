//! Reads the lines around the matches of a search.

use super::{Block, Line, Source};
use crate::{ContextLine, LogLine, TimeBudget, timestamp};
use std::io;

/// The length at which a context line is cut.
const CONTEXT_LINE_BYTES: usize = 4_096;

/// Adds `width` lines on each side of the matches from `source`. They are visited in order, so a block is mostly read once.
pub(super) fn add(source: &Source, lines: &mut [LogLine], width: u64, budget: &mut TimeBudget<'_>) -> io::Result<()> {
    let mut own: Vec<&mut LogLine> = lines.iter_mut().filter(|line| line.source == source.id()).collect();
    own.sort_by_key(|line| line.number);
    // The context of neighbouring matches can alternate between two blocks.
    let mut blocks = [Block::default(), Block::default()];
    let stored = source.lines();
    for line in own {
        budget.check()?;
        let around = line.number.saturating_sub(width).max(stored.start)..(line.number + width + 1).min(stored.end);
        for number in around {
            let has = |block: &Block| (block.first..block.end()).contains(&number);
            if !blocks.iter().any(has) {
                blocks.swap(0, 1);
                blocks[1] = source.read(number)?.unwrap_or_default();
            }
            let Some(block) = blocks.iter().find(|block| has(block)).filter(|_| number != line.number) else {
                continue;
            };
            let Line { time_ns, text, .. } = block.lines.line((number - block.first) as usize);
            let text = String::from_utf8_lossy(&text[..text.len().min(CONTEXT_LINE_BYTES)]).into_owned();
            let side = if number < line.number { &mut line.before } else { &mut line.after };
            side.push(ContextLine { time: timestamp(time_ns), text });
        }
    }
    Ok(())
}
