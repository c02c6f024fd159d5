//! Output of the lifecycle commands. Progress is a spinner on a terminal, and plain lines otherwise.

use indicatif::{ProgressBar, ProgressStyle};
use std::io::{ErrorKind, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// How many items a message names.
const NAMED_LIMIT: usize = 10;

static ARE_MESSAGES_LOGGED: AtomicBool = AtomicBool::new(false);

/// Like `println!`, which panics in `kubus status | head`.
#[macro_export]
macro_rules! print_line {
    ($($argument:tt)*) => { $crate::write_line(format_args!($($argument)*)) };
}
pub use print_line;

tokio::task_local! {
    static SILENT: ();
}

/// Runs `work` without the output of its [`print_line`].
pub async fn silently<T>(work: impl Future<Output = T>) -> T {
    SILENT.scope((), work).await
}

/// A reader may stop early. Any other failure ends the process, so that truncated output does not look complete.
pub fn write_line(line: std::fmt::Arguments<'_>) {
    if SILENT.try_with(|()| ()).is_err()
        && let Err(error) = writeln!(std::io::stdout(), "{line}")
        && error.kind() != ErrorKind::BrokenPipe
    {
        eprintln!("error: write /dev/stdout: {error}");
        std::process::exit(1);
    }
}

/// From now on, messages are events of the log, with their time.
pub fn log_messages() {
    ARE_MESSAGES_LOGGED.store(true, Ordering::Relaxed);
}

/// Writes a message of code that runs both in commands and in the `operations` process.
pub fn write_message(message: std::fmt::Arguments<'_>) {
    if ARE_MESSAGES_LOGGED.load(Ordering::Relaxed) {
        tracing::info!(target: "operations", "{message}");
    } else {
        kubus_os::process::print_message(message);
    }
}

/// A step in progress.
pub struct Step {
    bar: Option<ProgressBar>,
    text: String,
    detail: Mutex<String>,
}

/// Starts a step.
pub fn step(text: impl Into<String>) -> Step {
    let text = text.into();
    let bar = std::io::stderr().is_terminal().then(|| {
        let bar = ProgressBar::new_spinner();
        if let Ok(style) = ProgressStyle::with_template("{spinner:.cyan} {msg} {elapsed:.dim}") {
            bar.set_style(style);
        }
        bar.set_message(text.clone());
        bar.enable_steady_tick(Duration::from_millis(80));
        bar
    });
    Step { bar, text, detail: Mutex::default() }
}

impl Step {
    /// Shows a detail next to the spinner.
    pub fn update(&self, detail: &str) {
        detail.clone_into(&mut self.detail.lock().unwrap_or_else(PoisonError::into_inner));
        if let Some(bar) = &self.bar {
            bar.set_message(format!("{} ({detail})", self.text));
        }
    }

    /// Like [`Self::update`], and without a terminal it prints a line.
    pub fn report(&self, detail: &str) {
        self.update(detail);
        if self.bar.is_none() {
            eprintln!("* {}: {detail}", self.text);
        }
    }

    /// The last detail, for a controller, which has no terminal.
    pub fn detail(&self) -> String {
        self.detail.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Finishes the step and prints its result.
    pub fn done(mut self, text: impl AsRef<str>) {
        match self.bar.take() {
            Some(bar) => {
                bar.finish_and_clear();
                eprintln!("\x1b[32m✔\x1b[0m {}", text.as_ref());
            }
            None => eprintln!("* {}", text.as_ref()),
        }
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// The first few items, and the number of the others.
pub fn summary(items: &[String]) -> String {
    let named = items[..items.len().min(NAMED_LIMIT)].join("; ");
    if items.len() > NAMED_LIMIT { format!("{named}; and {} more", items.len() - NAMED_LIMIT) } else { named }
}
