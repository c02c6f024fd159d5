//! Reads one container's log from Docker, once for the node's store and for the collectors' file.

use super::file::LogFile;
use super::format::{Splitter, add_records};
use crate::runtime::{LogQuery, RunState, Runtime, RuntimeError};
use crate::telemetry::{LazyLogStore, blocking};
use futures::StreamExt;
use jiff::Timestamp;
use kubus_telemetry::archive::{Cursor, Line, Lines, LogStore, Resume, Source, SourceInfo, Verdict};
use kubus_telemetry::{PodInfo, nanoseconds, timestamp};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Lines are written once they have this size, or the first has waited this long.
const BATCH_LIMIT_BYTES: usize = 256 << 10;
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// The first and the longest pause after Docker or the disk failed. A container's removal may be waiting.
const FIRST_RETRY: Duration = Duration::from_millis(50);
const RETRY: Duration = Duration::from_secs(5);

/// What is copied, and where to.
pub(super) struct LogCopy {
    pub runtime: Arc<dyn Runtime>,
    pub id: String,
    pub tty: bool,
    pub container: String,
    pub attempt: u32,
    pub pod: watch::Receiver<Arc<PodInfo>>,
    pub store: Option<Arc<LazyLogStore>>,
    /// The collectors' file, and the size at which it is rotated.
    pub file: Option<(PathBuf, u64)>,
}

/// The lines on their way to the store.
struct ToStore {
    store: Arc<LogStore>,
    source: Arc<Source>,
    resume: Resume,
    /// Earlier lines have expired.
    horizon_ns: i64,
    lines: Lines,
    gap: Option<(i64, i64)>,
    /// Whether the store has no line of this log, and none was read yet.
    is_at_start: bool,
    /// The time since which lines before the next one may have been rotated away.
    lost_since_ns: Option<i64>,
}

/// The records on their way to the collectors' file.
struct ToFile {
    file: LogFile,
    resume: Resume,
    records: Vec<u8>,
}

/// The destinations of one read. One that fails is left out, so that the other goes on.
#[derive(Default)]
struct Sinks {
    store: Option<ToStore>,
    file: Option<ToFile>,
    /// The time from which they need lines.
    since_ns: Option<i64>,
    failure: Option<(std::io::Error, Instant)>,
}

impl Sinks {
    fn need(&mut self, since_ns: i64) {
        self.since_ns = Some(self.since_ns.map_or(since_ns, |other| other.min(since_ns)));
    }

    fn fail(&mut self, error: std::io::Error) {
        self.failure.get_or_insert((error, Instant::now()));
    }

    fn push(&mut self, line: Line<'_>) {
        if let Some(to) = &mut self.store {
            let verdict = to.resume.judge(&line);
            if let Verdict::StoreAfterGap(from_ns) = verdict {
                to.gap = (from_ns > to.horizon_ns).then_some((from_ns, line.time_ns));
            }
            if let Some(from_ns) = to.lost_since_ns.take().filter(|from_ns| *from_ns < line.time_ns) {
                to.gap = Some((from_ns, line.time_ns));
            }
            if verdict != Verdict::Skip && line.time_ns >= to.horizon_ns {
                to.lines.push(line);
            }
        }
        if let Some(to) = &mut self.file
            && to.resume.judge(&line) != Verdict::Skip
        {
            add_records(line, &mut to.records);
        }
    }

    fn pending_bytes(&self) -> usize {
        let stored = self.store.as_ref().map_or(0, |to| to.lines.bytes());
        stored.max(self.file.as_ref().map_or(0, |to| to.records.len()))
    }

    /// Writes what is pending, and the pod's labels if they have changed. The buffers are freed, since most logs are idle.
    async fn flush(&mut self, pod: Arc<PodInfo>) {
        if let Some(to) = &mut self.store {
            let (store, source, lines, gap) =
                (to.store.clone(), to.source.clone(), std::mem::take(&mut to.lines), to.gap.take());
            let written = blocking(move || {
                gap.map_or(Ok(()), |(from_ns, until_ns)| {
                    source.add_gap(from_ns, until_ns, "rotated before it was read")
                })?;
                source.relabel(&pod)?;
                store.append(&source, lines)
            });
            if let Err(error) = written.await {
                self.store = None;
                self.fail(error);
            }
        }
        if let Some(to) = &mut self.file
            && let Err(error) = to.file.append(&std::mem::take(&mut to.records)).await
        {
            self.file = None;
            self.fail(error);
        }
    }
}

impl LogCopy {
    /// Returns when the container has exited and its log is copied.
    pub async fn run(mut self) {
        let (mut pause, mut has_warned) = (FIRST_RETRY, false);
        while let Err(error) = self.copy().await {
            if pause > FIRST_RETRY && !std::mem::replace(&mut has_warned, true) {
                let pod = self.pod.borrow().name.clone();
                tracing::warn!(%error, pod, container = self.container, "cannot copy a log; retrying");
            }
            tokio::time::sleep(pause).await;
            pause = RETRY.min(2 * pause);
        }
    }

    async fn copy(&mut self) -> anyhow::Result<()> {
        self.read(true).await?;
        // The stream also ends when Docker restarts, and with live-restore the container runs on.
        match self.runtime.inspect(&self.id).await {
            Ok(found) if matches!(found.state, RunState::Running { .. }) => {
                anyhow::bail!("the log ended before its container")
            }
            Ok(_) | Err(RuntimeError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
        // Docker may end a followed log before its last lines.
        self.read(false).await
    }

    /// Copies what follows each destination's last line.
    async fn read(&mut self, follow: bool) -> anyhow::Result<()> {
        let (mut sinks, mut splitter) = (self.open().await, Splitter::default());
        let Some(since_ns) = sinks.since_ns else {
            return sinks.failure.map_or(Ok(()), |(error, _)| Err(error.into()));
        };
        let since = (since_ns > 0).then(|| timestamp(since_ns));
        let query = LogQuery { follow, since, timestamps: true, tty: self.tty, tail_lines: None };
        let (mut entries, mut timer) = (self.runtime.logs(&self.id, &query), Box::pin(tokio::time::sleep(BATCH_DELAY)));
        let (mut is_timer_set, mut result) = (false, Ok(()));
        let mut is_cut_short = false;
        loop {
            let is_due = tokio::select! {
                biased;
                entry = entries.next() => match entry {
                    Some(Ok(entry)) => {
                        self.check_start(&mut sinks).await;
                        splitter.push(&entry, &mut |line| sinks.push(line));
                        sinks.pending_bytes() >= BATCH_LIMIT_BYTES
                    }
                    None => break,
                    Some(Err(RuntimeError::NotFound(_) | RuntimeError::Refused(_))) => {
                        is_cut_short = true;
                        break;
                    }
                    Some(Err(error)) => {
                        result = Err(error);
                        break;
                    }
                },
                () = &mut timer, if is_timer_set => true,
                Ok(()) = self.pod.changed() => true,
            };
            if is_due {
                let pod = self.pod.borrow().clone();
                sinks.flush(pod).await;
                is_timer_set = false;
                if sinks.failure.as_ref().is_some_and(|(_, at)| at.elapsed() >= RETRY) {
                    break;
                }
            }
            if !is_timer_set && (!is_due || sinks.failure.is_some()) {
                timer.as_mut().reset(Instant::now() + BATCH_DELAY);
                is_timer_set = true;
            }
        }
        let is_complete = !follow && result.is_ok();
        if is_complete && sinks.failure.is_none() {
            splitter.finish(&mut |line| sinks.push(line));
        }
        let pod = self.pod.borrow().clone();
        sinks.flush(pod).await;
        result?;
        match (sinks.failure, sinks.store) {
            (Some((error, _)), _) => Err(error.into()),
            (None, Some(to)) if is_complete => Ok(blocking(move || finish(&to.source, is_cut_short)).await?),
            (None, _) => Ok(()),
        }
    }

    /// Notes whether the log's start may be gone. Runs after an entry was read, so that it misses no earlier rotation.
    async fn check_start(&self, sinks: &mut Sinks) {
        let Some(to) = &mut sinks.store else { return };
        if std::mem::take(&mut to.is_at_start) && self.runtime.is_log_full(&self.id).await {
            let created_ns = self.pod.borrow().created_ms.saturating_mul(1_000_000);
            to.lost_since_ns = Some(created_ns.max(to.horizon_ns));
        }
    }

    async fn open(&self) -> Sinks {
        let mut sinks = Sinks::default();
        match self.open_store().await {
            Ok(Some((to, since_ns))) => {
                sinks.store = Some(to);
                sinks.need(since_ns);
            }
            Ok(None) => {}
            Err(error) => sinks.fail(error),
        }
        // The directory goes with the pod.
        if let Some((path, max_size)) = self.file.as_ref().filter(|(path, _)| path.parent().is_some_and(Path::exists)) {
            let opened = async {
                let mut file = LogFile::open(path, *max_size).await?;
                Ok((file.last_time().await?.map(nanoseconds), file))
            };
            match opened.await {
                Ok((last_ns, file)) => {
                    let resume = Resume::after(last_ns.map(Cursor::at).unwrap_or_default());
                    sinks.file = Some(ToFile { file, resume, records: Vec::new() });
                    sinks.need(last_ns.unwrap_or(0));
                }
                Err(error) => sinks.fail(error),
            }
        }
        sinks
    }

    /// `None` if there is no store, or it has the whole log.
    async fn open_store(&self) -> std::io::Result<Option<(ToStore, i64)>> {
        let Some(store) = &self.store else { return Ok(None) };
        let (store, id) = (store.get().await?, self.id.clone());
        let info =
            SourceInfo { pod: self.pod.borrow().clone(), container: self.container.clone(), attempt: self.attempt };
        blocking(move || {
            if info.attempt > 0 {
                store.sources().iter().try_for_each(|earlier| earlier.note_run(&info))?;
            }
            let (source, now_ns) = (store.source(&id, info), nanoseconds(Timestamp::now()));
            let Some(cursor) = source.cursor() else { return Ok(None) };
            source.expect(cursor.since_ns().unwrap_or(now_ns));
            let horizon_ns = store.horizon_ns(now_ns);
            let to = ToStore {
                store,
                source,
                resume: Resume::after(cursor),
                horizon_ns,
                lines: Lines::default(),
                gap: None,
                is_at_start: cursor.since_ns().is_none(),
                lost_since_ns: None,
            };
            Ok(Some((to, cursor.since_ns().unwrap_or(horizon_ns))))
        })
        .await
    }
}

fn finish(source: &Source, is_cut_short: bool) -> std::io::Result<()> {
    // Without lines, it may be a silent or expired run, of which the store keeps no record.
    if is_cut_short && source.lines().end > 0 {
        source.abandon(nanoseconds(Timestamp::now()))?;
    }
    source.finish()
}
