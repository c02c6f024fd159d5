//! Container images: references, credentials, pulls and garbage collection.

mod access;
pub mod collection;
pub mod collector;
pub(crate) mod fetch;
mod host_logins;
pub(crate) mod loaded;
pub mod login;
mod origin;
pub(crate) mod pulled;
pub(crate) mod reference;
pub(crate) mod registries;

pub use fetch::ImageFetcher;
