//! Federation: a hub cluster places its objects in member clusters. See `docs/workloads/federation.md`.
//!
//! `cache` keeps a `mirror` of the hub and of each member, and `plan` decides all writes from those mirrors. The
//! `controller` passes them through the `queue` to the `writer`, and has `reviews` check the rights of policies' authors.

mod api;
mod body;
mod cache;
mod client;
mod commands;
mod controller;
mod credentials;
mod failures;
mod health;
mod install;
mod kinds;
mod measure;
mod member;
mod mirror;
mod objects;
mod plan;
mod queue;
mod reviews;
mod stamp;
mod views;
mod watched;
mod writer;

pub use api::{HUB, MEMBERS_PATH};
pub use commands::Command;
pub use plan::locations;
