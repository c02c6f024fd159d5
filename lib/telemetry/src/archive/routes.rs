//! The requests that a host's Ingress controller has served, in two files for each hour, as for usage.
//!
//! The controller appends to the `.fine` file. The node agent creates the directory, writes the `.coarse` files, removes
//! old ones and serves queries. A frame is its length, checksum and time, and then compressed MessagePack. Frames are
//! self-contained, so the frequent queries of the last minutes seek past the rest of the hour.

use crate::archive::files::{damaged, if_exists, numbered, numbers, replace};
use crate::archive::usage::{COARSE, FINE, HOUR_MS, hour_of, maintain_hours};
use crate::{COARSE_STEP_MS, MergedRoutes, NodeError, RouteCounts, RouteKey, RoutePoint, RouteQuery, RouteSeries};
use kubus_proto::{codec, typed};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const ZSTD_LEVEL: i32 = 3;
const HEADER_BYTES: u64 = 16;
/// The size of a `.fine` file beyond which windows are refused.
const FILE_LIMIT_BYTES: u64 = 64 << 20;
/// The `.fine` files that may pile up while no agent removes them.
const FINE_FILES_LIMIT: usize = 24;
/// How long after its end an hour may still get its last window.
const SETTLE_MS: i64 = 60_000;

type Rows = Vec<(RouteKey, RouteCounts)>;

fn frame(at_ms: i64, rows: &Rows) -> io::Result<Vec<u8>> {
    let payload = zstd::bulk::compress(&codec::encode(rows).map_err(damaged)?, ZSTD_LEVEL)?;
    let length = (payload.len() as u32).to_le_bytes();
    Ok([&length[..], &crc32fast::hash(&payload).to_le_bytes(), &at_ms.to_le_bytes(), &payload].concat())
}

/// The times and payloads of a file's frames in a range, up to the first that is damaged or still being written.
struct Frames {
    reader: BufReader<File>,
    range: Range<i64>,
}

impl Frames {
    fn open(path: &Path, range: Range<i64>) -> io::Result<Self> {
        Ok(Self { reader: BufReader::new(File::open(path)?), range })
    }

    fn field<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.reader.read_exact(&mut bytes).ok().map(|()| bytes)
    }

    fn decoded(self) -> impl Iterator<Item = (i64, Rows)> {
        self.map_while(|(at_ms, payload)| {
            Some((at_ms, typed::decode(&zstd::stream::decode_all(&*payload).ok()?).ok()?))
        })
    }
}

impl Iterator for Frames {
    type Item = (i64, Vec<u8>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let length = u32::from_le_bytes(self.field()?);
            let checksum = u32::from_le_bytes(self.field()?);
            let at_ms = i64::from_le_bytes(self.field()?);
            // A power loss may leave zeros, which are their own checksum.
            if !(1..FILE_LIMIT_BYTES).contains(&length.into()) {
                return None;
            }
            if self.range.contains(&at_ms) {
                let mut payload = vec![0; length as usize];
                self.reader.read_exact(&mut payload).ok()?;
                return (crc32fast::hash(&payload) == checksum).then_some((at_ms, payload));
            }
            self.reader.seek_relative(length.into()).ok()?;
        }
    }
}

/// The Ingress controller's side of the store.
pub struct RouteWriter {
    directory: PathBuf,
    /// The hour and the size of the file after the last successful write.
    written: Option<(u64, u64)>,
}

impl RouteWriter {
    /// A writer to the directory of a [`RouteStore`].
    pub fn new(directory: PathBuf) -> Self {
        Self { directory, written: None }
    }

    /// Stores the window that began at `at_ms`, unless the node keeps no usage and so has no directory for it.
    pub fn append(&mut self, at_ms: i64, rows: &Rows) -> io::Result<()> {
        let hour = hour_of(at_ms);
        let path = numbered(&self.directory, hour, FINE);
        if !path.exists() {
            let Some(hours) = if_exists(numbers(&self.directory, FINE))? else { return Ok(()) };
            if hours.len() >= FINE_FILES_LIMIT {
                return Err(io::Error::other("old files are not being removed; start this host's node agent"));
            }
        }
        let file = File::options().write(true).create(true).truncate(false).open(&path)?;
        let mut size = file.metadata()?.len();
        if self.written != Some((hour, size)) {
            size = Frames::open(&path, 0..i64::MAX)?.map(|(_, payload)| HEADER_BYTES + payload.len() as u64).sum();
            file.set_len(size)?;
            self.written = Some((hour, size));
        }
        if size >= FILE_LIMIT_BYTES {
            return Err(io::Error::other(format!("this hour's counts exceed {FILE_LIMIT_BYTES} bytes")));
        }
        let frame = frame(at_ms, rows)?;
        file.write_all_at(&frame, size)?;
        self.written = Some((hour, size + frame.len() as u64));
        Ok(())
    }
}

/// The node agent's side of the store.
pub struct RouteStore {
    directory: PathBuf,
    retention_ms: i64,
}

impl RouteStore {
    /// A store in `directory`, which [`Self::maintain`] creates.
    pub fn new(directory: PathBuf, retention: Duration) -> Self {
        Self { directory, retention_ms: i64::try_from(retention.as_millis()).unwrap_or(i64::MAX) }
    }

    /// Downsamples and removes earlier hours.
    pub fn maintain(&self, now_ms: i64) -> io::Result<()> {
        std::fs::create_dir_all(&self.directory)?;
        maintain_hours(&self.directory, now_ms - SETTLE_MS, self.retention_ms, &|hour, coarse| {
            let fine = numbered(&self.directory, hour, FINE);
            let start = hour.cast_signed() * HOUR_MS;
            let mut bytes = Vec::new();
            for step in (start..start + HOUR_MS).step_by(COARSE_STEP_MS as usize) {
                let mut sums: BTreeMap<RouteKey, RouteCounts> = BTreeMap::new();
                for (key, counts) in
                    Frames::open(&fine, step..step + COARSE_STEP_MS)?.decoded().flat_map(|(_, rows)| rows)
                {
                    sums.entry(key).or_default().add(&counts);
                }
                bytes.extend(frame(step, &sums.into_iter().collect())?);
            }
            replace(coarse, &bytes)
        })
    }

    /// Returns this node's series.
    pub fn query(&self, query: &RouteQuery, deadline: Instant) -> Result<Vec<RouteSeries>, NodeError> {
        let unreadable = |error| NodeError::Failed(format!("it cannot read its requests: {error}"));
        let range = query.since_ms.max(query.visible_from_ms)..query.until_ms;
        let mut files = BTreeMap::new();
        for extension in [FINE, COARSE] {
            for hour in if_exists(numbers(&self.directory, extension)).map_err(unreadable)?.unwrap_or_default() {
                // The hours at the ends of the range need the exact times.
                let is_inside = hour_of(range.start) < hour && hour < hour_of(range.end);
                if is_inside && query.step_ms >= COARSE_STEP_MS || !files.contains_key(&hour) {
                    files.insert(hour, numbered(&self.directory, hour, extension));
                }
            }
        }
        files.retain(|hour, _| (hour_of(range.start)..=hour_of(range.end)).contains(hour));
        let mut merged = MergedRoutes::default();
        for path in files.values() {
            let frames = if_exists(Frames::open(path, range.clone())).map_err(unreadable)?;
            for (at_ms, rows) in frames.into_iter().flat_map(Frames::decoded) {
                if Instant::now() >= deadline {
                    return Err(NodeError::Limit("the query took too long; narrow the time range".to_owned()));
                }
                let at_ms = at_ms - (at_ms - query.since_ms) % query.step_ms.max(1);
                for (key, counts) in rows.into_iter().filter(|(key, _)| query.selects(key)) {
                    merged.merge(RouteSeries { key, points: vec![RoutePoint { at_ms, counts }] })?;
                }
            }
        }
        Ok(merged.into_series())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;

    const DAY: Duration = Duration::from_secs(86_400);

    fn rows(requests: u64) -> Rows {
        vec![(
            RouteKey { namespace: "shop".into(), ..RouteKey::default() },
            RouteCounts { requests, ..RouteCounts::default() },
        )]
    }

    fn total(store: &RouteStore, url: &str, visible_from_ms: i64) -> u64 {
        let now = Timestamp::from_millisecond(HOUR_MS).expect("a time");
        let query = RouteQuery { visible_from_ms, ..RouteQuery::from_url(url, now).expect("valid") };
        store.query(&query, Instant::now() + DAY).expect("series").iter().map(|series| series.total().requests).sum()
    }

    #[test]
    fn route_counts_survive_a_torn_write_and_downsampling_until_they_expire() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("routes");
        let store = RouteStore::new(path.clone(), DAY);
        let mut writer = RouteWriter::new(path.clone());
        writer.append(0, &rows(1_000)).expect("skipped while the node keeps no usage");
        store.maintain(0).expect("created");
        for (at_ms, requests) in [(0, 1), (5_000, 2), (10_000, 100)] {
            writer.append(at_ms, &rows(requests)).expect("stored");
        }
        let bytes = std::fs::read(path.join("0.fine")).expect("a file");
        std::fs::write(path.join("0.fine"), &bytes[..bytes.len() - 1]).expect("written");
        RouteWriter::new(path.clone()).append(15_000, &rows(4)).expect("stored");
        assert_eq!(total(&store, "points=1&since=1970-01-01T00:00:01Z", 0), 6);
        assert_eq!(total(&store, "points=1&since=1971-01-01T00:00:00Z", 0), 0);
        assert_eq!(total(&store, "namespace=other", 0), 0);
        assert_eq!(total(&store, "namespace=shop", 5_001), 4);
        for (hour, expected) in [(2, 7), (9, 7), (26, 0)] {
            store.maintain(hour * HOUR_MS).expect("maintained");
            assert_eq!((total(&store, "", 0), path.join("0.fine").exists()), (expected, hour == 2));
        }
    }

    #[test]
    fn route_files_are_limited_without_an_agent() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut writer = RouteWriter::new(directory.path().to_owned());
        let stored = (0..30).filter(|hour| writer.append(hour * HOUR_MS, &rows(1)).is_ok());
        assert_eq!(stored.count(), FINE_FILES_LIMIT);
    }
}
