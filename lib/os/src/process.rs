//! Logging and runtime setup for every component. Nothing here is generic, so it is compiled once.

use crate::{log_queue, panics};
use futures::future::LocalBoxFuture;
use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use tracing_subscriber::EnvFilter;

pub use crate::log_queue::flush_log;

/// Whether [`print_message`] writes to a log, and not to a user who waits for a command.
static ARE_MESSAGES_QUEUED: AtomicBool = AtomicBool::new(false);

/// Logs to standard error, filtered by `$KUBUS_LOG` or else by `default_filter`. Logging never blocks: lines that
/// cannot be written are dropped and counted. Call [`flush_log`] before the process ends.
pub fn init_logging(default_filter: &str) {
    let filter = EnvFilter::try_from_env("KUBUS_LOG").unwrap_or_else(|_| EnvFilter::new(default_filter));
    tracing_subscriber::fmt()
        .with_writer(|| log_queue::Writer)
        .with_ansi(std::io::stderr().is_terminal())
        // It would report a failed write with `eprintln!`, which panics when it fails too.
        .log_internal_errors(false)
        .with_env_filter(filter)
        .init();
    std::panic::set_hook(Box::new(|panic| log_queue::write_last(panics::describe(panic).as_bytes())));
}

/// From now on, [`print_message`] never blocks. A command calls it when it becomes a daemon.
pub fn queue_messages() {
    ARE_MESSAGES_QUEUED.store(true, Ordering::Relaxed);
}

/// Prints a line to standard error. Unlike `eprintln!`, it does not panic if the write fails.
pub fn print_message(message: std::fmt::Arguments<'_>) {
    if ARE_MESSAGES_QUEUED.load(Ordering::Relaxed) {
        log_queue::write(format!("{message}\n").as_bytes());
    } else {
        _ = writeln!(std::io::stderr(), "{message}");
    }
}

/// Sets up logging and runs a component's `main` on a multi-threaded runtime. A panic in any task or thread ends the
/// process, except within [`panics::contain`].
pub fn run(default_filter: &str, main: LocalBoxFuture<'_, anyhow::Result<()>>) -> anyhow::Result<()> {
    run_with(default_filter, true, main)
}

/// Like [`run`], for a component whose tasks mostly serve one request or connection each, and are partly spawned by
/// libraries. A panic ends the process only in `main`, within [`panics::fatal`] and in [`panics::fatal_in_threads`].
pub fn run_server(default_filter: &str, main: LocalBoxFuture<'_, anyhow::Result<()>>) -> anyhow::Result<()> {
    run_with(default_filter, false, main)
}

fn run_with(
    default_filter: &str,
    are_panics_fatal: bool,
    main: LocalBoxFuture<'_, anyhow::Result<()>>,
) -> anyhow::Result<()> {
    init_logging(default_filter);
    let runtime = tokio::runtime::Runtime::new()?;
    panics::arm(are_panics_fatal);
    runtime.spawn(crate::starvation::monitor());
    let result = runtime.block_on(panics::fatal(main));
    panics::disarm();
    if result.is_err() {
        // Dropping the runtime would wait for blocking tasks, which may hang on the disk that failed.
        runtime.shutdown_background();
    } else {
        drop(runtime);
    }
    flush_log();
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};

    /// Makes the test binary run one case as a component.
    const CASE: &str = "KUBUS_PROCESS_CASE";

    async fn bug() {
        tokio::task::yield_now().await;
        panic!("a bug");
    }

    async fn component(case: &str) -> anyhow::Result<()> {
        tracing::error!("a line that cannot be written");
        if case == "verbose" {
            (0..50_000).for_each(|line| tracing::error!(line, "more than a pipe and the queue hold"));
            panic!("a bug");
        }
        panics::fatal_in_threads(&["writer"]);
        match case {
            "task" => _ = tokio::spawn(bug()).await,
            "fatal" => _ = tokio::spawn(panics::fatal(bug())).await,
            "contained" => assert_eq!(panics::contain(bug()).await, None),
            "after-contained" => {
                _ = tokio::spawn(panics::fatal(async { (panics::contain(bug()).await, bug().await) })).await
            }
            "hung" => {
                drop(tokio::task::spawn_blocking(|| std::thread::sleep(std::time::Duration::MAX)));
                anyhow::bail!("the disk failed");
            }
            thread => _ = std::thread::Builder::new().name(thread.to_owned()).spawn(|| panic!("a bug"))?.join(),
        }
        Ok(())
    }

    #[test]
    fn only_a_panic_in_needed_work_ends_a_process_whose_log_is_full() {
        if let Some((kind, case)) = std::env::var(CASE).unwrap_or_default().split_once(' ') {
            let run = if kind == "server" { run_server } else { run };
            std::process::exit(i32::from(run("info", Box::pin(component(case))).is_err()));
        }
        for (case, code) in [
            ("plain task", 101),
            ("plain helper", 101),
            ("plain contained", 0),
            ("plain hung", 1),
            ("server task", 0),
            ("server helper", 0),
            ("server contained", 0),
            ("server fatal", 101),
            ("server after-contained", 101),
            ("server writer-1", 101),
        ] {
            let full = std::fs::File::create("/dev/full").expect("a device");
            let mut child = Command::new(std::env::current_exe().expect("a path"));
            child.args(["only_a_panic_in_needed_work", "--nocapture"]).env(CASE, case);
            let status = child.stdout(Stdio::null()).stderr(full).status().expect("runs");
            assert_eq!(status.code(), Some(code), "{case}");
        }
    }

    fn child(case: &str) -> Command {
        let mut child = Command::new(std::env::current_exe().expect("a path"));
        child.args(["only_a_panic_in_needed_work", "--nocapture"]).env(CASE, case);
        child.stdout(Stdio::null()).stderr(Stdio::piped());
        child
    }

    #[test]
    fn log_is_flushed_on_exit_and_on_panic() {
        for (case, last) in [("plain hung", "a line that cannot be written"), ("plain task", "a bug")] {
            let log = String::from_utf8(child(case).output().expect("runs").stderr).expect("text");
            assert!(log.contains("a line that cannot be written") && log.contains(last), "{case}: {log}");
        }
    }

    #[test]
    fn stalled_log_blocks_neither_the_process_nor_its_exit() {
        // Nothing reads the pipe.
        let mut running = child("plain verbose").spawn().expect("starts");
        assert_eq!(running.wait().expect("ends").code(), Some(101));
    }
}
