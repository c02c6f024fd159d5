//! The thread that serializes and writes audit records. It drains its queue at intervals, so that a busy server does
//! not wake it for each record.

use super::event::Record;
use kubus_client::metrics::Registry;
use kubus_os::log_file::{FileLimits, LogFile, OpenError};
use prometheus_client::metrics::counter::Counter;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Maximum number of queued records.
const QUEUE_COUNT: usize = 10_000;
/// Maximum memory of the queued records, including their bodies.
const QUEUE_BYTES: usize = 64 << 20;
/// Pause between two writes.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// Minimum interval between log messages about lost events.
const LOSS_REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// How long a stopping server waits for the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

enum Message {
    Record(Box<Record>),
    Flush(oneshot::Sender<()>),
}

/// Queues records for the thread. After this is dropped, the thread writes the remaining records and exits.
pub(super) struct Writer {
    queue: SyncSender<Message>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    /// Memory of the queued records.
    waiting_bytes: AtomicUsize,
    written: Counter,
    lost: Counter,
}

impl Writer {
    /// Opens the file and starts the thread.
    pub fn start(path: &Path, limits: FileLimits, registry: &mut Registry) -> Result<Self, OpenError> {
        let file = LogFile::open(path, limits)?;
        let (queue, records) = sync_channel(QUEUE_COUNT);
        let counts = Arc::new(Counts::default());
        let metrics = registry.sub_registry_with_prefix("apiserver_audit");
        metrics.register("event", "Audit events written", counts.written.clone());
        metrics.register(
            "error",
            "Audit events dropped because the queue was full or a write failed",
            counts.lost.clone(),
        );
        let thread = Thread { file, records, counts: counts.clone(), last_report: (Instant::now(), 0) };
        std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || thread.run())
            .map_err(|source| OpenError { path: path.to_owned(), source })?;
        Ok(Self { queue, counts })
    }

    /// Queues a record, or drops it if the queue is full. Never blocks.
    pub fn send(&self, record: Record) {
        let bytes = record.bytes();
        let waiting = self.counts.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        let fits = waiting + bytes <= QUEUE_BYTES;
        if !fits || self.queue.try_send(Message::Record(Box::new(record))).is_err() {
            self.counts.waiting_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.counts.lost.inc();
        }
    }

    /// Waits until everything that was sent before is written.
    pub async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        let queue = self.queue.clone();
        let flush = async {
            // The queue may be full for a moment.
            let sent = tokio::task::spawn_blocking(move || queue.send(Message::Flush(done)).is_ok()).await;
            if sent.unwrap_or_default() {
                _ = flushed.await;
            }
        };
        if tokio::time::timeout(FLUSH_TIMEOUT, flush).await.is_err() {
            tracing::warn!("timed out flushing the audit log");
        }
    }
}

struct Thread {
    file: LogFile,
    records: Receiver<Message>,
    counts: Arc<Counts>,
    /// When losses were last logged, and their total at that time.
    last_report: (Instant, u64),
}

impl Thread {
    fn run(mut self) {
        while let Ok(first) = self.records.recv() {
            let (mut lines, mut count, mut flushed) = (Vec::new(), 0, Vec::new());
            let mut next = Ok(first);
            let ended = loop {
                match next {
                    Ok(Message::Record(record)) => {
                        self.counts.waiting_bytes.fetch_sub(record.bytes(), Ordering::Relaxed);
                        lines.extend(record.into_line());
                        count += 1;
                        if self.file.is_worth_writing(lines.len()) {
                            self.write(&mut lines, &mut count);
                        }
                    }
                    Ok(Message::Flush(done)) => flushed.push(done),
                    Err(TryRecvError::Empty) => break false,
                    Err(TryRecvError::Disconnected) => break true,
                }
                next = self.records.try_recv();
            };
            self.write(&mut lines, &mut count);
            // The waiter may have timed out.
            flushed.into_iter().for_each(|done| _ = done.send(()));
            self.report_losses();
            if ended {
                break;
            }
            std::thread::sleep(BATCH_INTERVAL);
        }
    }

    fn write(&mut self, lines: &mut Vec<u8>, count: &mut u64) {
        let (lines, count) = (std::mem::take(lines), std::mem::take(count));
        if count == 0 {
            return;
        }
        match self.file.write(&lines) {
            Ok(()) => _ = self.counts.written.inc_by(count),
            Err(error) => {
                self.counts.lost.inc_by(count);
                tracing::debug!(%error, count, "failed to write audit events");
            }
        }
    }

    fn report_losses(&mut self) {
        let (at, before) = self.last_report;
        let lost = self.counts.lost.get();
        if lost > before && (before == 0 || at.elapsed() >= LOSS_REPORT_INTERVAL) {
            tracing::error!(lost = lost - before, total = lost, "audit events were lost");
            self.last_report = (Instant::now(), lost);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::event::tests::record;
    use super::*;
    use kubus_client::metrics;
    use nix::fcntl::OFlag;
    use nix::sys::stat::Mode;
    use std::fs::OpenOptions;
    use std::io::{Read, Write};
    use std::os::unix::fs::OpenOptionsExt;

    #[test]
    fn what_does_not_fit_is_lost_and_counted() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("pipe");
        nix::unistd::mkfifo(&path, Mode::S_IRWXU).expect("a pipe");
        let flags = OFlag::O_NONBLOCK.bits();
        let mut pipe = OpenOptions::new().read(true).write(true).custom_flags(flags).open(&path).expect("opens");
        // A full pipe is a disk that takes nothing.
        while pipe.write(&[b'\n'; 4_096]).is_ok() {}
        let limits = FileLimits { size_bytes: 0, backup_count: 0, age: Duration::ZERO };
        let writer = Writer::start(&path, limits, &mut metrics::registry()).expect("starts");
        let record = Record { request: vec![0; QUEUE_BYTES / 8].into(), ..record() };
        let mut sent = 0;
        while writer.counts.lost.get() == 0 {
            writer.send(record.clone());
            sent += 1;
        }
        // It takes again, and what was kept is written.
        let kept = sent - writer.counts.lost.get();
        let (mut text, mut part) = (Vec::new(), [0; 4_096]);
        let deadline = Instant::now() + Duration::from_secs(60);
        let lines = |text: &[u8]| text.split(|byte| *byte == b'\n').filter(|line| line.ends_with(b"}")).count() as u64;
        while lines(&text) < kept {
            match pipe.read(&mut part) {
                Ok(length) => text.extend_from_slice(&part[..length]),
                Err(_) => std::thread::sleep(Duration::from_millis(1)),
            }
            assert!(Instant::now() < deadline, "{} of {kept} lines", lines(&text));
        }
        assert_eq!((lines(&text), writer.counts.lost.get()), (kept, sent - kept));
    }
}
