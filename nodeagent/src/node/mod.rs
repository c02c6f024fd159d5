//! The agent's Node object: registration, status and heartbeats.

pub mod allocatable;
pub(crate) mod duplicate;
pub mod heartbeat;
pub mod images;
pub(crate) mod labels;
pub mod local_volumes;
pub mod object;
pub mod register;
pub(crate) mod storage;
