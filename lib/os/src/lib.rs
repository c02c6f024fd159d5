//! The process and its machine: startup, logs, panics, retries, subprocesses, network interfaces and the Docker socket.

// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod arp;
pub mod docker;
pub mod facts;
pub mod files;
pub mod log_file;
pub mod log_queue;
pub mod netlink;
pub mod open_files;
pub mod panics;
pub mod process;
pub mod retry;
pub mod sock_diag;
pub mod starvation;
pub mod subprocess;
