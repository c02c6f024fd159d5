//! Scans the text of plain, quoted and block scalars.

use super::cursor::{Cursor, END, ends_line, ends_word, is_blank, is_break, is_flow_indicator};
use crate::report::Error;

/// The error for a line that is indented with a tab.
pub(super) const TAB_INDENTATION: &str = "found a tab character that violates indentation; indent with spaces";

/// Scans a plain scalar, whose further lines start at `indent` or later. Also returns whether the cursor stopped at the
/// start of a new line.
pub(super) fn plain(cursor: &mut Cursor<'_>, indent: usize, in_flow: bool) -> Result<(String, bool), Error> {
    let (mut text, mut gap, mut is_new_line) = (String::new(), String::new(), false);
    let ends_scalar = |cursor: &Cursor<'_>| match cursor.peek() {
        ':' => ends_word(cursor.peek_second()),
        c => ends_word(c) || (in_flow && is_flow_indicator(c)),
    };
    while !cursor.is_at_document_marker() && cursor.peek() != '#' && !ends_scalar(cursor) {
        text.push_str(&gap);
        while !ends_scalar(cursor) {
            text.push(cursor.take());
        }
        let line = cursor.at.line;
        let first_tab;
        (gap, first_tab) = folded_gap(cursor);
        is_new_line = cursor.at.line > line;
        if !in_flow && first_tab.is_some_and(|column| column < indent) && !cursor.is_at_line_end() {
            return Err(cursor.at.error(TAB_INDENTATION));
        }
        if !in_flow && cursor.at.column < indent {
            break;
        }
    }
    Ok((text, is_new_line))
}

/// Consumes the white space between two words. Returns what it folds to, and the column of the first tab in the
/// indentation of the line where it ends.
fn folded_gap(cursor: &mut Cursor<'_>) -> (String, Option<usize>) {
    let blanks = cursor.take_while(is_blank);
    let Some(first) = cursor.take_break() else { return (blanks.to_owned(), None) };
    let (mut breaks, first_tab) = empty_lines(cursor);
    match first {
        '\n' if breaks.is_empty() => breaks.push(' '),
        '\n' => {}
        other => breaks.insert(0, other),
    }
    (breaks, first_tab)
}

/// Consumes empty lines and the next line's indentation. Returns their line breaks, and the column of the first tab in
/// that indentation.
fn empty_lines(cursor: &mut Cursor<'_>) -> (String, Option<usize>) {
    let mut breaks = String::new();
    loop {
        let first_tab = cursor.take_while(is_blank).find('\t');
        match cursor.take_break() {
            Some(line_break) => breaks.push(line_break),
            None => return (breaks, first_tab),
        }
    }
}

/// Scans a scalar in single or double quotes. Its lines may have any indentation.
pub(super) fn quoted(cursor: &mut Cursor<'_>) -> Result<String, Error> {
    let start = cursor.at;
    let quote = cursor.take();
    let mut text = String::new();
    loop {
        match cursor.peek() {
            END => return Err(start.error("found unexpected end of stream; close this quote")),
            _ if cursor.is_at_document_marker() => return Err(cursor.at.error("found unexpected document indicator")),
            '\'' if quote == '\'' && cursor.take_text("''") => text.push('\''),
            c if c == quote => {
                cursor.take();
                return Ok(text);
            }
            '\\' if quote == '"' => {
                cursor.take();
                match cursor.take_break() {
                    Some(_) => text.push_str(&empty_lines(cursor).0),
                    None => text.push(escaped(cursor)?),
                }
            }
            c if ends_word(c) => text.push_str(&folded_gap(cursor).0),
            _ => text.push(cursor.take()),
        }
    }
}

/// Scans what follows a backslash.
fn escaped(cursor: &mut Cursor<'_>) -> Result<char, Error> {
    let start = cursor.at;
    let mut code = match cursor.take() {
        c @ (' ' | '\t' | '"' | '\'' | '/' | '\\') => c.into(),
        '0' => 0,
        'a' => 0x07,
        'b' => 0x08,
        't' => 0x09,
        'n' => 0x0a,
        'v' => 0x0b,
        'f' => 0x0c,
        'r' => 0x0d,
        'e' => 0x1b,
        'N' => 0x85,
        '_' => 0xa0,
        'L' => 0x2028,
        'P' => 0x2029,
        'x' => hexadecimal(cursor, 2)?,
        'u' => hexadecimal(cursor, 4)?,
        'U' => hexadecimal(cursor, 8)?,
        _ => return Err(start.error("found unknown escape character; double the backslash, or use single quotes")),
    };
    // A surrogate pair, as JSON writes it.
    if (0xd800..0xdc00).contains(&code) && cursor.take_text("\\u") {
        let low = hexadecimal(cursor, 4)?;
        if (0xdc00..0xe000).contains(&low) {
            code = 0x10000 + ((code - 0xd800) << 10) + (low - 0xdc00);
        }
    }
    char::from_u32(code).ok_or_else(|| start.error("found invalid Unicode character escape code"))
}

fn hexadecimal(cursor: &mut Cursor<'_>, digits: usize) -> Result<u32, Error> {
    let start = cursor.at;
    let code = (0..digits).try_fold(0, |code, _| Some((code << 4) | cursor.take().to_digit(16)?));
    code.ok_or_else(|| start.error("did not find expected hexadecimal number"))
}

/// Scans a literal (`|`) or folded (`>`) scalar, whose lines start at `minimum_indent` or later.
pub(super) fn block(cursor: &mut Cursor<'_>, minimum_indent: usize) -> Result<String, Error> {
    let is_folded = cursor.take() == '>';
    let (chomping, increment) = block_header(cursor)?;
    let minimum_indent = minimum_indent.max(1);
    let explicit_indent = increment.map(|increment| minimum_indent - 1 + increment);
    let (mut breaks, widest) = block_breaks(cursor, explicit_indent.unwrap_or(usize::MAX))?;
    let indent = explicit_indent.unwrap_or(widest.max(minimum_indent));
    let (mut text, mut line_break, mut was_indented) = (String::new(), None, false);
    while cursor.at.column == indent && cursor.peek() != END {
        let is_indented = is_blank(cursor.peek());
        if !is_folded || line_break != Some('\n') || was_indented || is_indented {
            text.extend(line_break);
        } else if breaks.is_empty() {
            text.push(' ');
        }
        text.push_str(&breaks);
        text.push_str(cursor.take_while(|c| !is_break(c)));
        (line_break, was_indented) = (cursor.take_break(), is_indented);
        breaks = block_breaks(cursor, indent)?.0;
    }
    if chomping != Some('-') {
        text.extend(line_break);
    }
    if chomping == Some('+') {
        text.push_str(&breaks);
    }
    Ok(text)
}

/// Scans the rest of a block scalar's first line. Returns its chomping and indentation indicators.
fn block_header(cursor: &mut Cursor<'_>) -> Result<(Option<char>, Option<usize>), Error> {
    let (mut chomping, mut increment) = (None, None);
    loop {
        match cursor.peek() {
            '+' | '-' if chomping.is_none() => chomping = Some(cursor.take()),
            '1'..='9' if increment.is_none() => increment = cursor.take().to_digit(10).map(|digit| digit as usize),
            _ => break,
        }
    }
    cursor.take_while(is_blank);
    if !cursor.is_at_line_end() {
        return Err(cursor.at.error("did not find expected comment or line break"));
    }
    cursor.take_while(|c| !is_break(c));
    cursor.take_break();
    Ok((chomping, increment))
}

/// Consumes empty lines and up to `indent` spaces of the next line. Returns the line breaks and the widest indentation.
fn block_breaks(cursor: &mut Cursor<'_>, indent: usize) -> Result<(String, usize), Error> {
    let (mut breaks, mut widest) = (String::new(), 0);
    loop {
        while cursor.at.column < indent && cursor.take_text(" ") {}
        widest = widest.max(cursor.at.column);
        if cursor.at.column < indent && cursor.peek() == '\t' {
            cursor.take_while(is_blank);
            if !ends_line(cursor.peek()) {
                return Err(cursor.at.error(TAB_INDENTATION));
            }
        }
        match cursor.take_break() {
            Some(line_break) => breaks.push(line_break),
            None => return Ok((breaks, widest)),
        }
    }
}
