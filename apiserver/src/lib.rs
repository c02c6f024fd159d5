//! The API server: pipeline, kinds, patch, Raft, store, event publishing. It dials no node.

pub mod admission;
pub mod aggregation;
pub mod audit;
pub mod authenticate;
pub mod authorize;
mod backup;
pub mod behaviour;
pub mod bootstrap;
pub mod cel;
mod command;
pub mod convert;
pub mod custom;
pub mod discovery;
pub mod dynamic;
pub mod event_ttl;
mod flow_control;
mod go_regex;
pub mod managed_fields;
mod monitor;
pub mod openapi;
pub mod patch;
pub mod pipeline;
pub mod quota_status;
pub mod schema;
pub mod server;
pub mod usage;
pub mod webhook;

pub use command::main;
pub use kubus_storage::{encryption, publish, raft, state, store};
