//! The logs of a node's containers, compressed and indexed, within a time and a disk limit.

mod block;
mod context;
mod cursor;
mod gap;
mod index;
mod late;
mod lines;
mod retention;
mod search;
mod source;
#[cfg(test)]
mod tests;

pub use block::Block;
pub use cursor::{Cursor, Resume, Verdict};
pub use lines::{Line, Lines};
pub use source::{Source, SourceInfo};

use crate::archive::files::{create_private_directory, lock, read_record, write_record};
use crate::{displayed, resembles_trace};
use source::{DISK_LIMIT, EMPTY_BYTES, Summary};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The file with the ID of the boot in which the store was last opened.
const BOOT: &str = "boot.json";
const HOST_STOPPED: &str = "possibly lost when the host stopped";
/// The size at which a head is compressed.
const BLOCK_BYTES: u64 = 1 << 20;
/// How much larger it may get while a stack trace goes on.
const TRACE_BYTES: u64 = 128 << 10;
/// The age at which it is compressed anyway.
const HEAD_AGE_NS: i64 = 3_600 * 1_000_000_000;
/// Logs are dropped in segments of at most this size, and at most this share of the limits.
const SEGMENT_BYTES: u64 = 8 << 20;
const SEGMENT_SHARE: u64 = 64;
const SEGMENT_TIME_SHARE: i64 = 14;
/// The most sources. Each takes about a kilobyte of memory.
const SOURCES_LIMIT: u64 = 5_000;
/// Sources without lines take at most this share of the disk limit.
const RECORDS_SHARE: u64 = 4;
/// The length of a container id that names its source.
const ID_CHARACTERS: usize = 24;
/// A time that is further ahead comes from a wrong clock.
const CLOCK_SLACK_NS: i64 = 10_000_000_000;
const FORGOTTEN: &str = "forgotten.json";

/// What a node keeps.
#[derive(Clone, Copy, Debug)]
pub struct LogLimits {
    /// For how long.
    pub retention: Duration,
    /// In how much disk space. Each running container may exceed it by one uncompressed block.
    pub disk_bytes: u64,
}

impl LogLimits {
    fn retention_ns(&self) -> i64 {
        i64::try_from(self.retention.as_nanos()).unwrap_or(i64::MAX)
    }

    fn segment_bytes(&self) -> u64 {
        (self.disk_bytes / SEGMENT_SHARE).clamp(1, SEGMENT_BYTES)
    }

    fn segment_ns(&self) -> i64 {
        self.retention_ns() / SEGMENT_TIME_SHARE
    }
}

/// The stored logs of one node.
pub struct LogStore {
    directory: PathBuf,
    limits: LogLimits,
    sources: Mutex<BTreeMap<String, Arc<Source>>>,
    /// For each namespace, the time range of the sources that were removed before their time.
    forgotten: Mutex<BTreeMap<String, (i64, i64)>>,
    /// Held while a head is compressed or space is freed, which limits their memory.
    upkeep: Mutex<()>,
    /// The latest time that a follower may have reached; see [`late`].
    watermark: Arc<AtomicI64>,
}

impl LogStore {
    /// Opens or creates the store in `directory`.
    pub fn open(directory: &Path, limits: LogLimits) -> io::Result<Self> {
        create_private_directory(directory)?;
        let mut sources = BTreeMap::new();
        let watermark = Arc::new(AtomicI64::new(i64::MIN));
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                let id = entry.file_name().to_string_lossy().into_owned();
                match Source::open(directory, &id, watermark.clone())? {
                    Some(source) => drop(sources.insert(id, Arc::new(source))),
                    // Nobody could be authorized to read it.
                    None => std::fs::remove_dir_all(entry.path())?,
                }
            }
        }
        let forgotten = Mutex::new(read_record(&directory.join(FORGOTTEN))?.unwrap_or_default());
        Ok(Self {
            directory: directory.to_owned(),
            limits,
            sources: Mutex::new(sources),
            forgotten,
            upkeep: Mutex::new(()),
            watermark,
        })
    }

    /// After a reboot, records a gap at the end of each unfinished log: its last lines may never have reached the disk.
    pub fn note_boot(&self, boot_id: &str, now_ns: i64) -> io::Result<()> {
        let path = self.directory.join(BOOT);
        match read_record::<String>(&path)? {
            Some(earlier) if earlier == boot_id => return Ok(()),
            Some(_) => {}
            None => return write_record(&path, &boot_id),
        }
        for source in self.sources() {
            let Some(cursor) = source.cursor() else { continue };
            // A container does not outlive a boot. A longer gap would keep its log from expiring.
            if source.gaps().iter().all(|gap| gap.reason != HOST_STOPPED) {
                let created_ns = source.info().pod.created_ms.saturating_mul(1_000_000);
                source.add_gap(cursor.latest_ns.max(created_ns).min(now_ns), now_ns, HOST_STOPPED)?;
            }
        }
        write_record(&path, &boot_id)
    }

    /// The time before which lines are not kept.
    pub fn horizon_ns(&self, now_ns: i64) -> i64 {
        now_ns.saturating_sub(self.limits.retention_ns())
    }

    /// The source of a container. It is not forgotten while the caller holds it.
    pub fn source(&self, container_id: &str, info: SourceInfo) -> Arc<Source> {
        let create = |id: &String| Arc::new(Source::new(&self.directory, id, info, self.watermark.clone()));
        lock(&self.sources).entry(source_id(container_id)).or_insert_with_key(create).clone()
    }

    /// The source of a container, if it has one.
    pub fn find(&self, container_id: &str) -> Option<Arc<Source>> {
        lock(&self.sources).get(&source_id(container_id)).cloned()
    }

    /// Notes that followers may have read everything before `time_ns`.
    pub fn raise_watermark(&self, time_ns: i64) {
        self.watermark.fetch_max(time_ns, Ordering::SeqCst);
    }

    /// After the clock was set back, a watermark in the future would hold back every new line.
    fn correct_watermark(&self, now_ns: i64) {
        if self.watermark.load(Ordering::SeqCst) > now_ns.saturating_add(CLOCK_SLACK_NS) {
            self.watermark.store(now_ns, Ordering::SeqCst);
        }
    }

    /// All sources.
    pub fn sources(&self) -> Vec<Arc<Source>> {
        lock(&self.sources).values().cloned().collect()
    }

    /// Appends lines to a source. After an error, its cursor tells which of them are stored.
    pub fn append(&self, source: &Source, mut lines: Lines) -> io::Result<()> {
        let bytes = source.head_bytes() + lines.bytes() as u64;
        if bytes < BLOCK_BYTES {
            return source.append(lines);
        }
        // A search reads each block on its own, so the last entry, which may go on, starts the next block.
        let last_entry = lines.iter().rposition(|line| !resembles_trace(&displayed(line.text)));
        let Some(cut) = last_entry.or((bytes >= BLOCK_BYTES + TRACE_BYTES).then_some(lines.len())) else {
            return source.append(lines);
        };
        let rest = lines.split_off(cut);
        source.append(lines)?;
        let _upkeep = lock(&self.upkeep);
        source.seal(&self.limits)?;
        source.append(rest)?;
        self.free_space()
    }

    /// The disk space in use.
    pub fn disk_bytes(&self) -> u64 {
        self.sources().iter().map(|source| source.summary().bytes).sum()
    }

    /// Compresses idle heads, and drops what is beyond the limits.
    pub fn maintain(&self, now_ns: i64) -> io::Result<()> {
        self.correct_watermark(now_ns);
        let horizon_ns = self.horizon_ns(now_ns);
        let sealed_ns = now_ns.saturating_sub(HEAD_AGE_NS.min(self.limits.segment_ns()));
        // Freeing space must go on if the disk is too full for something else.
        let mut result = Ok(());
        for source in self.sources() {
            let _upkeep = lock(&self.upkeep);
            let maintain = || {
                while source.summary().oldest.is_some_and(|oldest| oldest.latest_ns < horizon_ns) {
                    source.drop_oldest(None)?;
                }
                let Summary { head, is_finished, .. } = source.summary();
                let is_due = head.is_some_and(|head| is_finished || head.earliest_ns < sealed_ns);
                if is_due { source.seal(&self.limits) } else { Ok(()) }
            };
            result = result.and(maintain());
        }
        let _upkeep = lock(&self.upkeep);
        result.and(self.forget(horizon_ns)).and(self.free_space())
    }

    fn free_space(&self) -> io::Result<()> {
        let sources = self.sources();
        let mut summaries: Vec<Summary> = sources.iter().map(|source| source.summary()).collect();
        while summaries.iter().map(|summary| summary.bytes).sum::<u64>() > self.limits.disk_bytes
            && let Some(index) = retention::next_to_shrink(&summaries, self.limits.segment_bytes())
        {
            // Compression may be enough.
            let is_only_head = summaries[index].oldest == summaries[index].head;
            if !is_only_head || sources[index].seal(&self.limits).is_err() {
                sources[index].drop_oldest(Some(DISK_LIMIT))?;
            }
            summaries[index] = sources[index].summary();
        }
        Ok(())
    }

    /// Removes the sources that have expired or are too many.
    fn forget(&self, horizon_ns: i64) -> io::Result<()> {
        let (mut sources, mut forgotten) = (lock(&self.sources), lock(&self.forgotten));
        let before = forgotten.clone();
        forgotten.retain(|_, (_, until_ns)| *until_ns >= horizon_ns);
        let is_unused = |source: &Arc<Source>| Arc::strong_count(source) == 1;
        let is_expired =
            |_: &String, source: &mut Arc<Source>| is_unused(source) && source.summary().latest_ns < horizon_ns;
        let mut removed: Vec<Arc<Source>> = sources.extract_if(.., is_expired).map(|(_, source)| source).collect();
        let limit = SOURCES_LIMIT.min(self.limits.disk_bytes / RECORDS_SHARE / EMPTY_BYTES) as usize;
        let (mut ids, mut summaries): (Vec<String>, Vec<Summary>) = (Vec::new(), Vec::new());
        if sources.len() > limit {
            (ids, summaries) = sources.iter().map(|(id, source)| (id.clone(), source.summary())).unzip();
        }
        while ids.len() > limit
            && let Some(index) =
                retention::next_to_forget(&summaries, |index| sources.get(&ids[index]).is_some_and(is_unused))
        {
            let Summary { info, oldest, latest_ns, .. } = summaries.swap_remove(index);
            let from_ns = oldest.map_or(latest_ns, |span| span.earliest_ns);
            let range = forgotten.entry(info.pod.namespace.clone()).or_insert((from_ns, latest_ns));
            *range = (range.0.min(from_ns), range.1.max(latest_ns));
            removed.extend(sources.remove(&ids.swap_remove(index)));
        }
        removed.iter().try_for_each(|source| source.remove())?;
        if *forgotten == before { Ok(()) } else { write_record(&self.directory.join(FORGOTTEN), &*forgotten) }
    }
}

fn source_id(container_id: &str) -> String {
    container_id.chars().filter(char::is_ascii_alphanumeric).take(ID_CHARACTERS).collect()
}
