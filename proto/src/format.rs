//! Format versions of what Kubus keeps on disk. Anything without a version is format 1.

/// A newer release wrote it.
#[derive(Debug, thiserror::Error)]
#[error(
    "the {what} has format {found}, but this release reads formats up to {supported}; use the newer release of Kubus that wrote it"
)]
pub struct NewerFormat {
    what: &'static str,
    found: u32,
    supported: u32,
}

/// Refuses a format above `supported`.
pub fn check(what: &'static str, found: u32, supported: u32) -> Result<(), NewerFormat> {
    if found > supported { Err(NewerFormat { what, found, supported }) } else { Ok(()) }
}
