//! Exports logs. Each request takes an equal share from every container that has new lines.

use crate::destination::{Destination, Retry};
use crate::progress::{self, Step};
use crate::{elasticsearch, otlp};
use kubus_archive::internal::{Lines, LogStore, SourceInfo};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The text and the lines after which a request is full.
const REQUEST_BYTES: usize = 1 << 20;
const REQUEST_LINES: usize = 4_000;
/// The most containers in a request.
const REQUEST_SOURCES: usize = 100;

/// How logs are sent.
#[derive(Clone, Copy, Debug)]
pub enum Protocol {
    /// OTLP over HTTP, as Protocol Buffers.
    Otlp,
    /// The Elasticsearch bulk API.
    Elasticsearch,
}

/// Consecutive lines of one container.
pub(crate) struct Chunk {
    pub source: String,
    pub info: SourceInfo,
    /// The number of the first line.
    pub first: u64,
    pub lines: Lines,
}

/// The number of each source's next line; `None` before the first request, when earlier losses are not the export's.
type Position = Option<BTreeMap<String, u64>>;

/// The export of a node's logs.
pub struct LogExport {
    to: (Protocol, Destination),
    node: String,
    file: PathBuf,
}

impl LogExport {
    /// Its position is kept in `directory`.
    pub fn new(to: (Protocol, Destination), node: &str, directory: &Path) -> Self {
        Self { to, node: node.to_owned(), file: directory.join("exported-logs.json") }
    }

    /// Runs it until the process ends.
    pub fn spawn(self, store: Arc<LogStore>) {
        let (Self { to: (protocol, destination), node, file }, mut turn) = (self, 0);
        progress::spawn("logs", (file, destination.url.to_string()), move |position: &mut Position| {
            turn += REQUEST_SOURCES;
            let (chunks, mut step) = collect(&store, position, turn)?;
            if step.count > 0 {
                step.rejected = match protocol {
                    Protocol::Otlp => otlp::send(&destination, &node, &chunks, step.count),
                    Protocol::Elasticsearch => elasticsearch::send(&destination, &node, &chunks, step.count),
                }?;
            }
            Ok::<_, Retry>(step)
        });
    }
}

/// Reads the next request's lines, and moves `position` behind them. `turn` selects the source to start with.
fn collect(store: &LogStore, position: &mut Position, turn: usize) -> io::Result<(Vec<Chunk>, Step)> {
    let (before, mut step, mut behind) = (position.take(), Step::default(), Vec::new());
    let position = position.insert(BTreeMap::new());
    for source in store.sources() {
        let stored = source.lines();
        let next = before.as_ref().map_or(stored.start, |before| before.get(source.id()).copied().unwrap_or(0));
        step.dropped += stored.start.saturating_sub(next);
        let next = next.clamp(stored.start, stored.end);
        position.insert(source.id().to_owned(), next);
        behind.extend((next < stored.end).then_some((source, next, stored.end)));
    }
    let (shares, mut bytes, mut chunks) = (behind.len().min(REQUEST_SOURCES), 0, Vec::new());
    step.has_more = behind.len() > shares;
    let start = turn.checked_rem(behind.len()).unwrap_or(0);
    behind.rotate_left(start);
    for (source, next, end) in behind.into_iter().take(shares) {
        if bytes >= REQUEST_BYTES {
            step.has_more = true;
            break;
        }
        // Without a block, the rest is damaged.
        let block = source.read(next)?;
        let (first, mut lines) = (block.as_ref().map_or(end, |block| block.first.max(next)), Lines::default());
        let unsent = block.iter().flat_map(|block| block.lines.iter().skip((first - block.first) as usize));
        for line in unsent.take(REQUEST_LINES / shares) {
            lines.push(line);
            if lines.bytes() >= REQUEST_BYTES / shares {
                break;
            }
        }
        let after = first + lines.len() as u64;
        (step.count, step.dropped, bytes) =
            (step.count + lines.len(), step.dropped + first - next, bytes + lines.bytes());
        step.has_more |= after < end;
        position.insert(source.id().to_owned(), after);
        chunks.push(Chunk { source: source.id().to_owned(), info: source.info(), first, lines });
    }
    Ok((chunks, step))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_archive::internal::{Line, LogLimits};

    #[test]
    fn a_backlog_is_sent_once_and_does_not_hold_up_a_quiet_container() {
        let directory = tempfile::tempdir().expect("a directory");
        let limits = LogLimits { retention: std::time::Duration::from_secs(60), disk_bytes: 1 << 30 };
        let store = LogStore::open(directory.path(), limits).expect("a store");
        for (id, count) in [("noisy", 5_000), ("quiet", 2)] {
            let mut lines = Lines::default();
            (0..count)
                .for_each(|time_ns| lines.push(Line { time_ns, is_stderr: false, is_partial: false, text: b"x" }));
            store.append(&store.source(id, SourceInfo::default()), lines).expect("appended");
        }
        let mut position = None;
        let requests = [0; 3].map(|turn| {
            let (chunks, step) = collect(&store, &mut position, turn).expect("read");
            (
                chunks.iter().map(|chunk| (chunk.lines.line(0).time_ns, chunk.lines.len())).collect::<Vec<_>>(),
                step.has_more,
            )
        });
        assert_eq!(requests, [(vec![(0, 2_000), (0, 2)], true), (vec![(2_000, 3_000)], false), (vec![], false)]);
    }
}
