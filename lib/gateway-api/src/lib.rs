//! The objects of Gateway API: their types, their watches, and the writer of their status.
//!
//! No proxied request waits for this code, so it is built for size, unlike the Ingress controller that uses it.

mod resources;
pub mod types;
mod watch;
mod writer;

pub use resources::{Cache, Fault, Resources, RouteKind, key_of};
pub use watch::{follow, is_for_cert_manager};
pub use writer::{Write, send_writes};
