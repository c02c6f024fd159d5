//! Logging and runtime setup for every component. Nothing here is generic, so it is compiled once.

use futures::future::LocalBoxFuture;
use std::io::IsTerminal;
use tracing_subscriber::EnvFilter;

/// Logs to standard error, filtered by `$KUBUS_LOG` or else by `default_filter`.
pub fn init_logging(default_filter: &str) {
    let filter = EnvFilter::try_from_env("KUBUS_LOG").unwrap_or_else(|_| EnvFilter::new(default_filter));
    let colours = std::io::stderr().is_terminal();
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(colours).init();
}

/// Sets up logging and runs a component's `main` on a multi-threaded runtime.
pub fn run(default_filter: &str, main: LocalBoxFuture<'_, anyhow::Result<()>>) -> anyhow::Result<()> {
    init_logging(default_filter);
    tokio::runtime::Runtime::new()?.block_on(main)
}
