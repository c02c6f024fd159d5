//! The refusals of a supervisor.

/// The error of a supervisor whose release is older than a request.
pub const UNKNOWN_REQUEST: &str = "this host's release does not know the request";
