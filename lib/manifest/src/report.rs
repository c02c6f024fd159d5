//! Errors and warnings, each with its line.

use crate::limits::WARNING_LIMIT;
use std::fmt::{self, Write};
use std::mem::discriminant;

/// Why a text cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason} (column {column})")]
pub struct Error {
    /// Line, from 1.
    pub line: usize,
    /// Column, from 1.
    pub column: usize,
    /// What is wrong.
    pub reason: String,
}

/// Something that kubectl reads silently, although the author probably meant something else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// A map has a key twice. The last value wins.
    RepeatedKey {
        /// Line of the second key. In JSON, the first line of the document.
        line: usize,
        /// The key.
        key: String,
        /// Its path, such as `spec.containers[0].image`.
        path: String,
    },
    /// A `<<` merge replaces a key that is written above it.
    MergedOver {
        /// Line of the `<<`.
        line: usize,
        /// Path of the replaced key.
        path: String,
    },
    /// An unquoted key, such as `on` or `0x10`, is read as a boolean or number and so changes its spelling.
    ChangedKey {
        /// Its line.
        line: usize,
        /// The key as written.
        written: String,
        /// The key as read.
        key: String,
    },
    /// Text follows the end of a document without a `---` line, and is ignored up to the next one.
    IgnoredText {
        /// Its first line.
        line: usize,
    },
}

impl Warning {
    /// The line that the warning is about, from 1.
    pub fn line(&self) -> usize {
        match self {
            Warning::RepeatedKey { line, .. }
            | Warning::MergedOver { line, .. }
            | Warning::ChangedKey { line, .. }
            | Warning::IgnoredText { line } => *line,
        }
    }

    /// The error for a caller that refuses the text instead of warning.
    pub fn into_error(self) -> Error {
        let reason = match &self {
            Warning::RepeatedKey { key, .. } => format!("key {key:?} already set in map"),
            Warning::IgnoredText { .. } => "did not find expected <document start>; check the indentation".to_owned(),
            other => other.to_string(),
        };
        Error { line: self.line(), column: 1, reason }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::RepeatedKey { path, .. } => write!(f, "duplicate field {path:?}; the last value is used"),
            Warning::MergedOver { path, .. } => {
                write!(f, "\"<<\" replaces the field {path:?} above it; put \"<<\" first to keep the field")
            }
            Warning::ChangedKey { written, key, .. } => {
                write!(f, "the key {written} is read as {key:?}; quote it to keep its spelling")
            }
            Warning::IgnoredText { .. } => f.write_str(
                "the document ends here and the text up to the next \"---\" line is ignored; check the indentation, \
                 separators and line endings",
            ),
        }
    }
}

/// Collects warnings. The limit applies to each kind, so that one kind cannot hide another.
#[derive(Default)]
pub(crate) struct Warnings(pub(crate) Vec<Warning>);

impl Warnings {
    pub(crate) fn add(&mut self, warning: Warning) {
        let alike = self.0.iter().filter(|other| discriminant(*other) == discriminant(&warning)).count();
        if alike < WARNING_LIMIT && !self.0.contains(&warning) {
            self.0.push(warning);
        }
    }
}

/// The path from a document's root to the value that is being read.
pub(crate) struct Path {
    /// Each step as `.key` or `[index]`.
    text: String,
    /// The length of `text` before each step.
    starts: Vec<usize>,
}

impl Default for Path {
    fn default() -> Self {
        Self { text: String::with_capacity(Self::LIMIT_CHARS), starts: Vec::new() }
    }
}

impl Path {
    /// Longest path in a warning. Without a limit, each repeated key could copy a huge parent key.
    const LIMIT_CHARS: usize = 512;

    pub(crate) fn push_key(&mut self, key: &str) {
        self.push(format_args!(".{key:.0$}", Self::LIMIT_CHARS));
    }

    pub(crate) fn push_index(&mut self, index: usize) {
        self.push(format_args!("[{index}]"));
    }

    fn push(&mut self, step: fmt::Arguments<'_>) {
        self.starts.push(self.text.len());
        if self.text.len() <= Self::LIMIT_CHARS {
            _ = self.text.write_fmt(step);
        }
    }

    pub(crate) fn pop(&mut self) {
        self.text.truncate(self.starts.pop().unwrap_or_default());
    }

    /// The path of a key in the current map.
    pub(crate) fn of(&self, key: &str) -> String {
        let path = format!("{}.{key}", self.text);
        path.strip_prefix('.').unwrap_or(&path).to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_cut_below_a_long_key_and_complete_again_after_it() {
        let mut path = Path::default();
        path.push_key("items");
        path.push_index(3);
        path.push_key(&"é".repeat(2 * Path::LIMIT_CHARS));
        path.push_key("omitted");
        assert_eq!(path.of("name"), format!("items[3].{}.name", "é".repeat(Path::LIMIT_CHARS)));
        path.pop();
        path.pop();
        assert_eq!(path.of("name"), "items[3].name");
    }
}
