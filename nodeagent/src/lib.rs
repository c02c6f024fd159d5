//! The node agent: runs the pods bound to its node and tells how they fare.

pub mod agent;
pub mod api;
mod command;
pub mod config;
pub mod configs;
pub mod event;
pub mod eviction;
pub mod image;
pub mod network;
pub mod node;
pub mod pod;
pub mod runtime;
pub mod shutdown;
pub mod static_pods;
pub mod streams;
pub mod sync;
pub mod upkeep;
pub mod usage;

pub use command::main;
