//! Decides whether a panic ends the process. Tokio would end only the task, and leave a process that looks healthy.
//!
//! The default comes from [`crate::process::run`] or [`crate::process::run_server`]; [`fatal`] and [`contain`] override
//! it for one future. In a process that uses neither, such as a test, no panic ends the process.

use crate::log_queue;
use futures::FutureExt;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, PanicHookInfo};
use std::pin::Pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

/// The exit code of a Rust program whose main thread panics.
const EXIT_CODE: i32 = 101;

/// Whether `main` is running. Tasks may panic while the runtime shuts down after it.
static IS_ARMED: AtomicBool = AtomicBool::new(false);
/// Name prefixes of the threads in which a panic is fatal.
static THREADS: OnceLock<&[&str]> = OnceLock::new();

thread_local! {
    /// Whether a panic in the future that this thread is polling is fatal, if that future overrides the default.
    static IS_FATAL: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Installs the panic hook.
pub fn arm(is_fatal_by_default: bool) {
    IS_ARMED.store(true, Ordering::Relaxed);
    std::panic::set_hook(Box::new(move |panic| {
        // The standard hook would block on a stalled disk, and the process would never exit.
        let report = describe(panic);
        if !IS_ARMED.load(Ordering::Relaxed) {
            log_queue::write_last(report.as_bytes());
        } else if IS_FATAL.get().unwrap_or(is_fatal_by_default || is_fatal_thread()) {
            log_queue::write_last(report.as_bytes());
            std::process::exit(EXIT_CODE);
        } else {
            log_queue::write(report.as_bytes());
        }
    }));
}

/// The message, with a backtrace if `RUST_BACKTRACE` asks for one.
pub fn describe(panic: &PanicHookInfo<'_>) -> String {
    let message = format!("thread '{}' {panic}\n", std::thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured { format!("{message}{backtrace}") } else { message }
}

/// From now on, no panic ends the process.
pub fn disarm() {
    IS_ARMED.store(false, Ordering::Relaxed);
}

/// Makes a panic fatal in the threads whose names start with one of `prefixes`. Only the first call has an effect.
pub fn fatal_in_threads(prefixes: &'static [&'static str]) {
    _ = THREADS.set(prefixes);
}

fn is_fatal_thread() -> bool {
    let thread = std::thread::current();
    THREADS.get().zip(thread.name()).is_some_and(|(all, name)| all.iter().any(|prefix| name.starts_with(prefix)))
}

/// Makes a panic in `future` end the process, for a task that the component needs.
pub fn fatal<F: Future>(future: F) -> impl Future<Output = F::Output> {
    Scoped { is_fatal: true, future: Box::pin(future) }
}

/// Returns `None` if `future` panics, for work on one request or object, with which a user could otherwise end every
/// replica in turn. The panic is logged. Tasks that `future` spawns are not covered.
pub fn contain<F: Future>(future: F) -> impl Future<Output = Option<F::Output>> {
    AssertUnwindSafe(Scoped { is_fatal: false, future: Box::pin(future) }).catch_unwind().map(Result::ok)
}

/// Sets [`IS_FATAL`] while it polls a future.
struct Scoped<F> {
    is_fatal: bool,
    future: Pin<Box<F>>,
}

/// Restores [`IS_FATAL`], also during unwinding.
struct Restore(Option<bool>);

impl Drop for Restore {
    fn drop(&mut self) {
        IS_FATAL.set(self.0);
    }
}

impl<F: Future> Future for Scoped<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let _restore = Restore(IS_FATAL.replace(Some(self.is_fatal)));
        self.future.as_mut().poll(context)
    }
}
