//! Writes the log from a thread of its own, so that a stalled disk or pipe blocks no other thread.

use prometheus_client::metrics::counter::Counter;
use std::io::{self, Write};
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

/// Once this much is waiting, further lines are dropped.
const QUEUE_BYTES: usize = 1 << 20;
/// How long a process that ends waits for its last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The lines that found the queue full, or whose write failed.
pub static DROPPED: LazyLock<Counter> = LazyLock::new(Counter::default);
static STDERR: LazyLock<Queue> = LazyLock::new(Queue::default);

#[derive(Default)]
struct Queue {
    pending: Mutex<Pending>,
    changed: Condvar,
}

#[derive(Default)]
struct Pending {
    text: Vec<u8>,
    /// Lines that were dropped after `text`.
    dropped: u64,
    is_writing: bool,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, line: &[u8], limit_bytes: usize) {
        let mut pending = self.lock();
        if pending.text.len() < limit_bytes {
            pending.text.extend_from_slice(line);
            self.changed.notify_all();
        } else {
            pending.dropped += 1;
            DROPPED.inc();
        }
    }

    /// Waits for lines and writes them. Takes and returns the number of lost lines that the log does not mention yet.
    fn write_next(&self, output: &mut dyn Write, mut unreported: u64) -> u64 {
        let waited = self.changed.wait_while(self.lock(), |pending| pending.text.is_empty());
        let writing = Pending { is_writing: true, ..Pending::default() };
        let batch = std::mem::replace(&mut *waited.unwrap_or_else(PoisonError::into_inner), writing);
        // The notice comes first, because the last line of a log must be the reason for an exit.
        unreported += batch.dropped;
        if unreported > 0 {
            let now = jiff::Timestamp::now();
            let notice = format!("{now:.6}  WARN {unreported} log lines were dropped; check the disk of this log\n");
            if output.write_all(notice.as_bytes()).is_ok() {
                unreported = 0;
            }
        }
        // One write for each line keeps it whole in a pipe that other processes share.
        for line in batch.text.split_inclusive(|byte| *byte == b'\n') {
            if output.write_all(line).is_err() {
                unreported += 1;
                DROPPED.inc();
            }
        }
        self.lock().is_writing = false;
        self.changed.notify_all();
        unreported
    }

    fn flush(&self, timeout: Duration) {
        let is_busy = |pending: &mut Pending| pending.is_writing || !pending.text.is_empty();
        drop(self.changed.wait_timeout_while(self.lock(), timeout, is_busy));
    }
}

fn push(line: &[u8], limit_bytes: usize) {
    // Most commands never log, and need no thread.
    static START: Once = Once::new();
    START.call_once(|| {
        let write = || {
            let mut unreported = 0;
            loop {
                unreported = STDERR.write_next(&mut io::stderr(), unreported);
            }
        };
        // Without the thread, the lines are counted as dropped once the queue is full.
        _ = std::thread::Builder::new().name("log".to_owned()).spawn(write);
    });
    STDERR.push(line, limit_bytes);
}

/// Queues whole lines for standard error.
pub fn write(lines: &[u8]) {
    push(lines, QUEUE_BYTES);
}

/// Writes the reason for an exit, also if the queue is full.
pub fn write_last(lines: &[u8]) {
    push(lines, usize::MAX);
    flush_log();
}

/// Waits briefly until the queued log lines are written. Call it before `exit` and `exec`.
pub fn flush_log() {
    STDERR.flush(FLUSH_TIMEOUT);
}

/// The writer for `tracing`, which passes each event in one call.
pub struct Writer;

impl Write for Writer {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        write(event);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(queue: &Queue, unreported: u64) -> String {
        let mut output = Vec::new();
        assert_eq!(queue.write_next(&mut output, unreported), 0);
        String::from_utf8(output).expect("text")
    }

    #[test]
    fn stalled_output_blocks_no_caller_and_dropped_lines_are_reported() {
        let queue = Queue::default();
        for number in 0..5 {
            queue.push(format!("line {number}\n").as_bytes(), 10);
        }
        queue.flush(Duration::from_millis(1));
        let text = written(&queue, 0);
        assert!(text.contains(" 3 log lines were dropped") && text.ends_with("\nline 0\nline 1\n"), "{text}");
        queue.push(b"later\n", 10);
        assert_eq!(written(&queue, 0), "later\n");
    }

    #[test]
    fn failed_writes_are_reported_when_the_output_works_again() {
        let queue = Queue::default();
        queue.push(b"a\nb\n", 10);
        let unreported = queue.write_next(&mut std::fs::File::create("/dev/full").expect("a device"), 0);
        queue.push(b"c\n", 10);
        assert!(written(&queue, unreported).contains(" 2 log lines were dropped"));
    }
}
