//! Chooses the segments that a full queue drops before its oldest: those of busy objects and writers.

use super::segment::{FEW_TERMS, Segment, Summary};
use imbl::Vector;
use std::collections::HashMap;
use std::sync::Arc;

/// An object or a writer is busy while it has more than its queue's limit divided by this. With less, a large release
/// would lose its own changes while much older ones stay.
const BUSY_DIVISOR: u64 = 4;

/// What segments are counted together.
#[derive(Clone, Copy)]
pub(super) enum Grouping {
    /// Those with changes to the same few objects.
    Objects,
    /// Those with changes by the same users.
    Writers,
}

impl Grouping {
    fn group(self, summary: &Summary) -> Option<&[u32]> {
        let sources = summary.sources.as_ref()?;
        match self {
            Self::Objects => (summary.terms.len() <= FEW_TERMS).then_some(&*summary.terms),
            Self::Writers => Some(&*sources.users),
        }
    }

    /// The oldest segments of the busy groups, until they make up `excess_bytes` or no group is busy.
    pub fn select(self, segments: &Vector<Arc<Segment>>, limit_bytes: u64, mut excess_bytes: u64) -> Vec<Arc<Segment>> {
        let mut sizes: HashMap<&[u32], u64> = HashMap::new();
        for segment in segments {
            if let Some(group) = self.group(&segment.summary) {
                *sizes.entry(group).or_default() += segment.summary.bytes;
            }
        }
        let mut selected = Vec::new();
        for segment in segments {
            if excess_bytes == 0 {
                break;
            }
            let Some(group) = self.group(&segment.summary) else { continue };
            let rest_bytes = sizes.entry(group).or_default();
            *rest_bytes -= segment.summary.bytes;
            if *rest_bytes > limit_bytes / BUSY_DIVISOR {
                excess_bytes = excess_bytes.saturating_sub(segment.summary.bytes);
                selected.push(segment.clone());
            }
        }
        selected
    }
}
