//! Keeps a control plane's saved settings and the `ClusterSettings` object equal, and reports each host as a `ClusterHost`.
//!
//! A host must start without the API, so `cluster.json` stays what its processes run with. `proposal` decides which of
//! its values go into the object, and `adoption` which of the object's go into the file. `exchange` and `follow` execute
//! both, and `restart` then restarts the affected processes on one host at a time.

mod adoption;
pub mod command;
mod credentials;
mod exchange;
mod follow;
pub mod hosts;
mod memory;
pub mod origins;
mod proposal;
mod restart;
#[cfg(test)]
mod tests;
pub mod values;
pub mod worker;

pub use follow::follow;
pub use memory::{DIRECTORY, path as memory_path};
