//! Takes back the space that overwritten data still occupies in a Btrfs volume. An extent is freed only when none of its
//! blocks is in use, so the rest of it has to be moved.
//!
//! The kernel moves only an extent that it can merge with the next one, unless it is asked to compress. So the last block
//! of each stretch of data is "compressed" first, which leaves a single block as it is, but in an extent of its own.
//! Otherwise a file that was preallocated and then truncated would keep up to 256 MiB.
//!
//! A volume with a standby always has a snapshot, which keeps the old extents until the next round replaces it. Each step
//! then waits for a round. So the snapshot never keeps much, and the standby never falls far behind.

use super::plan::Facts;
use crate::image::btrfs;
use crate::standby::snapshot_names;
use crate::sync::{flags, walk};
use crate::view::VIEWS;
use crate::volume::Volume;
use rustix::fs::{OFlags, SeekFrom, seek};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Btrfs writes no longer extent. In a small volume, an extent has about a tenth of its length at most.
const EXTENT_LIMIT_BYTES: u64 = 128 << 20;
/// Less waste than this, or than half of the files, is not worth rewriting them.
const TOLERATED_BYTES: u64 = 128 << 20;
/// Smaller files are not worth a commit each. They come last, and so many share a step.
const LARGE_FILE_BYTES: u64 = 1 << 20;
const BATCH_LIMIT: usize = 64;
const BLOCK_BYTES: u64 = 4 << 10;
/// A step with more stretches of data is compressed whole, since each would take a process.
const STRETCH_LIMIT: usize = 16;
/// A pod's `fsync` may have to wait for one step.
const STEP_BYTES: u64 = 16 << 20;
/// The time between two attempts.
const INTERVAL: Duration = Duration::from_secs(15);
/// Each compaction in a row that leaves waste multiplies that time, up to the limit.
const BACKOFF_FACTOR: u32 = 4;
const BACKOFF_LIMIT: Duration = Duration::from_hours(24);
/// How long a step waits for the standby's next round, and how often it looks.
const ROUND_TIMEOUT: Duration = Duration::from_secs(60);
const ROUND_POLL_INTERVAL: Duration = Duration::from_millis(250);

fn wasted_bytes(facts: &Facts) -> u64 {
    facts.usage.data_bytes.saturating_sub(facts.live_bytes)
}

pub fn is_worthwhile(facts: &Facts) -> bool {
    wasted_bytes(facts) > tolerated_bytes(facts)
}

/// Whether the snapshot for a standby that is down costs more than the full copy that it saves.
pub fn is_snapshot_too_costly(facts: &Facts) -> bool {
    wasted_bytes(facts) > 2 * tolerated_bytes(facts)
}

/// Whether a compaction must not wait for its turn or for a round, or the pods' writes would soon fail.
pub fn is_urgent(facts: &Facts) -> bool {
    facts.is_filling_up() && is_snapshot_too_costly(facts)
}

fn tolerated_bytes(facts: &Facts) -> u64 {
    (facts.live_bytes / 2).max(TOLERATED_BYTES)
}

/// Decides when one volume is compacted.
///
/// A compaction may leave waste for good, such as deleted files that are still open, or only because pods wrote beside it.
/// The two look the same, so such waste is tried again, ever more rarely.
#[derive(Debug, Default)]
pub struct Schedule {
    /// The waste that the last compaction has left.
    residue_bytes: u64,
    /// How long the residue alone starts no compaction.
    backoff: Duration,
    attempted_at: Option<Instant>,
    /// See [`Compaction::rewritten_round`].
    pub rewritten_round: Option<String>,
}

impl Schedule {
    pub fn is_due(&mut self, facts: &Facts, now: Instant) -> bool {
        self.residue_bytes = self.residue_bytes.min(wasted_bytes(facts));
        if wasted_bytes(facts) > self.residue_bytes + tolerated_bytes(facts) {
            self.backoff = Duration::ZERO;
        }
        let pause = if is_urgent(facts) { self.backoff } else { self.backoff.max(INTERVAL) };
        is_worthwhile(facts) && self.attempted_at.is_none_or(|time| now - time >= pause)
    }

    pub fn postpone(&mut self, now: Instant) {
        self.attempted_at = Some(now);
    }

    /// Records a compaction that has ended or failed.
    pub fn finish(&mut self, facts: &Facts, now: Instant) {
        let backoff = (self.backoff * BACKOFF_FACTOR).clamp(INTERVAL, BACKOFF_LIMIT);
        *self = Self { attempted_at: Some(now), ..Self::default() };
        if is_worthwhile(facts) {
            self.residue_bytes = wasted_bytes(facts);
            self.backoff = backoff;
        }
    }
}

/// A path for a tool, which no pod can redirect.
fn path_of(file: &File) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()).into()
}

fn btrfs_on(arguments: &[&str], files: &[&File]) -> io::Result<String> {
    let paths: Vec<PathBuf> = files.iter().copied().map(path_of).collect();
    btrfs(arguments, &paths.iter().map(PathBuf::as_path).collect::<Vec<_>>())
}

/// The bytes of each file or tree: all, those that nothing shares, and the shared ones counted once.
fn sharing(files: &[&File]) -> io::Result<Vec<[u64; 3]>> {
    let table = btrfs_on(&["filesystem", "du", "--raw", "--summarize"], files)?;
    let parse = |line: &str| {
        let numbers: Vec<u64> = line.split_whitespace().map_while(|column| column.parse().ok()).collect();
        numbers.try_into().ok()
    };
    let rows: Vec<[u64; 3]> = table.lines().filter_map(parse).collect();
    if rows.len() == files.len() {
        Ok(rows)
    } else {
        Err(io::Error::other(format!("btrfs printed no usage: {table:?}")))
    }
}

/// The files that share no block with a copy. Rewriting the others would take their space twice.
fn exclusive(files: Vec<File>) -> io::Result<Vec<File>> {
    let rows = sharing(&files.iter().collect::<Vec<_>>())?;
    let is_exclusive = |(_, [total, exclusive, _]): &(File, [u64; 3])| total == exclusive;
    Ok(files.into_iter().zip(rows).filter(is_exclusive).map(|(file, _)| file).collect())
}

/// What the files would take more if none shared a block with another. A snapshot does not count.
fn duplicate_bytes(volume: &Volume, files: &File) -> io::Result<u64> {
    // The tool fails if a pod removes a file during its walk, which cannot happen in a view.
    let rows = sharing(&[files]).or_else(|_| {
        let view = volume.view()?;
        sharing(&[&File::open(view.path())?])
    })?;
    Ok(rows.iter().map(|[total, exclusive, shared]| total.saturating_sub(exclusive + shared)).sum())
}

/// Moves every extent in a range of the files, whatever its neighbours are.
fn compress(files: &[&File], start: u64, bytes: u64) -> io::Result<()> {
    flags::keep_compressible(files, || {
        let result = btrfs_on(&["filesystem", "defragment", "-c", &format!("-s{start}"), &format!("-l{bytes}")], files);
        // The tool goes on after a file that it cannot open.
        files.first().map(nix::unistd::syncfs).transpose()?;
        result.map(drop)
    })
}

/// The ends of the stretches of data that begin in a range. It stops once they are too many.
fn stretch_ends(file: &File, range: Range<u64>) -> Vec<u64> {
    let next_end = |offset: u64| {
        let start = seek(file, SeekFrom::Data(offset)).ok().filter(|start| range.contains(start))?;
        seek(file, SeekFrom::Hole(start)).ok()
    };
    std::iter::successors(next_end(range.start), |end| next_end(*end)).take(STRETCH_LIMIT + 1).collect()
}

/// The kernel moves the blocks, which is safe beside the pods' writes and in a crash. `moved_end` is the end of the last
/// stretch whose last block has been moved.
fn move_step(file: &File, start: u64, moved_end: &mut u64) -> io::Result<()> {
    let ends = stretch_ends(file, start.max(*moved_end)..start + STEP_BYTES);
    if ends.len() > STRETCH_LIMIT {
        return compress(&[file], start, STEP_BYTES);
    }
    for end in ends {
        compress(&[file], end.saturating_sub(1) / BLOCK_BYTES * BLOCK_BYTES, BLOCK_BYTES)?;
        *moved_end = end;
    }
    let range = [format!("-s{start}"), format!("-l{STEP_BYTES}"), format!("-t{EXTENT_LIMIT_BYTES}")];
    btrfs_on(&["filesystem", "defragment", "-f", &range[0], &range[1], &range[2]], &[file])?;
    // Only a commit frees the old extents.
    Ok(nix::unistd::syncfs(file)?)
}

/// A compaction gains nothing until it has moved what `file_bytes` use of an extent, and must leave the pods room too.
fn require_room(facts: &Facts, file_bytes: u64) -> io::Result<()> {
    let length = facts.usage.length_bytes;
    let extent_bytes = EXTENT_LIMIT_BYTES.min(length / 10).min(file_bytes);
    if length.saturating_sub(facts.usage.taken_bytes()) < extent_bytes + STEP_BYTES {
        return Err(io::Error::other(
            "the volume is too full to be compacted; expand the claim, or free the node's disk",
        ));
    }
    Ok(())
}

/// Opens the regular files with these lengths, and gives `visit` up to `limit` of them or about one step at a time.
fn in_batches(
    top: &File,
    lengths: Range<u64>,
    limit: usize,
    mut visit: impl FnMut(Vec<File>) -> io::Result<()>,
) -> io::Result<()> {
    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    walk::descend(top, Path::new(""), &mut |parent, _, entry, kind| {
        if kind.is_file()
            && let Some(metadata) = walk::unless_gone(entry.metadata())?
            && lengths.contains(&metadata.len())
            && let Some(file) = walk::open(parent, &entry.file_name(), OFlags::RDONLY)?
            && file.metadata()?.is_file()
        {
            batch.push(file);
            batch_bytes += metadata.len();
        }
        if batch.len() < limit && batch_bytes < STEP_BYTES {
            return Ok(());
        }
        batch_bytes = 0;
        visit(std::mem::take(&mut batch))
    })?;
    if batch.is_empty() { Ok(()) } else { visit(batch) }
}

/// One pass over a volume's files. Its steps fail with `ResourceBusy` while the volume has a view, and with `TimedOut`
/// while its standby is down.
pub struct Compaction {
    files: File,
    /// The standby's snapshot during the last step.
    pub rewritten_round: Option<String>,
    /// What it has rewritten since it last waited for a round.
    unsent_bytes: u64,
    /// Why a file was not rewritten, such as a running program. That does not keep the others from it.
    failure: Option<io::Error>,
}

impl Compaction {
    pub fn begin(files: File, rewritten_round: Option<String>) -> io::Result<Self> {
        let compaction = Self { files, rewritten_round, unsent_bytes: 0, failure: None };
        compaction.require_no_snapshot()?;
        // This also makes Btrfs drop the deleted snapshots, with which the files still share their blocks.
        btrfs(&["filesystem", "sync"], &[&path_of(&compaction.files)])?;
        let has_deleted =
            || btrfs(&["subvolume", "list", "-d"], &[&path_of(&compaction.files)]).map(|list| !list.is_empty());
        if compaction.rounds().is_empty() && has_deleted()? {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        Ok(compaction)
    }

    /// `adjust` runs before each step, and returns the present facts.
    pub fn run(
        &mut self,
        volume: &Volume,
        before: &Facts,
        mut adjust: impl FnMut() -> io::Result<Facts>,
    ) -> io::Result<()> {
        let goal_bytes = tolerated_bytes(before) / 4;
        self.wait_for_round(&mut adjust)?;
        // Beside the standby's snapshot, every file looks shared.
        let may_rewrite_all = !self.rounds().is_empty() && duplicate_bytes(volume, &self.files)? <= goal_bytes;
        let select = |files: Vec<File>| if may_rewrite_all { Ok(files) } else { exclusive(files) };
        let top = self.files.try_clone()?;
        in_batches(&top, LARGE_FILE_BYTES..u64::MAX, 1, |batch| {
            if wasted_bytes(&adjust()?) <= goal_bytes {
                return Ok(());
            }
            select(batch)?.iter().try_for_each(|file| self.rewrite(file, &mut adjust))
        })?;
        if wasted_bytes(&adjust()?) > goal_bytes {
            in_batches(&top, 1..LARGE_FILE_BYTES, BATCH_LIMIT, |batch| {
                if wasted_bytes(&adjust()?) <= goal_bytes {
                    return Ok(());
                }
                self.rewrite_small(&select(batch)?, &mut adjust)
            })?;
        }
        // A new snapshot would have made every file look shared.
        self.require_no_snapshot()?;
        self.failure.take().map_or(Ok(()), Err)
    }

    fn rewrite(&mut self, file: &File, adjust: &mut impl FnMut() -> io::Result<Facts>) -> io::Result<()> {
        let length = file.metadata()?.len();
        let mut offset = 0;
        let mut moved_end = 0;
        while let Some(start) = seek(file, SeekFrom::Data(offset)).ok().filter(|start| *start < length) {
            self.require_no_snapshot()?;
            require_room(&adjust()?, length)?;
            if let Err(error) = move_step(file, start, &mut moved_end) {
                self.failure = Some(error);
                return Ok(());
            }
            offset = start + STEP_BYTES;
            self.count_step(STEP_BYTES.min(length - start), adjust)?;
        }
        Ok(())
    }

    fn rewrite_small(&mut self, files: &[File], adjust: &mut impl FnMut() -> io::Result<Facts>) -> io::Result<()> {
        if files.is_empty() {
            return Ok(());
        }
        let bytes = files.iter().map(|file| Ok(file.metadata()?.len())).sum::<io::Result<u64>>()?;
        self.require_no_snapshot()?;
        require_room(&adjust()?, bytes)?;
        if let Err(error) = compress(&files.iter().collect::<Vec<_>>(), 0, LARGE_FILE_BYTES) {
            self.failure = Some(error);
        }
        self.count_step(bytes, adjust)
    }

    /// Small files share a round.
    fn count_step(&mut self, bytes: u64, adjust: &mut impl FnMut() -> io::Result<Facts>) -> io::Result<()> {
        self.unsent_bytes += bytes;
        if self.unsent_bytes < STEP_BYTES {
            return Ok(());
        }
        self.unsent_bytes = 0;
        self.rewritten_round = self.rounds().into_iter().min();
        self.wait_for_round(adjust)
    }

    /// Waits until the snapshot from before the last step has been replaced.
    fn wait_for_round(&self, adjust: &mut impl FnMut() -> io::Result<Facts>) -> io::Result<()> {
        let began = Instant::now();
        while self.rewritten_round.as_ref().is_some_and(|round| self.rounds().contains(round)) {
            if began.elapsed() > ROUND_TIMEOUT {
                return Err(io::ErrorKind::TimedOut.into());
            }
            std::thread::sleep(ROUND_POLL_INTERVAL);
            adjust()?;
        }
        Ok(())
    }

    fn rounds(&self) -> Vec<String> {
        snapshot_names(&path_of(&self.files).join(".."))
    }

    /// A snapshot would keep every old extent.
    fn require_no_snapshot(&self) -> io::Result<()> {
        let views = path_of(&self.files).join("..").join(VIEWS);
        let has_view = fs::read_dir(views).is_ok_and(|mut entries| entries.next().is_some());
        if has_view { Err(io::ErrorKind::ResourceBusy.into()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::room::plan::Activity;
    use crate::room::usage::Usage;
    use kubus_proto::sized_volumes::Size;

    /// A volume with 1,000 MiB of files, in mebibytes.
    fn facts(data: u64, length: u64) -> Facts {
        let usage = Usage { length_bytes: length << 20, data_bytes: data << 20, ..Usage::default() };
        Facts {
            size: Size::converted(1 << 30),
            usage,
            live_bytes: 1_000 << 20,
            spare_bytes: 0,
            activity: Activity::Idle,
        }
    }

    /// The seconds until waste that a compaction has just left starts another.
    fn pause(schedule: &mut Schedule, data: u64, now: &mut Instant) -> u64 {
        let finished = *now;
        schedule.finish(&facts(data, 4_000), finished);
        while !schedule.is_due(&facts(1_600, 4_000), *now) {
            *now += INTERVAL;
        }
        (*now - finished).as_secs()
    }

    #[test]
    fn remaining_waste_is_retried_with_backoff_until_a_compaction_succeeds() {
        let (mut schedule, mut now) = (Schedule::default(), Instant::now());
        let pauses = [1_600; 9].map(|data| pause(&mut schedule, data, &mut now));
        assert_eq!(pauses, [15, 60, 240, 960, 3_840, 15_360, 61_440, 86_400, 86_400]);
        assert_eq!([1_100, 1_600, 1_600].map(|data| pause(&mut schedule, data, &mut now)), [15, 15, 60]);
    }

    #[test]
    fn further_waste_does_not_wait_for_the_backoff() {
        let (mut schedule, now) = (Schedule::default(), Instant::now());
        assert_eq!([1_500, 1_501].map(|data| schedule.is_due(&facts(data, 4_000), now)), [false, true]);
        schedule.finish(&facts(1_600, 4_000), now);
        schedule.finish(&facts(1_600, 4_000), now);
        let due = [2_100, 2_101].map(|data| schedule.is_due(&facts(data, 4_000), now + INTERVAL));
        assert_eq!(due, [false, true]);
        assert_eq!(pause(&mut schedule, 1_600, &mut Instant::now()), 15, "the backoff starts again");
    }

    #[test]
    fn volume_that_fills_with_waste_is_compacted_without_a_pause() {
        let (mut schedule, now) = (Schedule::default(), Instant::now());
        schedule.postpone(now);
        assert_eq!([2_730, 2_731].map(|data| schedule.is_due(&facts(data, 4_096), now)), [false, true]);
        schedule.finish(&facts(2_731, 4_096), now);
        assert!(!schedule.is_due(&facts(2_731, 4_096), now), "a failure is not repeated at once");
    }

    #[test]
    fn compaction_continues_only_with_room_for_an_extent() {
        assert!(require_room(&facts(1_600, 1_700), u64::MAX).is_err());
        assert!(require_room(&facts(1_600, 1_700), 2 << 20).is_ok(), "a small file needs less");
        let mut roomy = facts(1_600, 1_750);
        assert!(require_room(&roomy, u64::MAX).is_ok());
        roomy.usage.metadata_chunk_bytes = 64 << 20;
        assert!(require_room(&roomy, u64::MAX).is_err());
    }
}
