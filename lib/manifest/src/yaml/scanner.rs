//! Splits YAML into tokens, and turns indentation into tokens that open and close block collections.
//!
//! A key is recognized only at the `:` after it. The scanner therefore holds tokens back while they may start a key, and
//! inserts [`Token::Key`] before them when it finds the colon.

use super::cursor::{Cursor, END, Mark, ends_word, is_blank, is_break, is_flow_indicator};
use super::scalar;
use crate::report::Error;
use std::collections::VecDeque;

/// Maximum length of a key without `?`, from the YAML specification. It bounds the tokens that are held back.
const KEY_LIMIT_CHARS: usize = 1_024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    /// The end of the text.
    End,
    /// `%YAML` or `%TAG`.
    Directive,
    /// `---`
    DocumentStart,
    /// `...`
    DocumentEnd,
    BlockSequenceStart,
    BlockMappingStart,
    BlockEnd,
    /// `-`
    BlockEntry,
    FlowSequenceStart,
    FlowSequenceEnd,
    FlowMappingStart,
    FlowMappingEnd,
    /// `,`
    FlowEntry,
    /// `?`, or the start of an implicit key.
    Key,
    /// `:`
    Value,
    Alias(&'a str),
    Anchor(&'a str),
    Tag(&'a str),
    Scalar {
        text: String,
        is_plain: bool,
    },
}

/// A token that starts a key if a colon follows on its line.
#[derive(Clone, Copy)]
struct Candidate {
    /// The token's position among all tokens.
    number: usize,
    at: Mark,
    /// Whether it is at the indentation of a block collection, where it must be a key.
    is_required: bool,
}

pub(super) struct Scanner<'a> {
    cursor: Cursor<'a>,
    queue: VecDeque<(Token<'a>, Mark)>,
    /// Number of tokens that have left the queue.
    taken: usize,
    /// Columns of the open block collections.
    indents: Vec<usize>,
    /// The candidate of the innermost flow collection, or of the block context.
    candidate: Option<Candidate>,
    /// The candidates around each open flow collection.
    outer_candidates: Vec<Option<Candidate>>,
    /// Whether a key or block entry may start here.
    is_key_allowed: bool,
    /// Whether the last token was `[`, `{`, `,` or `:`.
    is_after_indicator: bool,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(cursor: Cursor<'a>) -> Self {
        Self {
            cursor,
            queue: VecDeque::new(),
            taken: 0,
            indents: Vec::new(),
            candidate: None,
            outer_candidates: Vec::new(),
            is_key_allowed: true,
            is_after_indicator: false,
        }
    }

    /// The next token and its position. [`Token::End`] repeats.
    pub(super) fn next(&mut self) -> Result<(Token<'a>, Mark), Error> {
        loop {
            self.expire_candidates()?;
            let oldest = self.outer_candidates.iter().flatten().next().or(self.candidate.as_ref());
            let is_held = oldest.is_some_and(|candidate| candidate.number == self.taken);
            if !is_held && let Some(token) = self.queue.pop_front() {
                self.taken += 1;
                return Ok(token);
            }
            self.scan()?;
        }
    }

    fn in_flow(&self) -> bool {
        !self.outer_candidates.is_empty()
    }

    /// Adds at least one token to the queue.
    fn scan(&mut self) -> Result<(), Error> {
        self.skip_space()?;
        self.expire_candidates()?;
        let at = self.cursor.at;
        self.close_blocks(at.column + 1);
        let token = self.token(at)?;
        self.is_after_indicator =
            matches!(token, Token::FlowSequenceStart | Token::FlowMappingStart | Token::FlowEntry | Token::Value);
        self.queue.push_back((token, at));
        Ok(())
    }

    fn token(&mut self, at: Mark) -> Result<Token<'a>, Error> {
        let second = self.cursor.peek_second();
        let is_alone = ends_word(second);
        // `[::1]` is a scalar, but the colon of `{"a":1}` is an indicator.
        let is_flow_colon = self.in_flow() && (!self.is_after_indicator || is_flow_indicator(second));
        match self.cursor.peek() {
            END => self.boundary(Token::End),
            '%' if self.cursor.is_at_directive() => {
                self.cursor.take_while(|c| !is_break(c));
                self.boundary(Token::Directive)
            }
            first if self.cursor.is_at_document_marker() => {
                self.cursor.take_while(|c| c == first);
                self.boundary(if first == '-' { Token::DocumentStart } else { Token::DocumentEnd })
            }
            '[' => self.open_flow(Token::FlowSequenceStart),
            '{' => self.open_flow(Token::FlowMappingStart),
            ']' => self.close_flow(Token::FlowSequenceEnd),
            '}' => self.close_flow(Token::FlowMappingEnd),
            ',' => self.indicator(Token::FlowEntry, true),
            '-' if is_alone => {
                self.open_block_here(Token::BlockSequenceStart, "block sequence entries")?;
                self.indicator(Token::BlockEntry, true)
            }
            '?' if is_alone || self.in_flow() => {
                self.open_block_here(Token::BlockMappingStart, "mapping keys")?;
                self.indicator(Token::Key, !self.in_flow())
            }
            ':' if is_alone || is_flow_colon => self.colon(),
            '|' | '>' if !self.in_flow() => {
                self.drop_candidate()?;
                self.is_key_allowed = true;
                let indent = self.child_indent();
                Ok(Token::Scalar { text: scalar::block(&mut self.cursor, indent)?, is_plain: false })
            }
            first @ ('|' | '>' | '%' | '@' | '`') => {
                Err(at.error(format!("found character that cannot start any token: {first:?}; quote the value")))
            }
            first => self.word(first),
        }
    }

    /// Scans a token that may start a key.
    fn word(&mut self, first: char) -> Result<Token<'a>, Error> {
        self.mark_candidate()?;
        self.is_key_allowed = false;
        Ok(match first {
            '*' => Token::Alias(self.anchor_name()?),
            '&' => Token::Anchor(self.anchor_name()?),
            '!' => Token::Tag(self.cursor.take_while(|c| !ends_word(c) && c != '{' && c != '}')),
            '\'' | '"' => Token::Scalar { text: scalar::quoted(&mut self.cursor)?, is_plain: false },
            _ => {
                let (indent, in_flow) = (self.child_indent(), self.in_flow());
                let text;
                (text, self.is_key_allowed) = scalar::plain(&mut self.cursor, indent, in_flow)?;
                Token::Scalar { text, is_plain: true }
            }
        })
    }

    fn anchor_name(&mut self) -> Result<&'a str, Error> {
        self.cursor.take();
        match self.cursor.take_while(|c| !ends_word(c) && !is_flow_indicator(c) && !"?:%@`".contains(c)) {
            "" => Err(self.cursor.at.error("did not find expected alphabetic or numeric character; quote the value")),
            name => Ok(name),
        }
    }

    /// Skips white space and comments.
    fn skip_space(&mut self) -> Result<(), Error> {
        loop {
            let is_indentation = self.cursor.at.column == 0 && !self.in_flow();
            let blanks = self.cursor.take_while(is_blank);
            if !self.cursor.is_at_line_end() {
                let has_tab = is_indentation && blanks.contains('\t');
                return if has_tab { Err(self.cursor.at.error(scalar::TAB_INDENTATION)) } else { Ok(()) };
            }
            self.cursor.take_while(|c| !is_break(c));
            if self.cursor.take_break().is_none() {
                return Ok(());
            }
            self.is_key_allowed |= !self.in_flow();
        }
    }

    /// A token that ends the document's content.
    fn boundary(&mut self, token: Token<'a>) -> Result<Token<'a>, Error> {
        self.close_blocks(0);
        self.drop_candidate()?;
        // No colon can follow an unclosed flow collection now. The parser reports the missing bracket.
        self.outer_candidates.fill(None);
        self.is_key_allowed = false;
        Ok(token)
    }

    /// Consumes a one-character token that cannot be part of a key.
    fn indicator(&mut self, token: Token<'a>, is_key_allowed: bool) -> Result<Token<'a>, Error> {
        self.drop_candidate()?;
        self.is_key_allowed = is_key_allowed;
        self.cursor.take();
        Ok(token)
    }

    fn open_flow(&mut self, token: Token<'a>) -> Result<Token<'a>, Error> {
        self.mark_candidate()?;
        self.outer_candidates.push(self.candidate.take());
        self.indicator(token, true)
    }

    fn close_flow(&mut self, token: Token<'a>) -> Result<Token<'a>, Error> {
        let token = self.indicator(token, false)?;
        self.candidate = self.outer_candidates.pop().flatten();
        Ok(token)
    }

    fn colon(&mut self) -> Result<Token<'a>, Error> {
        let Some(Candidate { number, at, .. }) = self.candidate.take() else {
            self.open_block_here(Token::BlockMappingStart, "mapping values")?;
            return self.indicator(Token::Value, !self.in_flow());
        };
        let position = number - self.taken;
        self.queue.insert(position, (Token::Key, at));
        self.open_block(Token::BlockMappingStart, at, position);
        self.indicator(Token::Value, false)
    }

    /// The first column inside the innermost block collection.
    fn child_indent(&self) -> usize {
        self.indents.last().map_or(0, |column| column + 1)
    }

    /// Opens a block collection, unless one is open at that column.
    fn open_block(&mut self, start: Token<'a>, at: Mark, position: usize) {
        if !self.in_flow() && at.column >= self.child_indent() {
            self.indents.push(at.column);
            self.queue.insert(position, (start, at));
        }
    }

    fn open_block_here(&mut self, start: Token<'a>, entries: &str) -> Result<(), Error> {
        if !self.in_flow() && !self.is_key_allowed {
            return Err(self.cursor.at.error(format!("{entries} are not allowed in this context")));
        }
        self.open_block(start, self.cursor.at, self.queue.len());
        Ok(())
    }

    /// Closes the block collections at `column` and beyond.
    fn close_blocks(&mut self, column: usize) {
        while !self.in_flow() && self.indents.pop_if(|open| *open >= column).is_some() {
            self.queue.push_back((Token::BlockEnd, self.cursor.at));
        }
    }

    /// Notes that the next token may start a key.
    fn mark_candidate(&mut self) -> Result<(), Error> {
        if self.is_key_allowed {
            self.drop_candidate()?;
            let at = self.cursor.at;
            let is_required = !self.in_flow() && self.indents.last() == Some(&at.column);
            self.candidate = Some(Candidate { number: self.taken + self.queue.len(), at, is_required });
        }
        Ok(())
    }

    fn drop_candidate(&mut self) -> Result<(), Error> {
        give_up(&mut self.candidate)
    }

    /// Drops the candidates that are too far back to be keys.
    fn expire_candidates(&mut self) -> Result<(), Error> {
        let now = self.cursor.at;
        for candidate in self.outer_candidates.iter_mut().chain([&mut self.candidate]) {
            if candidate
                .is_some_and(|Candidate { at, .. }| at.line < now.line || at.column + KEY_LIMIT_CHARS < now.column)
            {
                give_up(candidate)?;
            }
        }
        Ok(())
    }
}

fn give_up(candidate: &mut Option<Candidate>) -> Result<(), Error> {
    match candidate.take() {
        Some(Candidate { at, is_required: true, .. }) => Err(at.error("could not find expected ':'")),
        _ => Ok(()),
    }
}
