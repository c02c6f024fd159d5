//! A cluster's keys and certificates: their creation, renewal, rotation and revocation.

pub mod credentials;
pub mod encryption;
pub mod identity;
pub mod pki;
pub mod stored_keys;
