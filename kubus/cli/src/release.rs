//! The version and commit of this binary.

use kubus_proto::VERSION;
use std::sync::{LazyLock, OnceLock};

/// How many characters of the commit `--version` shows.
const SHORT_COMMIT: usize = 12;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the commit, which only the `kubus` crate knows. Call it before anything else.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The full commit, or an empty string if it is unknown.
pub(crate) fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or_default()
}

/// The version with the commit, as `--version` prints it.
pub fn version() -> &'static str {
    static TEXT: LazyLock<String> =
        LazyLock::new(|| format!("{VERSION} (commit {})", commit().get(..SHORT_COMMIT).unwrap_or("unknown")));
    &TEXT
}
