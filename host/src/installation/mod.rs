//! The release that is installed on this host, and its replacement by another.

pub mod host;
pub mod release;
#[cfg(test)]
mod script_tests;
