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

/// For the CLI; not part of the API.
#[doc(hidden)]
pub mod internal {
    pub use crate::api::{HUB, MEMBERS_PATH};
    pub use crate::commands::Command;
    pub use crate::plan::locations;
}
