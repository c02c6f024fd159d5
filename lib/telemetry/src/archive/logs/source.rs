//! The log of one run of one container: a directory with `source.json`, segments and a head.

use super::LogLimits;
use super::block::{self, Block, Header, Span};
use super::cursor::Cursor;
use super::gap::Gap;
use super::late::LateLines;
use super::lines::Lines;
use crate::PodInfo;
use crate::archive::files::{if_exists, lock, numbered, numbers, open_private, read_record, write_record};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

const RECORD: &str = "source.json";
const SEGMENT: &str = "segment";
const HEAD: &str = "head";
/// The unit in which a file takes disk space.
const PAGE_BYTES: u64 = 4096;
/// The space of a source without lines: its directory and its record.
pub(super) const EMPTY_BYTES: u64 = 2 * PAGE_BYTES;
/// The most gaps that a source remembers; further ones are joined with the last.
const GAPS_LIMIT: usize = 16;
pub(super) const DISK_LIMIT: &str = "disk limit";
pub(super) const DAMAGED: &str = "damaged file";
const CUT_SHORT: &str = "removed or unreadable before it was read to the end";

/// Whose log it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceInfo {
    /// The pod.
    pub pod: Arc<PodInfo>,
    /// The container's name.
    pub container: String,
    /// Its restart count.
    pub attempt: u32,
}

/// The content of `source.json`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    info: SourceInfo,
    is_finished: bool,
    gaps: Vec<Gap>,
    late: LateLines,
    /// The restart count of a later run, which has no record of its own if it writes nothing.
    later_attempt: u32,
    /// The number of the next line. This and the cursor count only if no file has a later line.
    end: u64,
    cursor: Cursor,
}

/// A segment or the head.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    pub span: Span,
    bytes: u64,
}

/// The segments hold ascending lines, and the head the ones after them, up to `record.end`.
#[derive(Default)]
struct State {
    record: Record,
    has_directory: bool,
    segments: Vec<Extent>,
    head: Option<Extent>,
    /// The time that its reader had reached, and when.
    progress: Option<(i64, Instant)>,
}

/// A snapshot of a source's state.
pub(super) struct Summary {
    pub info: SourceInfo,
    pub bytes: u64,
    /// The lines that would be dropped first.
    pub oldest: Option<Span>,
    pub head: Option<Span>,
    pub latest_ns: i64,
    /// The highest restart count that it knows of its container.
    pub last_attempt: u32,
    pub is_finished: bool,
    pub progress: Option<(i64, Instant)>,
}

/// The log of one run of one container. It has one writer.
pub struct Source {
    id: String,
    directory: PathBuf,
    state: Mutex<State>,
    /// The store's. It is read with `state` locked, so a search that has raised it sees every append that did not notice.
    watermark: Arc<AtomicI64>,
}

impl Source {
    /// A source that has no files until its first line.
    pub(super) fn new(parent: &Path, id: &str, info: SourceInfo, watermark: Arc<AtomicI64>) -> Self {
        let state = State { record: Record { info, ..Record::default() }, ..State::default() };
        Self { id: id.to_owned(), directory: parent.join(id), state: Mutex::new(state), watermark }
    }

    /// Reads a directory, and repairs what a crash has left; `None` if it has no record.
    pub(super) fn open(parent: &Path, id: &str, watermark: Arc<AtomicI64>) -> io::Result<Option<Self>> {
        let directory = parent.join(id);
        let Some(record) = read_record::<Record>(&directory.join(RECORD))? else { return Ok(None) };
        let mut state = State { record, has_directory: true, ..State::default() };
        let mut heads = numbers(&directory, HEAD)?;
        let head = heads.pop();
        // A head is removed after it was sealed, and before the next one is created, but removals are not synced.
        heads.into_iter().try_for_each(|first| fs::remove_file(numbered(&directory, first, HEAD)))?;
        let segments = numbers(&directory, SEGMENT)?.into_iter().map(|first| (first, SEGMENT));
        for (first, extension) in segments.chain(head.map(|first| (first, HEAD))) {
            let path = numbered(&directory, first, extension);
            let file = File::options().read(true).write(true).open(&path)?;
            // A block whose head still exists may be incomplete.
            let is_valid = |header: &Header| match extension {
                HEAD => header.read(&file, &mut Lines::default()).is_ok(),
                _ => head.is_none_or(|head| header.span.first < head),
            };
            let headers: Vec<Header> = block::headers(&file)?.into_iter().take_while(is_valid).collect();
            let Some((span, last)) = headers.iter().map(|header| header.span).reduce(Span::join).zip(headers.last())
            else {
                fs::remove_file(path)?;
                continue;
            };
            if file.metadata()?.len() > last.end() {
                file.set_len(last.end())?;
            }
            if let Some(previous) =
                state.segments.last().map(|previous| previous.span).filter(|span| span.end() < first)
            {
                state.record.add_gap(previous.latest_ns, span.earliest_ns, DAMAGED);
            }
            if span.end() >= state.record.end {
                (state.record.end, state.record.cursor) = (span.end(), last.cursor);
            }
            let extent = Extent { span, bytes: last.end() };
            match extension {
                HEAD => state.head = Some(extent),
                _ => state.segments.push(extent),
            }
        }
        // A head that lost lines in a power loss cannot be continued without a hole in its numbers.
        if let Some(head) = state.head.filter(|head| head.span.end() < state.record.end) {
            state.record.add_gap(head.span.latest_ns, state.record.cursor.latest_ns, DAMAGED);
            state.record.end = head.span.end();
        }
        Ok(Some(Self { id: id.to_owned(), directory, state: Mutex::new(state), watermark }))
    }

    /// The container's id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Whose log it is.
    pub fn info(&self) -> SourceInfo {
        lock(&self.state).record.info.clone()
    }

    /// The numbers of the lines that it has.
    pub fn lines(&self) -> Range<u64> {
        let state = lock(&self.state);
        state.oldest().map_or(state.record.end, |span| span.first)..state.record.end
    }

    /// Its last line; `None` if the container has exited and all lines are stored.
    pub fn cursor(&self) -> Option<Cursor> {
        let state = lock(&self.state);
        (!state.record.is_finished).then_some(state.record.cursor)
    }

    /// Notes that lines from `time_ns` on are about to be appended, so that `follow` waits for them.
    pub fn expect(&self, time_ns: i64) {
        lock(&self.state).progress = Some((time_ns, Instant::now()));
    }

    /// Records the pod's new labels.
    pub fn relabel(&self, pod: &Arc<PodInfo>) -> io::Result<()> {
        let mut state = lock(&self.state);
        let known = &state.record.info.pod;
        // An orphaned pod is known only by its name.
        if pod.created_ms == 0 || (known.labels == pod.labels && known.workloads == pod.workloads) {
            return Ok(());
        }
        state.record.info.pod = pod.clone();
        self.save(&state)
    }

    /// Records that lines between two times may be missing.
    pub fn add_gap(&self, from_ns: i64, until_ns: i64, reason: &str) -> io::Result<()> {
        let mut state = lock(&self.state);
        let noticed_ns = self.watermark.load(Ordering::SeqCst);
        state.record.insert_gap(Gap { noticed_ns, ..Gap::new(from_ns, until_ns, reason) });
        self.create_directory(&mut state)?;
        self.save(&state)
    }

    /// Records that Docker's log is gone. Unless the source is finished, the end of its log is then a gap.
    pub fn abandon(&self, now_ns: i64) -> io::Result<()> {
        let Some(cursor) = self.cursor() else { return Ok(()) };
        let created_ns = self.info().pod.created_ms.saturating_mul(1_000_000);
        self.add_gap(cursor.latest_ns.max(created_ns).min(now_ns), now_ns, CUT_SHORT)
    }

    /// Notes a new run, if that makes this one its container's previous run or ends that.
    pub fn note_run(&self, run: &SourceInfo) -> io::Result<()> {
        let mut state = lock(&self.state);
        let Record { info, later_attempt, .. } = &mut state.record;
        let is_same = info.pod.uid == run.pod.uid && info.container == run.container;
        if !is_same || run.attempt <= info.attempt.max(*later_attempt) || *later_attempt > info.attempt + 1 {
            return Ok(());
        }
        *later_attempt = run.attempt;
        self.save(&state)
    }

    /// Records that no line will follow.
    pub fn finish(&self) -> io::Result<()> {
        let mut state = lock(&self.state);
        // A finished log gets no gap after a power loss, so its lines must be on the disk.
        if let Some(head) = state.head {
            let file = if_exists(File::open(numbered(&self.directory, head.span.first, HEAD)))?;
            file.as_ref().map_or(Ok(()), File::sync_data)?;
        }
        state.record.is_finished = true;
        // Without a record of a silent pod, the log of an earlier pod with its name would pass for its own.
        let SourceInfo { pod, attempt, .. } = &state.record.info;
        if !state.has_directory && *attempt == 0 && pod.may_reuse_name() {
            state.record.cursor.latest_ns = pod.created_ms.saturating_mul(1_000_000);
            return self.create_directory(&mut state);
        }
        self.save(&state)
    }

    fn save(&self, state: &State) -> io::Result<()> {
        if state.has_directory { write_record(&self.directory.join(RECORD), &state.record) } else { Ok(()) }
    }

    fn create_directory(&self, state: &mut State) -> io::Result<()> {
        if !state.has_directory {
            fs::create_dir_all(&self.directory)?;
            write_record(&self.directory.join(RECORD), &state.record)?;
            state.has_directory = true;
        }
        Ok(())
    }

    pub(super) fn head_bytes(&self) -> u64 {
        lock(&self.state).head.map_or(0, |head| head.bytes)
    }

    /// Appends to the head. After an error, none of the lines is stored.
    pub(super) fn append(&self, lines: Lines) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        let mut state = lock(&self.state);
        let watermark_ns = self.watermark.load(Ordering::SeqCst);
        if lines.iter().any(|line| line.time_ns < watermark_ns) {
            let first = state.record.end;
            state.record.late.add(first..first + lines.len() as u64, watermark_ns);
            self.save(&state)?;
        }
        self.create_directory(&mut state)?;
        let (mut cursor, block) = (state.record.cursor, Block { first: state.record.end, lines });
        block.lines.iter().for_each(|line| cursor.advance(&line));
        let (head, _) = self.write(state.head, HEAD, block::encode(&block, cursor, false)?)?;
        (state.head, state.record.end, state.record.cursor) = (Some(head), block.end(), cursor);
        state.progress = Some((cursor.time_ns.saturating_add(1), Instant::now()));
        Ok(())
    }

    /// Writes a block behind `extent`, over whatever a failed write has left there, or else to a new file.
    fn write(
        &self,
        extent: Option<Extent>,
        extension: &str,
        (span, block): (Span, Vec<u8>),
    ) -> io::Result<(Extent, File)> {
        let (span, offset) = extent.map_or((span, 0), |extent| (extent.span.join(span), extent.bytes));
        let path = numbered(&self.directory, span.first, extension);
        let file = open_private(&path)?;
        file.write_all_at(&block, offset)?;
        Ok((Extent { span, bytes: offset + block.len() as u64 }, file))
    }

    /// Compresses the head into a segment.
    pub(super) fn seal(&self, limits: &LogLimits) -> io::Result<()> {
        let mut state = lock(&self.state);
        let Some(head) = state.head else { return Ok(()) };
        match self.read_head(head, head.span.first) {
            Ok(block) => {
                let has_room = |last: &Extent| {
                    let duration_ns = head.span.latest_ns.saturating_sub(last.span.earliest_ns);
                    last.bytes < limits.segment_bytes() && duration_ns < limits.segment_ns()
                };
                let last = state.segments.last().copied().filter(has_room);
                let (segment, file) = self.write(last, SEGMENT, block::encode(&block, state.record.cursor, true)?)?;
                file.sync_data()?;
                state.segments.pop_if(|_| last.is_some());
                state.segments.push(segment);
            }
            Err(error) if is_lost(&error) => state.record.add_gap(head.span.earliest_ns, head.span.latest_ns, DAMAGED),
            Err(error) => return Err(error),
        }
        state.head = None;
        if_exists(fs::remove_file(numbered(&self.directory, head.span.first, HEAD))).map(drop)
    }

    /// Removes its oldest file. With a reason, its range is remembered.
    pub(super) fn drop_oldest(&self, reason: Option<&str>) -> io::Result<()> {
        let mut state = lock(&self.state);
        let Some(span) = state.oldest() else { return Ok(()) };
        let extension = if state.segments.is_empty() { HEAD } else { SEGMENT };
        // First, since a full disk has no room for the record.
        if_exists(fs::remove_file(numbered(&self.directory, span.first, extension)))?;
        match extension {
            HEAD => state.head = None,
            _ => drop(state.segments.drain(..1)),
        }
        if let Some(reason) = reason {
            let noticed_ns = state.record.late.page_time(span.first..span.end(), span.latest_ns);
            state.record.insert_gap(Gap { noticed_ns, ..Gap::new(span.earliest_ns, span.latest_ns, reason) });
        }
        self.save(&state)
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        if_exists(fs::remove_dir_all(&self.directory)).map(drop)
    }

    pub(super) fn summary(&self) -> Summary {
        let state = lock(&self.state);
        let files = state.segments.iter().chain(&state.head).map(|extent| extent.bytes.next_multiple_of(PAGE_BYTES));
        Summary {
            info: state.record.info.clone(),
            bytes: if state.has_directory { EMPTY_BYTES + files.sum::<u64>() } else { 0 },
            oldest: state.oldest(),
            head: state.head.map(|head| head.span),
            latest_ns: state.record.gaps.iter().map(|gap| gap.until_ns).fold(state.record.cursor.latest_ns, i64::max),
            last_attempt: state.record.later_attempt.max(state.record.info.attempt),
            is_finished: state.record.is_finished,
            progress: state.progress,
        }
    }

    pub(super) fn gaps(&self) -> Vec<Gap> {
        lock(&self.state).record.gaps.clone()
    }

    /// Its segments, its head, and which of their lines were late.
    pub(super) fn extents(&self) -> (Vec<Span>, Option<Span>, LateLines) {
        let state = lock(&self.state);
        (
            state.segments.iter().map(|segment| segment.span).collect(),
            state.head.map(|head| head.span),
            state.record.late.clone(),
        )
    }

    /// Opens a segment; `None` if it was dropped meanwhile.
    pub(super) fn segment(&self, first: u64) -> io::Result<Option<File>> {
        if_exists(File::open(numbered(&self.directory, first, SEGMENT)))
    }

    fn read_head(&self, head: Extent, from: u64) -> io::Result<Block> {
        let file = File::open(numbered(&self.directory, head.span.first, HEAD))?;
        let is_wanted = |header: &Header| header.span.end() > from && header.end() <= head.bytes;
        let mut lines = Lines::default();
        let headers: Vec<Header> = block::headers(&file)?.into_iter().filter(is_wanted).collect();
        headers.iter().try_for_each(|header| header.read(&file, &mut lines))?;
        let first = headers.first().ok_or(ErrorKind::UnexpectedEof)?.span.first;
        Ok(Block { first, lines })
    }

    /// Reads the block with line `from`, or else the next one that is readable; `None` at the end.
    pub fn read(&self, from: u64) -> io::Result<Option<Block>> {
        let state = lock(&self.state);
        for segment in state.segments.iter().filter(|segment| segment.span.end() > from) {
            let Some(file) = self.segment(segment.span.first)? else { continue };
            for header in block::headers(&file)?.iter().filter(|header| header.span.end() > from) {
                let mut lines = Lines::default();
                match header.read(&file, &mut lines) {
                    Err(error) if is_lost(&error) => {}
                    result => return result.map(|()| Some(Block { first: header.span.first, lines })),
                }
            }
        }
        match state.head.filter(|head| head.span.end() > from).map(|head| self.read_head(head, from)) {
            Some(Err(error)) if is_lost(&error) => Ok(None),
            result => result.transpose(),
        }
    }
}

/// Whether a file was damaged or removed by something else, so that a retry cannot help.
pub(super) fn is_lost(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof | ErrorKind::NotFound)
}

impl State {
    fn oldest(&self) -> Option<Span> {
        self.segments.first().or(self.head.as_ref()).map(|extent| extent.span)
    }
}

impl Record {
    fn add_gap(&mut self, from_ns: i64, until_ns: i64, reason: &str) {
        self.insert_gap(Gap::new(from_ns, until_ns, reason));
    }

    fn insert_gap(&mut self, new: Gap) {
        // The disk limit drops a log from its start, so its gaps are contiguous.
        let always_joins = self.gaps.len() >= GAPS_LIMIT || new.reason == DISK_LIMIT;
        match self.gaps.iter_mut().rfind(|gap| gap.reason == new.reason && (always_joins || gap.from_ns == new.from_ns))
        {
            Some(gap) => {
                gap.from_ns = gap.from_ns.min(new.from_ns);
                gap.until_ns = gap.until_ns.max(new.until_ns);
                gap.noticed_ns = gap.noticed_ns.max(new.noticed_ns);
            }
            None => self.gaps.push(new),
        }
    }
}
