//! What a host's supervisor does besides restarting processes.

pub mod hub;
pub mod maintenance;
pub mod role;
