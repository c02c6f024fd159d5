//! Runs a host command with a timeout. Every subprocess of the node agent goes through here.

pub use kubus_os::subprocess::{run, run_with_input};
