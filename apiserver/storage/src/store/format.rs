//! The format versions of a store.

/// The format that this release writes. Format 2 added the rows for format, store id and digest, and format 3 the
/// change segments and compressed log entries.
pub const FORMAT: u32 = 3;
/// Format 3 during a round of the journal. Release 0.3.0 refuses it, instead of opening the store without its last
/// entries.
pub(crate) const ROUND_FORMAT: u32 = 1_003;
