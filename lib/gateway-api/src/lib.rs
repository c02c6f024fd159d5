//! The objects of Gateway API: their types, their watches, and the writer of their status.
//!
//! No proxied request waits for this code, so it is built for size, unlike the Ingress controller that uses it.
#![allow(missing_docs, reason = "the types and fields are those of Gateway API's reference")]

mod resources;
mod types;
mod watch;
mod writer;

/// For Kubus' other crates; not API.
#[doc(hidden)]
pub mod internal {
    pub use crate::resources::{Cache, Fault, Resources, RouteKind, key_of};
    pub use crate::watch::{follow, is_for_cert_manager};
    pub use crate::writer::{Write, send_writes};

    pub mod types {
        pub use crate::types::*;
    }
}
