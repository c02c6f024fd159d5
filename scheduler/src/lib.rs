//! The scheduler: chooses a node for each pending pod and binds it.
//!
//! `watch` sends changes to `executor`, which feeds them to the I/O-free `scheduler`. That maintains `snapshot` and
//! `queue` and runs a `cycle` of `plugins` for each pod. `executor` then writes the decisions through `cluster`.

// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod budget;
mod change;
mod claim_users;
mod cluster;
mod cluster_event;
mod command;
mod condition;
pub mod configuration;
mod cycle;
mod decision;
mod equivalence;
mod executor;
pub mod explain;
mod fit_error;
pub mod forecast;
pub mod node;
mod nominations;
pub mod object_cache;
mod plugins;
pub mod pod;
mod pod_affinity;
mod pod_attributes;
mod preemption;
pub mod profile;
mod queue;
mod recorder;
pub mod replica;
mod resources;
pub mod scheduler;
mod snapshot;
mod spread_rule;
mod storage_cache;
mod topology;
mod volume;
mod volume_wait;
mod watch;

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod storage_tests;

pub use command::main;
pub use kubus_proto::host_port;
