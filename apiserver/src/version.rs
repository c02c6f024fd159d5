//! The response to `/version`.

use kubus_proto::VERSION;
use serde_json::{Value, json};
use std::sync::OnceLock;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the commit, which only the `kubus` crate knows. Call it before the server starts.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The fields that clients require. The build records neither uncommitted changes nor its date.
pub(crate) fn document() -> Value {
    let mut numbers = VERSION.trim_start_matches('v').split('.');
    let mut number = || numbers.next().unwrap_or_default();
    // Clients expect Go's names.
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    json!({
        "major": number(), "minor": number(), "gitVersion": VERSION,
        "gitCommit": COMMIT.get().copied().unwrap_or_default(), "gitTreeState": "",
        "buildDate": "1970-01-01T00:00:00Z", "goVersion": "", "compiler": "rustc",
        "platform": format!("{}/{architecture}", std::env::consts::OS),
    })
}
