//! The commands that start, change and stop a host.

pub mod cluster;
pub mod down;
pub mod host_command;
mod in_docker;
pub mod join;
pub mod member;
mod next_steps;
pub mod node;
mod node_data;
mod plan;
pub mod purge;
pub mod ready;
pub mod recover;
mod rejoin;
pub mod restart;
pub mod rotate;
pub mod up;
pub mod validate;
