//! The resource usage of a node and its pods, in two files for each hour.
//!
//! A `.fine` file takes every sample. When its hour is over, a `.coarse` file gets their averages and peaks.

mod aggregate;
mod file;

use crate::archive::files::{if_exists, lock, numbered, numbers, replace};
use crate::{COARSE_STEP_MS, FINE_RETENTION, NodeError, PodInfo, Point, QUERY_TIME_LIMIT, Series, UsageQuery};
use aggregate::{Aggregate, downsample};
use file::Encoder;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

pub(crate) const HOUR_MS: i64 = 3_600_000;
pub(crate) const FINE: &str = "fine";
pub(crate) const COARSE: &str = "coarse";
/// The size of a `.fine` file beyond which samples are refused: ten times what 250 pods need.
const FILE_LIMIT_BYTES: u64 = 64 << 20;

/// What a measurement is of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    /// `None` for the node.
    pub pod: Option<Arc<PodInfo>>,
    /// Empty for the whole pod.
    pub container: String,
}

impl Subject {
    fn key(&self) -> (String, String) {
        (self.pod.as_ref().map(|pod| pod.uid.clone()).unwrap_or_default(), self.container.clone())
    }
}

/// The usage during one time window.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sample {
    /// A time in the window, in Unix milliseconds.
    pub at_ms: i64,
    /// The length of the window in seconds.
    pub seconds: f32,
    /// Each subject's usage, and for how many of those seconds it ran.
    pub rows: Vec<(Arc<Subject>, Point, f32)>,
}

/// The file that samples are appended to.
struct Open {
    hour: u64,
    bytes: u64,
    latest_ms: i64,
    encoder: Encoder,
}

/// The stored usage of one node.
pub struct UsageStore {
    directory: PathBuf,
    retention_ms: i64,
    open: Mutex<Option<Open>>,
}

pub(crate) fn hour_of(at_ms: i64) -> u64 {
    (at_ms / HOUR_MS).max(0).cast_unsigned()
}

/// Has `downsample` write the `.coarse` file of each finished hour, and removes the files that have expired.
pub(crate) fn maintain_hours(
    directory: &Path,
    now_ms: i64,
    retention_ms: i64,
    downsample: &dyn Fn(u64, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let remove = |hour: u64, extension| std::fs::remove_file(numbered(directory, hour, extension));
    let first_kept = hour_of(now_ms.saturating_sub(retention_ms));
    let first_fine = hour_of(now_ms - FINE_RETENTION.as_secs() * 1_000).max(first_kept);
    numbers(directory, COARSE)?
        .into_iter()
        .filter(|hour| *hour < first_kept)
        .try_for_each(|hour| remove(hour, COARSE))?;
    for hour in numbers(directory, FINE)?.into_iter().filter(|hour| *hour < hour_of(now_ms)) {
        let coarse = numbered(directory, hour, COARSE);
        // Again before the samples go, in case of a power loss or a clock that was set back.
        if hour >= first_kept && (hour < first_fine || !coarse.exists()) {
            downsample(hour, &coarse)?;
        }
        if hour < first_fine {
            remove(hour, FINE)?;
        }
    }
    Ok(())
}

impl UsageStore {
    /// A store in `directory`, which the first sample creates.
    pub fn new(directory: &Path, retention: Duration) -> Self {
        let retention_ms = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
        Self { directory: directory.to_owned(), retention_ms, open: Mutex::new(None) }
    }

    /// Stores a sample. The first one of an hour also downsamples and removes earlier hours.
    pub fn append(&self, sample: &Sample) -> io::Result<()> {
        let (hour, mut guard) = (hour_of(sample.at_ms), lock(&self.open));
        let path = numbered(&self.directory, hour, FINE);
        // After an error, the file is opened again.
        let mut open = match guard.take().filter(|open| open.hour == hour) {
            Some(open) => open,
            None => {
                std::fs::create_dir_all(&self.directory)?;
                self.maintain(sample.at_ms)?;
                let bytes = file::valid_bytes(&if_exists(std::fs::read(&path))?.unwrap_or_default());
                Open { hour, bytes, latest_ms: 0, encoder: Encoder::default() }
            }
        };
        if open.bytes < FILE_LIMIT_BYTES {
            let frame = open.encoder.frame(sample)?;
            let file = std::fs::File::options().write(true).create(true).truncate(false).open(path)?;
            file.write_all_at(&frame, open.bytes)?;
            (open.bytes, open.latest_ms) = (open.bytes + frame.len() as u64, sample.at_ms);
        }
        let is_full = open.bytes >= FILE_LIMIT_BYTES;
        *guard = Some(open);
        if is_full {
            Err(io::Error::other(format!("this hour's samples exceed {FILE_LIMIT_BYTES} bytes")))
        } else {
            Ok(())
        }
    }

    /// The time of the last sample that this process has stored; 0 before the first.
    pub fn latest_ms(&self) -> i64 {
        lock(&self.open).as_ref().map_or(0, |open| open.latest_ms)
    }

    fn maintain(&self, now_ms: i64) -> io::Result<()> {
        maintain_hours(&self.directory, now_ms, self.retention_ms, &|hour, coarse| {
            let bytes = std::fs::read(numbered(&self.directory, hour, FINE))?;
            let mut encoder = Encoder::default();
            let frames: io::Result<Vec<_>> =
                downsample(file::samples(&bytes)).iter().map(|sample| encoder.frame(sample)).collect();
            replace(coarse, &frames?.concat())
        })
    }

    fn hours(&self, extension: &str) -> io::Result<Vec<u64>> {
        Ok(if_exists(numbers(&self.directory, extension))?.unwrap_or_default())
    }

    fn read(&self, hour: u64, extension: &str) -> io::Result<Option<Vec<u8>>> {
        if_exists(std::fs::read(numbered(&self.directory, hour, extension)))
    }

    /// The first samples after `after_ms` that are not downsampled, with about `rows` rows.
    pub fn samples_after(&self, after_ms: i64, rows: usize) -> io::Result<Vec<Sample>> {
        let (mut found, mut count) = (Vec::new(), 0);
        for hour in self.hours(FINE)?.into_iter().filter(|hour| *hour >= hour_of(after_ms)) {
            for sample in file::samples_from(&self.read(hour, FINE)?.unwrap_or_default(), after_ms.saturating_add(1)) {
                count += sample.rows.len();
                found.push(sample);
                if count >= rows {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    /// Returns this node's series.
    pub fn query(&self, node: &str, query: &UsageQuery, deadline: Instant) -> Result<Vec<Series>, NodeError> {
        let unreadable = |error| NodeError::Failed(format!("it cannot read its usage: {error}"));
        let mut hours = [self.hours(FINE).map_err(unreadable)?, self.hours(COARSE).map_err(unreadable)?].concat();
        hours.retain(|hour| (hour_of(query.since_ms)..=hour_of(query.until_ms)).contains(hour));
        hours.sort_unstable();
        hours.dedup();
        let [best, other] = if query.step_ms < COARSE_STEP_MS { [FINE, COARSE] } else { [COARSE, FINE] };
        let mut aggregate = Aggregate::new(node, query);
        for hour in hours {
            if Instant::now() >= deadline {
                let limit = QUERY_TIME_LIMIT.as_secs();
                return Err(NodeError::Limit(format!(
                    "the query exceeded {limit} s on node {node}; narrow the time range"
                )));
            }
            let bytes = self.read(hour, best).transpose().or_else(|| self.read(hour, other).transpose());
            let bytes = bytes.transpose().map_err(unreadable)?.unwrap_or_default();
            file::samples_from(&bytes, query.since_ms)
                .filter(|sample| sample.at_ms < query.until_ms)
                .try_for_each(|sample| aggregate.add(&sample))?;
        }
        Ok(aggregate.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;

    const DAY: Duration = Duration::from_secs(86_400);

    /// A sample of a minute, with pods of `Deployment/web` and their CPU usage.
    fn sample(minute: i64, pods: &[(&str, f32)]) -> Sample {
        let row = |(name, cpu): &(&str, f32)| {
            let (name, workloads) = ((*name).to_owned(), vec!["Deployment/web".to_owned()]);
            let pod = PodInfo { namespace: "shop".into(), uid: name.clone(), name, workloads, ..PodInfo::default() };
            let point = Point { cpu: *cpu, cpu_peak: *cpu, restarts: 1, ..Point::default() };
            ["", "app"].map(|container| {
                (Arc::new(Subject { pod: Some(Arc::new(pod.clone())), container: container.into() }), point, 60.0)
            })
        };
        Sample { at_ms: minute * 60_000, seconds: 60.0, rows: pods.iter().flat_map(row).collect() }
    }

    /// The average, the peak and the restarts of the first five minutes in each series.
    fn first_points(store: &UsageStore, url: &str) -> Vec<(f32, f32, u32)> {
        let url = format!("since=1970-01-01T00:00:00Z&until=1970-01-01T00:05:00Z&points=1&{url}");
        let query = UsageQuery::from_url(&url, Timestamp::UNIX_EPOCH).expect("valid");
        let series = store.query("n1", &query, Instant::now() + DAY).expect("series");
        series.iter().map(|series| series.points[0]).map(|point| (point.cpu, point.cpu_peak, point.restarts)).collect()
    }

    #[test]
    fn downsampling_keeps_averages_peaks_and_restarts_until_they_expire() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = UsageStore::new(directory.path(), DAY);
        // A rollout: the workload never has more than one pod.
        for (minute, pod) in (0..).zip([("old", 1.0), ("old", 3.0), ("new", 2.0), ("new", 2.0)]) {
            store.append(&sample(minute, &[pod])).expect("stored");
        }
        for minute in [59, 60, 8 * 60] {
            store.append(&sample(minute, &[])).expect("stored");
            assert_eq!(first_points(&store, "of=pods"), [(2.0, 2.0, 2), (2.0, 3.0, 2)], "{minute}");
            assert_eq!(first_points(&store, "of=replicas"), [(2.0, 3.0, 4)], "{minute}");
            assert_eq!(first_points(&store, "of=workloads")[0].0, 2.0, "{minute}");
            assert_eq!(first_points(&store, "namespace=other"), []);
        }
        assert!(!directory.path().join("0.fine").exists());
        store.append(&sample(25 * 60, &[])).expect("stored");
        assert_eq!(first_points(&store, "of=pods"), []);
    }

    #[test]
    fn a_restarted_agent_continues_behind_a_torn_sample() {
        let directory = tempfile::tempdir().expect("a directory");
        let (store, path) = (UsageStore::new(directory.path(), DAY), directory.path().join("0.fine"));
        (0..2).try_for_each(|minute| store.append(&sample(minute, &[("a", 1.0)]))).expect("stored");
        let bytes = std::fs::read(&path).expect("a file");
        std::fs::write(&path, &bytes[..bytes.len() - 1]).expect("written");
        let store = UsageStore::new(directory.path(), DAY);
        store.append(&sample(2, &[("b", 4.0), ("a", 3.0)])).expect("stored");
        assert_eq!(first_points(&store, "of=pods"), [(2.0, 3.0, 2), (4.0, 4.0, 1)]);
        let after: Vec<_> =
            store.samples_after(0, 100).expect("samples").iter().map(|one| (one.at_ms, one.rows.len())).collect();
        assert_eq!(after, [(120_000, 4)]);
    }
}
