//! Exports logs. Each batch takes an equal share from every container that has new lines.

use crate::delivery::Delivery;
use crate::destination::{Destination, Rejected};
use crate::options::Origin;
use crate::progress::{self, Step};
use crate::{elasticsearch, otlp};
use kubus_telemetry::archive::{Block, LogStore, SourceInfo};
use kubus_telemetry::{LogEntry, Severity};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The text and the lines after which a batch is full.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_LINES: usize = 4_000;
/// The most containers in a batch.
const BATCH_SOURCES: usize = 100;
/// The labels of one pod, which the bulk API repeats for each line.
const LABELS_LIMIT: usize = 64;

/// How logs are sent.
#[derive(Clone, Copy, Debug)]
pub enum Protocol {
    /// OTLP over HTTP, as Protocol Buffers.
    Otlp,
    /// The Elasticsearch bulk API.
    Elasticsearch,
}

/// A container with lines in a batch.
#[derive(Default)]
pub(crate) struct Container {
    pub source: String,
    pub info: SourceInfo,
}

impl Container {
    pub fn labels(&self) -> impl Iterator<Item = (&String, &String)> {
        self.info.pod.labels.iter().take(LABELS_LIMIT)
    }
}

/// A line in a batch.
#[derive(Default)]
pub(crate) struct Record {
    /// An index into the batch's containers.
    pub container: usize,
    pub number: u64,
    pub time_ns: i64,
    pub stream: &'static str,
    pub severity: Option<Severity>,
    pub text: String,
}

/// The lines of a batch. Those of one container are consecutive.
#[derive(Default)]
pub(crate) struct Logs {
    pub containers: Vec<Container>,
    pub records: Vec<Record>,
}

impl Logs {
    /// Adds one of `shares` equal shares of a batch, from line `first` on. Returns the number after its last line.
    fn add(&mut self, container: Container, block: &Block, first: u64, shares: usize) -> u64 {
        let start = (first - block.first) as usize;
        let mut end = start;
        let mut bytes = 0;
        while end < block.lines.len().min(start + BATCH_LINES / shares) && bytes < BATCH_BYTES / shares {
            bytes += block.lines.line(end).text.len();
            end += 1;
        }
        let (offset, displayed) = block.lines.displayed_around(start..end);
        let mut severities = vec![None; end - start];
        for entry in LogEntry::group(&displayed) {
            for index in entry.indices().map(|index| offset + index).filter(|index| (start..end).contains(index)) {
                severities[index - start] = entry.severity(&displayed);
            }
        }
        for (index, severity) in (start..end).zip(severities) {
            let line = block.lines.line(index);
            self.records.push(Record {
                container: self.containers.len(),
                number: block.first + index as u64,
                time_ns: line.time_ns,
                stream: line.stream(),
                severity,
                text: String::from_utf8_lossy(line.text).into_owned(),
            });
        }
        self.containers.push(container);
        block.first + end as u64
    }

    /// Moves `position` behind these records.
    fn acknowledge(&self, records: Range<usize>, position: &mut Position) {
        for run in self.records[records].chunk_by(|a, b| a.container == b.container) {
            let source = self.containers[run[0].container].source.clone();
            position.get_or_insert_default().insert(source, run[0].number + run.len() as u64);
        }
    }
}

/// The number of each source's next line; `None` before the first batch, when earlier losses are not the export's.
type Position = Option<BTreeMap<String, u64>>;

/// The export of a node's logs.
pub struct LogExport {
    to: (Protocol, Destination),
    origin: Origin,
    file: PathBuf,
}

impl LogExport {
    /// Its position is kept in `directory`.
    pub fn new(to: (Protocol, Destination), origin: Origin, directory: &Path) -> Self {
        Self { to, origin, file: directory.join("exported-logs.json") }
    }

    /// Runs it until the process ends.
    pub fn spawn(self, store: Arc<LogStore>) {
        let Self { to: (protocol, to), origin, file } = self;
        let mut reader = Reader::default();
        let mut delivery = Delivery::default();
        progress::spawn("logs", (file, to.url.to_string()), move |position: &mut Position, step| {
            let logs = reader.collect(&store, position, step)?;
            let done = |records: Range<usize>, rejected: Rejected| {
                step.add(records.len(), rejected);
                logs.acknowledge(records, position);
            };
            match protocol {
                Protocol::Otlp => delivery.send(&otlp::Request::new(&to, &origin, &logs), done),
                Protocol::Elasticsearch => delivery.send(&elasticsearch::Bulk::new(&to, &origin, &logs), done),
            }
        });
    }
}

#[derive(Default)]
struct Reader {
    /// Selects the source to start with.
    turn: usize,
    /// Where each source ended at the last batch, to count the unsent lines of one that the store forgets.
    ends: BTreeMap<String, u64>,
}

impl Reader {
    /// Reads the next batch. It moves `position` only past lines that are lost.
    fn collect(&mut self, store: &LogStore, position: &mut Position, step: &mut Step) -> io::Result<Logs> {
        let mut before = position.take();
        let position = position.insert(BTreeMap::new());
        let mut behind = Vec::new();
        for source in store.sources() {
            let stored = source.lines();
            let next = before.as_mut().map_or(stored.start, |before| before.remove(source.id()).unwrap_or(0));
            step.dropped += stored.start.saturating_sub(next);
            let next = next.clamp(stored.start, stored.end);
            position.insert(source.id().to_owned(), next);
            self.ends.insert(source.id().to_owned(), stored.end);
            behind.extend((next < stored.end).then_some((source, next, stored.end)));
        }
        for (forgotten, next) in before.unwrap_or_default() {
            step.dropped += self.ends.remove(&forgotten).unwrap_or(0).saturating_sub(next);
        }
        let shares = behind.len().min(BATCH_SOURCES);
        step.has_more = behind.len() > shares;
        let start = self.turn.checked_rem(behind.len()).unwrap_or(0);
        behind.rotate_left(start);
        let mut logs = Logs::default();
        for (source, next, end) in behind.into_iter().take(shares) {
            if logs.records.iter().map(|record| record.text.len()).sum::<usize>() >= BATCH_BYTES {
                step.has_more = true;
                break;
            }
            self.turn += 1;
            // Without a block, the rest is damaged.
            let block = source.read(next)?.unwrap_or(Block { first: end, ..Block::default() });
            let first = block.first.max(next);
            step.dropped += first - next;
            position.insert(source.id().to_owned(), first);
            let container = Container { source: source.id().to_owned(), info: source.info() };
            step.has_more |= logs.add(container, &block, first, shares) < end;
        }
        Ok(logs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_telemetry::archive::{Line, Lines, LogLimits};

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
        let mut reader = Reader::default();
        // Its delivery fails.
        reader.collect(&store, &mut position, &mut Step::default()).expect("read");
        let requests = [(); 3].map(|()| {
            let mut step = Step::default();
            let logs = reader.collect(&store, &mut position, &mut step).expect("read");
            logs.acknowledge(0..logs.records.len(), &mut position);
            let runs = logs.records.chunk_by(|a, b| a.container == b.container);
            (runs.map(|run| (run[0].time_ns, run.len())).collect::<Vec<_>>(), step.has_more)
        });
        assert_eq!(requests, [(vec![(0, 2_000), (0, 2)], true), (vec![(2_000, 3_000)], false), (vec![], false)]);
    }
}
