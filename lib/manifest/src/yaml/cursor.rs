//! A position in a text, and YAML's character classes.

use crate::report::Error;

/// A position.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    /// Line, from 1.
    pub(super) line: usize,
    /// Column in characters, from 0.
    pub(super) column: usize,
}

impl Mark {
    pub(super) fn error(self, reason: impl Into<String>) -> Error {
        Error { line: self.line, column: self.column + 1, reason: reason.into() }
    }
}

/// The end of the text, as [`Cursor::peek`] returns it. A text that contains NUL is refused beforehand.
pub(super) const END: char = '\0';

pub(super) fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t')
}

/// YAML 1.1 also counts NEL and the Unicode line and paragraph separators.
pub(super) fn is_break(c: char) -> bool {
    matches!(c, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

pub(super) fn ends_line(c: char) -> bool {
    c == END || is_break(c)
}

pub(super) fn ends_word(c: char) -> bool {
    is_blank(c) || ends_line(c)
}

pub(super) fn is_flow_indicator(c: char) -> bool {
    matches!(c, ',' | '[' | ']' | '{' | '}')
}

/// The unread part of a text.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a> {
    rest: &'a str,
    pub(super) at: Mark,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(text: &'a str, line: usize) -> Self {
        Self { rest: text, at: Mark { line, column: 0 } }
    }

    /// Fails at the first character that YAML does not allow.
    pub(super) fn check_characters(mut self) -> Result<(), Error> {
        let is_forbidden = |c: char| (c.is_control() && !is_blank(c) && !is_break(c)) || "\u{fffe}\u{ffff}".contains(c);
        let Some(offset) = self.rest.find(is_forbidden) else { return Ok(()) };
        let found = self.rest[offset..].chars().next().unwrap_or(END);
        self.rest = &self.rest[..offset];
        while self.peek() != END {
            self.take_while(|c| !is_break(c));
            self.take_break();
        }
        let advice = if found == '\0' { "save the file as UTF-8" } else { "remove it, or escape it in double quotes" };
        Err(self.at.error(format!("control characters are not allowed: found U+{:04X}; {advice}", u32::from(found))))
    }

    pub(super) fn peek(&self) -> char {
        self.rest.chars().next().unwrap_or(END)
    }

    pub(super) fn peek_second(&self) -> char {
        self.rest.chars().nth(1).unwrap_or(END)
    }

    /// Consumes a character that is not a line break.
    pub(super) fn take(&mut self) -> char {
        let mut characters = self.rest.chars();
        let taken = characters.next().unwrap_or(END);
        self.rest = characters.as_str();
        self.at.column += 1;
        taken
    }

    /// Consumes `expected` if it is next. It has no line break.
    pub(super) fn take_text(&mut self, expected: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(expected) else { return false };
        self.rest = rest;
        self.at.column += expected.chars().count();
        true
    }

    /// Consumes characters while `is_wanted`, which must be false for line breaks.
    pub(super) fn take_while(&mut self, is_wanted: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|c| !is_wanted(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        self.at.column += taken.chars().count();
        taken
    }

    /// Consumes a line break if one is next, and returns the character that it adds to a scalar.
    pub(super) fn take_break(&mut self) -> Option<char> {
        if !is_break(self.peek()) {
            return None;
        }
        let taken = if self.take_text("\r\n") { '\n' } else { self.take() };
        self.at = Mark { line: self.at.line + 1, column: 0 };
        Some(if matches!(taken, '\u{2028}' | '\u{2029}') { taken } else { '\n' })
    }

    /// Whether `---` or `...` is next, as a word at the start of a line.
    pub(super) fn is_at_document_marker(&self) -> bool {
        let mut ahead = *self;
        self.at.column == 0 && (ahead.take_text("---") || ahead.take_text("...")) && ends_word(ahead.peek())
    }

    /// Whether `%YAML` or `%TAG` is next, as a word at the start of a line.
    pub(super) fn is_at_directive(&self) -> bool {
        let mut ahead = *self;
        self.at.column == 0 && (ahead.take_text("%YAML") || ahead.take_text("%TAG")) && is_blank(ahead.peek())
    }

    /// Whether only a comment, or nothing, is left on the line.
    pub(super) fn is_at_line_end(&self) -> bool {
        self.peek() == '#' || ends_line(self.peek())
    }
}
