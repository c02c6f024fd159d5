//! The node's own object: registered, kept true, and its signs of life.

pub mod allocatable;
pub mod heartbeat;
pub mod images;
pub mod local_volumes;
pub mod object;
pub mod register;

#[doc(hidden)]
pub use crate::compat::node::*;
