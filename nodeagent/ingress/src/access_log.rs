//! The access log, with one line per request in ingress-nginx's format. A dedicated thread writes it, so that requests
//! never wait for the disk. Lines are dropped and counted if it falls behind.
//! <https://kubernetes.github.io/ingress-nginx/user-guide/nginx-configuration/log-format/>

use kubus_os::log_file::{FileLimits, LogFile, OpenError};
use prometheus_client::metrics::counter::Counter;
use std::cell::RefCell;
use std::fmt::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

/// Maximum number of queued lines.
const QUEUE_COUNT: usize = 10_000;
/// Maximum size of the queued lines. A client chooses their length.
const QUEUE_LIMIT_BYTES: usize = 8 << 20;
/// Initial size of the buffer for a line, in bytes.
const LINE_BYTES: usize = 256;
/// Delay between writes, which batches lines.
const FLUSH_INTERVAL: Duration = Duration::from_millis(20);
/// Rotation: files of 32 MiB, with two backups.
const LIMITS: FileLimits = FileLimits { size_bytes: 32 << 20, backup_count: 2, age: Duration::ZERO };

/// One access log entry.
#[derive(Clone, Debug, Default)]
pub struct Line {
    /// The client's address.
    pub client: String,
    /// The request line, such as `GET /a?b HTTP/1.1`.
    pub request: String,
    /// `Referer` of the request.
    pub referrer: String,
    /// `User-Agent` of the request.
    pub agent: String,
    /// The response status code.
    pub code: u16,
    /// Size of the response body.
    pub bytes: u64,
    /// Time from the request headers to the end of the response.
    pub duration: Duration,
    /// The upstream, such as `default-web-80`. Empty if no route matched.
    pub service: String,
    /// The last backend that was tried.
    pub backend: Option<SocketAddr>,
    /// The `X-Request-ID`, for correlation with the pod's log.
    pub id: String,
}

/// Appends `text` with quotes, backslashes and control characters escaped. An empty string becomes `-`.
fn push_escaped(out: &mut String, mut text: &str) {
    if text.is_empty() {
        out.push('-');
    }
    while let Some(at) = text.bytes().position(|byte| matches!(byte, b'"' | b'\\' | 0..=0x1f | 0x7f)) {
        _ = write!(out, "{}\\x{:02X}", &text[..at], text.as_bytes()[at]);
        text = &text[at + 1..];
    }
    out.push_str(text);
}

/// Appends the time. Each thread formats it once per second.
fn push_time(out: &mut String, now: jiff::Timestamp) {
    thread_local!(static FORMATTED: RefCell<(Option<i64>, String)> = RefCell::default());
    FORMATTED.with_borrow_mut(|(second, text)| {
        if second.replace(now.as_second()) != *second {
            *text = now.strftime("%d/%b/%Y:%H:%M:%S +0000").to_string();
        }
        out.push_str(text);
    });
}

impl Line {
    // Writing to a string cannot fail.
    fn text(&self, now: jiff::Timestamp) -> String {
        let mut out = String::with_capacity(LINE_BYTES);
        out.extend([&self.client, " - - ["]);
        push_time(&mut out, now);
        out.push_str("] \"");
        push_escaped(&mut out, &self.request);
        _ = write!(out, "\" {} {} \"", self.code, self.bytes);
        push_escaped(&mut out, &self.referrer);
        out.push_str("\" \"");
        push_escaped(&mut out, &self.agent);
        _ = write!(out, "\" {}.{:03} [{}] ", self.duration.as_secs(), self.duration.subsec_millis(), self.service);
        match self.backend {
            Some(backend) => _ = write!(out, "{backend} "),
            None => out.push_str("- "),
        }
        push_escaped(&mut out, &self.id);
        out.push('\n');
        out
    }
}

/// A handle to the writer thread, which exits when the last clone is dropped.
#[derive(Clone)]
pub struct AccessLog {
    queue: SyncSender<String>,
    queued_bytes: Arc<AtomicUsize>,
    /// Counts dropped lines.
    pub lost: Counter,
}

impl AccessLog {
    /// Opens the file at `path` and starts the writer thread.
    pub fn start(path: &Path) -> Result<Self, OpenError> {
        let file = LogFile::open(path, LIMITS)?;
        let (queue, lines) = sync_channel(QUEUE_COUNT);
        let lost = Counter::default();
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let (counter, queued) = (lost.clone(), queued_bytes.clone());
        std::thread::Builder::new()
            .name("access-log".to_owned())
            .spawn(move || write(file, &lines, &queued, &counter))
            .map_err(|source| OpenError { path: path.to_owned(), source })?;
        Ok(Self { queue, queued_bytes, lost })
    }

    /// Queues a line without blocking.
    pub fn append(&self, line: &Line) {
        let text = line.text(jiff::Timestamp::now());
        let size = text.len();
        if self.queued_bytes.fetch_add(size, Relaxed) + size > QUEUE_LIMIT_BYTES || self.queue.try_send(text).is_err() {
            self.queued_bytes.fetch_sub(size, Relaxed);
            self.lost.inc();
        }
    }
}

fn write(mut file: LogFile, lines: &Receiver<String>, queued_bytes: &AtomicUsize, lost: &Counter) {
    while let Ok(mut text) = lines.recv() {
        let mut count = 1;
        while !file.is_worth_writing(text.len())
            && let Ok(next) = lines.try_recv()
        {
            text.push_str(&next);
            count += 1;
        }
        if let Err(error) = file.write(text.as_bytes()) {
            lost.inc_by(count);
            tracing::debug!(%error, count, "failed to write the access log");
        }
        queued_bytes.fetch_sub(text.len(), Relaxed);
        std::thread::sleep(FLUSH_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_those_of_ingress_nginx() {
        let line = Line {
            client: "192.0.2.1".into(),
            request: "GET /a\" HTTP/1.1".into(),
            agent: "curl/8\n".into(),
            code: 200,
            bytes: 17,
            duration: Duration::from_millis(12),
            service: "default-web-80".into(),
            backend: Some("10.0.0.1:8080".parse().expect("an address")),
            id: "7".into(),
            ..Line::default()
        };
        let expected = "192.0.2.1 - - [01/Jan/1970:00:00:00 +0000] \"GET /a\\x22 HTTP/1.1\" 200 17 \"-\" \"curl/8\\x0A\" 0.012 \
                        [default-web-80] 10.0.0.1:8080 7\n";
        assert_eq!(line.text(jiff::Timestamp::UNIX_EPOCH), expected);
        let text = Line::default().text(jiff::Timestamp::UNIX_EPOCH);
        assert!(text.ends_with("\"-\" 0 0 \"-\" \"-\" 0.000 [] - -\n"), "{text}");
    }

    #[test]
    fn long_lines_are_dropped_at_the_byte_limit() {
        let (queue, lines) = sync_channel(QUEUE_COUNT);
        let log = AccessLog { queue, queued_bytes: Arc::default(), lost: Counter::default() };
        let long = Line { agent: "x".repeat(QUEUE_LIMIT_BYTES / 4), ..Line::default() };
        (0..5).for_each(|_| log.append(&long));
        log.append(&Line::default());
        assert_eq!((lines.try_iter().count(), log.lost.get()), (4, 2));
    }

    #[test]
    fn lines_reach_the_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("access.log");
        let log = AccessLog::start(&path).expect("starts");
        (0..9).for_each(|_| log.append(&Line::default()));
        let deadline = std::time::Instant::now() + Duration::from_secs(60);
        while std::fs::read_to_string(&path).expect("reads").lines().count() < 9 {
            assert!(std::time::Instant::now() < deadline, "the lines do not come");
            std::thread::sleep(Duration::from_millis(5));
        }
        assert_eq!(log.lost.get(), 0);
    }
}
