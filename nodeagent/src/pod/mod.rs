//! Pods on this node: their state, state machine and status, and the task that runs each one.

pub(crate) mod accounts;
pub(crate) mod admission;
pub mod adopt;
pub(crate) mod allocation;
pub mod backoff;
pub mod container;
pub mod context;
pub mod definition;
pub mod env;
mod env_file;
pub mod ephemeral;
mod etc_hosts;
pub mod expansion;
pub mod files;
pub mod handler;
pub mod hook;
pub mod machine;
pub mod message;
mod oom_score;
pub mod perform;
mod placement;
mod planned_stop;
pub mod probe;
pub mod qos;
pub mod resize;
mod resize_progress;
pub mod resources;
pub mod restart;
mod restart_all;
pub mod runtime_class;
pub(crate) mod seccomp;
mod security;
pub mod service_links;
mod simulation;
pub mod state;
pub mod status;
pub mod status_writer;
pub mod stop;
pub mod task;
mod termination;
pub mod tokens;
mod user;
pub mod view;
pub mod volumes;

#[cfg(test)]
mod scenarios;
