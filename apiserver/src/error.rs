//! Internal errors of the API server.

use kubus_proto::{ApiError, Reason};

/// Logs `error` and returns a 500 that names only `what` failed.
pub(crate) fn internal(what: &str, error: &dyn std::fmt::Display) -> ApiError {
    tracing::error!(%error, "{what}");
    ApiError::new(Reason::InternalError, format!("Internal error occurred: {what}"))
}
