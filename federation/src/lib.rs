//! Federation: a hub cluster places its objects in member clusters. See `docs/federation.md`.
//!
//! `cache` mirrors the hub and each member, `plan` decides all writes from those mirrors, and `controller` sends them.

mod api;
mod cache;
mod client;
mod commands;
mod controller;
mod credentials;
mod health;
mod kinds;
mod member;
mod objects;
mod plan;

/// For the CLI; not part of the API.
#[doc(hidden)]
pub mod internal {
    pub use crate::api::MEMBERS_PATH;
    pub use crate::commands::Command;
}
