//! Container images: references, credentials, pulls and garbage collection.

mod access;
pub mod collection;
pub mod collector;
pub mod fetch;
mod host_logins;
pub(crate) mod loaded;
pub mod login;
mod origin;
pub mod pulled;
pub mod reference;
pub(crate) mod registries;

pub use fetch::ImageFetcher;
