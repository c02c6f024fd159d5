//! The standard streams of a command. Tests replace them with buffers.

use std::io::{IsTerminal, Read, Write};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

/// Standard input, output and error of one command.
pub struct Console {
    out: Mutex<Box<dyn Write + Send>>,
    err: Mutex<Box<dyn Write + Send>>,
    input: Mutex<Box<dyn Read + Send>>,
    /// Whether stdout is a terminal.
    pub is_terminal: bool,
    closed: AtomicBool,
    /// Whether a YAML document was written.
    has_document: AtomicBool,
    /// Number of warnings received from the API server.
    warnings: AtomicUsize,
    /// The first error writing to stdout, other than a broken pipe.
    failure: Mutex<Option<std::io::Error>>,
}

impl Console {
    /// A console on the process's own streams.
    pub fn standard() -> Self {
        let is_terminal = std::io::stdout().is_terminal();
        Self::new(Box::new(std::io::stdout()), Box::new(std::io::stderr()), Box::new(std::io::stdin()), is_terminal)
    }

    /// A console on the given streams.
    pub fn new(
        out: Box<dyn Write + Send>,
        err: Box<dyn Write + Send>,
        input: Box<dyn Read + Send>,
        is_terminal: bool,
    ) -> Self {
        Self {
            out: out.into(),
            err: err.into(),
            input: input.into(),
            is_terminal,
            closed: AtomicBool::new(false),
            has_document: AtomicBool::new(false),
            warnings: AtomicUsize::new(0),
            failure: Mutex::new(None),
        }
    }

    /// Writes to stdout and flushes.
    pub fn write(&self, bytes: &[u8]) {
        let mut out = self.out.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = out.write_all(bytes).and_then(|()| out.flush()) {
            self.closed.store(true, Ordering::Relaxed);
            if error.kind() != std::io::ErrorKind::BrokenPipe {
                self.failure.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
            }
        }
    }

    /// Fails if a write to stdout failed, so that output truncated by a full disk does not look complete.
    pub fn check(&self) -> crate::error::Result<()> {
        match self.failure.lock().unwrap_or_else(PoisonError::into_inner).take() {
            Some(error) => crate::fail!("write /dev/stdout: {error}"),
            None => Ok(()),
        }
    }

    /// Writes text to stdout.
    pub fn print(&self, text: &str) {
        self.write(text.as_bytes());
    }

    /// Writes a YAML document to stdout, separated from the previous one by `---`.
    pub fn document(&self, text: &str) {
        let separator = if self.has_document.swap(true, Ordering::Relaxed) { "---\n" } else { "" };
        self.print(&format!("{separator}{text}"));
    }

    /// Writes a line to stdout.
    pub fn line(&self, text: &str) {
        self.print(&format!("{text}\n"));
    }

    /// Writes to stderr and flushes.
    pub fn write_error(&self, bytes: &[u8]) {
        let mut err = self.err.lock().unwrap_or_else(PoisonError::into_inner);
        // There is nowhere to report a failure to write to stderr.
        let _ = err.write_all(bytes).and_then(|()| err.flush());
    }

    /// Writes a line to stderr.
    pub fn error_line(&self, text: &str) {
        self.write_error(format!("{text}\n").as_bytes());
    }

    /// Prints and counts a warning from the API server.
    pub fn warn(&self, text: &str) {
        self.warnings.fetch_add(1, Ordering::Relaxed);
        self.error_line(&format!("Warning: {text}"));
    }

    /// Fails if the API server returned any warning, for `--warnings-as-errors`.
    pub fn check_warnings(&self) -> crate::error::Result<()> {
        match self.warnings.load(Ordering::Relaxed) {
            0 => Ok(()),
            1 => crate::fail!("1 warning received"),
            count => crate::fail!("{count} warnings received"),
        }
    }

    /// Reads stdin to its end, and refuses more than `limit` bytes.
    pub(crate) fn read_bytes(&self, limit: u64) -> std::io::Result<Vec<u8>> {
        kubus_manifest::read_limited(&mut *self.input.lock().unwrap_or_else(PoisonError::into_inner), limit)
    }

    /// The same as text.
    pub(crate) fn read_text(&self, limit: u64) -> std::io::Result<String> {
        Ok(kubus_manifest::decode(&self.read_bytes(limit)?)?)
    }

    /// Reads one line of stdin, such as the reply to a prompt.
    pub fn read_line(&self) -> std::io::Result<String> {
        let mut input = self.input.lock().unwrap_or_else(PoisonError::into_inner);
        let mut line = Vec::new();
        let mut byte = [0];
        // Read byte by byte, because the rest of stdin may be meant for another reader.
        while input.read(&mut byte)? == 1 && byte[0] != b'\n' {
            line.push(byte[0]);
        }
        Ok(String::from_utf8_lossy(&line).into_owned())
    }

    /// Whether stdout is closed (`kubus logs -f x | head`). Streaming commands exit then.
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{empty, sink};

    #[test]
    fn warnings_are_counted() {
        let console = Console::new(Box::new(sink()), Box::new(sink()), Box::new(empty()), false);
        let mut said = Vec::new();
        for _ in 0..3 {
            said.push(console.check_warnings().map_err(|error| error.to_string()));
            console.warn("batch/v1beta1 CronJob is deprecated");
        }
        let wrong = |text: &str| Err(text.to_owned());
        assert_eq!(said, [Ok(()), wrong("error: 1 warning received"), wrong("error: 2 warnings received")]);
    }
}
