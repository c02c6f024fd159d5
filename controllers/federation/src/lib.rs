//! Federation: a hub cluster places its objects in member clusters. See `docs/workloads/federation.md`.
//!
//! `cache` keeps a `mirror` of the hub and of each member, and `plan` decides all writes from those mirrors. The
//! `controller` passes them through the `queue` to the `writer`, and has `reviews` check the rights of policies' authors.
//! The public modules are what `kubus federation` shares with the controller.

pub mod account;
pub mod api;
mod body;
mod cache;
pub mod client;
mod controller;
pub mod credentials;
mod failures;
pub mod health;
pub mod install;
pub mod kinds;
mod measure;
mod member;
mod mirror;
pub mod objects;
mod plan;
mod queue;
mod reviews;
mod sharing;
mod stamp;
mod views;
mod writer;

pub use controller::run;
pub use plan::{ADOPTER, adopted, deletes_claims, locations};
