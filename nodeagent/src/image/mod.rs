//! Images of containers: names, pull policies, bounded pulls, and their end.

mod access;
pub mod collection;
pub mod collector;
pub mod fetch;
mod host_logins;
pub mod login;
pub mod pulled;
pub mod reference;

pub use fetch::ImageFetcher;
