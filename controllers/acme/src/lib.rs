//! Automatic certificates by ACME (RFC 8555). The leading controller manager runs this.
//!
//! `requests` finds the certificates that Ingresses and listeners ask for. `plan` decides what to check, order or refuse.
//! `executor` saves the plan's state and only then starts its `tasks`, so that no crash can hide an order from the limits.
//! `store` has that state, and `publish` shows it to tenants.

mod certificate;
mod executor;
mod observe;
mod plan;
mod publish;
mod requests;
mod stall;
mod store;
mod tasks;

pub use executor::{Config, EventSink, run};
pub use requests::Source;

/// The field manager of the controller's writes.
const MANAGER: &str = "kubus-acme";

/// The namespace and the name of an object. That of its Secret identifies a certificate.
type Key = (String, String);

/// A hash that is the same on every host and in every release.
fn hash(data: impl AsRef<[u8]>) -> u64 {
    let digest = ring::digest::digest(&ring::digest::SHA256, data.as_ref());
    digest.as_ref().iter().take(size_of::<u64>()).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}
