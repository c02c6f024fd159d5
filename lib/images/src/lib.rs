//! The cluster's registry settings, the pulls that they change, and the format of images that are loaded without a registry.
//!
//! Docker has mirrors only for Docker Hub, and takes CAs and plain HTTP only from the administrator's files. So for such a
//! pull the node agent opens a relay on loopback, which Docker trusts as it is. Docker still verifies every digest.

mod connection;
mod field;
mod file;
pub mod loaded;
mod login;
mod published;
mod relay;
mod settings;
mod tls;
mod upstream;

pub use connection::UpstreamError;
pub use file::{FILE_LIMIT_BYTES, FileError, Parsed, parse};
pub use published::config_digests;
pub use relay::Relay;
pub use settings::{Credentials, Registries, SECRET_KEY, SECRET_NAME, SECRET_NAMESPACE, Source};
pub use upstream::Upstream;
