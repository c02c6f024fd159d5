//! The scheduler: chooses a node for each pending pod and binds it.
//!
//! `watch` sends changes to `executor`, which feeds them to the I/O-free `scheduler`. That maintains `snapshot` and
//! `queue` and runs a `cycle` of `plugins` for each pod. `executor` then writes the decisions through `cluster`.

// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod budget;
pub mod change;
pub mod claim_users;
pub mod cluster;
pub mod cluster_event;
mod command;
mod compat;
pub mod condition;
pub mod configuration;
pub mod cycle;
pub mod decision;
pub mod equivalence;
pub mod executor;
mod explain;
pub mod fit_error;
pub mod node;
pub mod nominations;
pub mod object_cache;
pub mod plugins;
pub mod pod;
pub mod pod_affinity;
pub mod pod_attributes;
pub mod preemption;
pub mod profile;
pub mod queue;
pub mod recorder;
pub mod replica;
pub mod resources;
pub mod scheduler;
pub mod snapshot;
pub mod spread_rule;
mod storage_cache;
pub mod topology;
pub mod volume;
pub mod volume_wait;
pub mod watch;
pub mod why;

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod storage_tests;

pub use command::main;
pub use kubus_proto::host_port;

#[doc(hidden)]
pub use compat::root::*;

/// Items for the other crates of Kubus. They are not API.
#[doc(hidden)]
pub mod internal {
    pub mod explain {
        pub use crate::explain::{CSI_KINDS, Explainer};
    }
}
