//! Recognizes the severity that a log line states. The dashboard's `model/logs.js` has the same rules.

use crate::logs::displayed;
use regex::bytes::{Captures, Regex};
use serde::{Deserialize, Serialize};
use std::sync::LazyLock;

const WORDS: &str = "trace|trc|debug|dbg|information|info|inf|notice|warning|warn|wrn|error|erro|err|severe|fatal|fata|ftl|\
                     panic|critical|crit|alert|emergency|emerg";
const KEYS: &str = "(?:log[._]?|@)?level(?:_?name)?|lvl|severity(?:_?text)?|@l";
/// The start of a line such as `java.io.IOException: closed`.
pub(crate) const EXCEPTION: &str = r"(?:[\w$]+\.)*(?:[A-Z][\w$]*)?(?:Error|Exception)(?: \[\w+\])?(?::|$)";
/// How far into a line of plain text its level may be.
const PREFIX_BYTES: usize = 1_024;

/// In each pattern, the one group that matches is the level. A match without a group is an error.
fn compile(alternatives: &[&str]) -> Regex {
    Regex::new(&format!("(?-u){}", alternatives.join("|"))).expect("a valid pattern")
}

/// A word, a number of pino and Bunyan, or MongoDB's letter.
static JSON: LazyLock<Regex> = LazyLock::new(|| {
    compile(&[&format!(r#"(?i:[{{,]\s*"(?:{KEYS})"\s*:\s*(?:"({WORDS})"|([1-6]0)\b))"#), r#"\},"s":"([DIWEF])\d?""#])
});

/// The level of the outermost object, or else the first nested one, such as ECS' `log.level`.
fn json_level(line: &[u8]) -> Option<Captures<'_>> {
    let mut nesting = Nesting::default();
    let mut scanned = 0;
    let mut nested = None;
    for groups in JSON.captures_iter(line) {
        // A match begins with the brace or comma before its key.
        let key = groups.get(0)?.start() + 1;
        line[scanned..key].iter().for_each(|byte| nesting.step(*byte));
        scanned = key;
        if nesting.depth == 1 {
            return Some(groups);
        }
        nested.get_or_insert(groups);
    }
    nested
}

/// How many JSON objects are open.
#[derive(Default)]
struct Nesting {
    depth: isize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Nesting {
    fn step(&mut self, byte: u8) {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'\\' => self.is_escaped = true,
            b'"' => self.is_in_string = !self.is_in_string,
            b'{' if !self.is_in_string => self.depth += 1,
            b'}' if !self.is_in_string => self.depth -= 1,
            _ => {}
        }
    }
}

/// It skips the other pairs, whose quoted values may mention levels.
static LOGFMT: LazyLock<Regex> = LazyLock::new(|| {
    compile(&[&format!(r#"(?i)^(?:[\w.@-]+=(?:"(?:[^"\\]|\\.)*"|[^\s"]*) +)*?(?:{KEYS})="?({WORDS})\b"#)])
});

/// The leftmost match decides, because the message follows the level.
static TEXT: LazyLock<Regex> = LazyLock::new(|| {
    compile(&[
        // klog, .NET and Redis.
        r"^([IWEF])\d{4} |^(?:[\d:.TZ/ -]+ )?(trce|dbug|info|warn|fail|crit): |^\d+:[MSCX] \d+ \w+ \d+ [\d:.]+ ([#*]) ",
        &format!(r#"(?i:(?:^|[\s{{,])"?(?:{KEYS})"?[=:] ?"?({WORDS})\b)"#),
        // Also Apache's `[core:error]` and zap's columns.
        &format!(
            r"(?i:^(?:[\d:.TZ/ -]+ )?({WORDS}):|\[(?:\w+:)?({WORDS}) *\]|\t({WORDS})\t|(?:^|\] )(?:PHP|npm) ({WORDS})\b)"
        ),
        // Not in a URL.
        &format!(r"(?:^|[^\w/=?&])({})\b", WORDS.to_uppercase()),
        r"^(?:Traceback \(most|Exception in thread |Unhandled exception|[Ff]atal error:|thread '.* panicked at )",
        &format!("^{EXCEPTION}"),
    ])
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
        Self::of_displayed(&displayed(line))
    }

    pub(crate) fn of_displayed(text: &str) -> Option<Self> {
        let line = text.as_bytes();
        let prefix = &line[..line.len().min(PREFIX_BYTES)];
        let field = if text.starts_with('{') { json_level(line) } else { LOGFMT.captures(prefix) };
        let groups = field.or_else(|| TEXT.captures(prefix))?;
        let initial = groups.iter().skip(1).flatten().find_map(|level| level.as_bytes().first());
        Some(match initial.map(u8::to_ascii_lowercase) {
            Some(b't' | b'd' | b'1' | b'2') => Self::Debug,
            Some(b'i' | b'n' | b'3' | b'*') => Self::Info,
            Some(b'w' | b'4' | b'#') => Self::Warning,
            _ => Self::Error,
        })
    }

    /// Its name in parameters and results.
    pub fn name(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_of_common_loggers_are_recognized() {
        for example in include_str!("logs/severities.txt").lines() {
            let (expected, line) = example.split_once(' ').expect("a level and a line");
            assert_eq!(Severity::of(line.as_bytes()).map_or("none", Severity::name), expected, "{line}");
        }
        assert_eq!(Severity::of(b"\x1b[41mfail\x1b[0m: Shop[0]"), Some(Severity::Error));
    }
}
