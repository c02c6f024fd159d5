//! Recognizes the severity that a log line states. The dashboard's `model/logs.js` has the same rules.

use regex::bytes::Regex;
use serde::{Deserialize, Serialize};
use std::sync::LazyLock;

const WORDS: &str = "trace|debug|dbg|info|inf|notice|warning|warn|wrn|error|err|fatal|panic|critical|crit|alert|emerg";

/// The first pattern that matches decides. Its one matching group is the level.
static PATTERNS: LazyLock<[Regex; 3]> = LazyLock::new(|| {
    [
        // klog's header.
        r"^([IWEF])\d{4} ".to_owned(),
        // A field of JSON or logfmt.
        format!(r#"(?i)(?:level|lvl|severity)"?[=:] ?"?({WORDS})\b"#),
        // `error:` at the start, `[error]`, or a word in capitals, which may follow a colour code.
        format!(r"(?i:^({WORDS}):|\[({WORDS})\])|(?:\b|\dm)({})\b", WORDS.to_uppercase()),
    ]
    .map(|pattern| Regex::new(&format!("(?-u){pattern}")).expect("a valid pattern"))
});

/// How serious a line is, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    /// Also `trace`.
    Debug,
    /// Also `notice`.
    Info,
    /// Also `warn`.
    Warning,
    /// Also `fatal`, `panic` and syslog's higher levels.
    Error,
}

impl Severity {
    /// `None` if the line states none.
    pub fn of(line: &[u8]) -> Option<Self> {
        let groups = PATTERNS.iter().find_map(|pattern| pattern.captures(line))?;
        Some(match groups.iter().skip(1).flatten().next()?.as_bytes().first()?.to_ascii_lowercase() {
            b't' | b'd' => Self::Debug,
            b'i' | b'n' => Self::Info,
            b'w' => Self::Warning,
            _ => Self::Error,
        })
    }
}
