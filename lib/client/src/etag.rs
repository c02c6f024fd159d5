//! Entity tags of documents. A gateway forwards `If-None-Match`, so that an unchanged document does not cross the bus.

use sha2::{Digest, Sha256};

/// The query parameter that carries the header. On a match the API server responds 304, with the tag as the body.
pub const IF_NONE_MATCH: &str = "ifNoneMatch";

/// The quoted tag of a response body.
pub fn of(body: &[u8]) -> String {
    format!("\"{}\"", hex::encode_upper(Sha256::digest(body)))
}

/// Whether the value of an `If-None-Match` header lists `tag`.
pub fn matches(header: &str, tag: &str) -> bool {
    header.split(',').any(|listed| listed.trim().trim_start_matches("W/") == tag)
}
