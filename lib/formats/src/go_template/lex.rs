//! The template lexer.

use kubus_proto::go_format::quoted;

/// What a token is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Text outside of actions.
    Text,
    /// `{{`
    Left,
    /// `}}`
    Right,
    /// Whitespace inside an action, which ends an operand.
    Space,
    /// `.name`
    Field,
    /// `$name`
    Variable,
    /// `.`
    Dot,
    /// A function's name, `true`, `false` or `nil`.
    Word,
    /// `if`, `end` and their like.
    Keyword,
    /// A number as it is written.
    Number,
    /// `'a'`
    Character,
    /// `"a"`, with its quotes.
    Quoted,
    /// A raw string, including its back quotes.
    Raw,
    /// `|`
    Pipe,
    /// `(`
    OpenParen,
    /// `)`
    CloseParen,
    /// `,` and other punctuation.
    Sign,
    /// `:=`
    Declare,
    /// `=`
    Assign,
    /// Nothing follows.
    End,
    /// A lexing error, with the message as its text. It is the last token.
    Wrong,
}

/// One token.
#[derive(Clone, Debug)]
pub(super) struct Token {
    pub kind: Kind,
    /// Where it begins, in bytes.
    pub at: usize,
    /// Its line, from 1.
    pub line: usize,
    pub text: String,
}

/// How much of a token errors show, in bytes.
const SHOWN_LENGTH: usize = 10;
const KEYWORDS: [&str; 10] = ["block", "break", "continue", "define", "else", "end", "if", "range", "template", "with"];

impl std::fmt::Display for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.kind {
            Kind::End => f.write_str("EOF"),
            Kind::Wrong => f.write_str(&self.text),
            Kind::Keyword => write!(f, "<{}>", self.text),
            _ if self.text.len() > SHOWN_LENGTH => {
                let head: String = self.text.chars().take(SHOWN_LENGTH).collect();
                write!(f, "{}...", quoted(&head))
            }
            _ => f.write_str(&quoted(&self.text)),
        }
    }
}

/// All tokens; the last one is [`Kind::End`] or [`Kind::Wrong`].
pub(super) fn tokens(text: &str) -> Vec<Token> {
    let mut lexer = Lexer { text, at: 0, parens: 0, found: Vec::new() };
    if let Err(why) = lexer.run() {
        lexer.add(Kind::Wrong, lexer.at, why);
    }
    lexer.found
}

struct Lexer<'t> {
    text: &'t str,
    at: usize,
    parens: usize,
    found: Vec<Token>,
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r' | '\n')
}

fn is_word(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

/// Whether `rest` starts with something that can follow an identifier.
fn ends_word(rest: &str) -> bool {
    rest.chars().next().is_none_or(|c| is_blank(c) || ".,|:)(=".contains(c)) || rest.starts_with("}}")
}

impl<'t> Lexer<'t> {
    fn add(&mut self, kind: Kind, at: usize, text: impl Into<String>) {
        let line = 1 + self.text[..at].matches('\n').count();
        self.found.push(Token { kind, at, line, text: text.into() });
    }

    fn rest(&self) -> &'t str {
        &self.text[self.at..]
    }

    /// Takes the next `length` bytes as a token.
    fn take(&mut self, kind: Kind, length: usize) {
        let (at, text) = (self.at, &self.rest()[..length]);
        self.at += length;
        self.add(kind, at, text);
    }

    fn run(&mut self) -> Result<(), String> {
        // Whether the previous action trims the whitespace after it.
        let mut trims = false;
        loop {
            let rest = self.rest();
            let open = rest.find("{{");
            let action = open.map(|open| &rest[open + 2..]);
            let trims_before =
                action.is_some_and(|action| action.starts_with('-') && action[1..].starts_with(is_blank));
            let (mut from, mut to) = (0, open.unwrap_or(rest.len()));
            if trims {
                from = to - rest[..to].trim_start_matches(is_blank).len();
            }
            if trims_before {
                to = from + rest[from..to].trim_end_matches(is_blank).len();
            }
            if to > from {
                self.add(Kind::Text, self.at + from, &rest[from..to]);
            }
            let Some(open) = open else {
                self.at = self.text.len();
                self.add(Kind::End, self.at, "");
                return Ok(());
            };
            self.at += open;
            let marker = if trims_before { 4 } else { 2 };
            trims = match rest[open + marker..].strip_prefix("/*") {
                Some(comment) => self.comment(marker, comment)?,
                None => {
                    self.add(Kind::Left, self.at, "{{");
                    self.at += marker;
                    self.action()?
                }
            };
        }
    }

    fn comment(&mut self, marker: usize, comment: &str) -> Result<bool, String> {
        let Some(length) = comment.find("*/") else { return Err("unclosed comment".to_owned()) };
        self.at += marker + 2 + length + 2;
        let Some((length, trims)) = self.closing() else {
            return Err("comment ends before closing delimiter".to_owned());
        };
        self.at += length;
        Ok(trims)
    }

    /// Length of the closing delimiter at this position, and whether it trims the whitespace after it.
    fn closing(&self) -> Option<(usize, bool)> {
        let rest = self.rest();
        if rest.starts_with(is_blank) && rest[1..].starts_with("-}}") {
            return Some((4, true));
        }
        rest.starts_with("}}").then_some((2, false))
    }

    /// Lexes up to the closing braces, and returns whether they trim the whitespace that follows.
    fn action(&mut self) -> Result<bool, String> {
        self.parens = 0;
        loop {
            if let Some((length, trims)) = self.closing() {
                if self.parens > 0 {
                    return Err("unclosed left paren".to_owned());
                }
                self.add(Kind::Right, self.at, "}}");
                self.at += length;
                return Ok(trims);
            }
            let rest = self.rest();
            let Some(c) = rest.chars().next() else { return Err("unclosed action".to_owned()) };
            match c {
                c if is_blank(c) => {
                    let mut length = rest.len() - rest.trim_start_matches(is_blank).len();
                    // The last space may belong to the trim marker.
                    if rest[length..].starts_with("-}}") {
                        length -= 1;
                    }
                    if length > 0 {
                        self.take(Kind::Space, length);
                    }
                }
                ':' if rest.starts_with(":=") => self.take(Kind::Declare, 2),
                ':' => return Err("expected :=".to_owned()),
                '=' => self.take(Kind::Assign, 1),
                '|' => self.take(Kind::Pipe, 1),
                '(' => {
                    self.parens += 1;
                    self.take(Kind::OpenParen, 1);
                }
                ')' => {
                    self.parens = self.parens.checked_sub(1).ok_or("unexpected right paren")?;
                    self.take(Kind::CloseParen, 1);
                }
                '"' => self.quote(Kind::Quoted, '"', "unterminated quoted string")?,
                '\'' => self.quote(Kind::Character, '\'', "unterminated character constant")?,
                '`' => {
                    let length = rest[1..].find('`').ok_or("unterminated raw quoted string")?;
                    self.take(Kind::Raw, length + 2);
                }
                '.' if !rest[1..].starts_with(|c: char| c.is_ascii_digit()) => self.named(Kind::Field, Kind::Dot)?,
                '$' => self.named(Kind::Variable, Kind::Variable)?,
                '.' | '+' | '-' | '0'..='9' => self.number()?,
                c if is_word(c) => {
                    let length = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
                    self.check_end(length)?;
                    let is_keyword = KEYWORDS.contains(&&rest[..length]);
                    self.take(if is_keyword { Kind::Keyword } else { Kind::Word }, length);
                }
                c if c.is_ascii_graphic() => self.take(Kind::Sign, 1),
                c => return Err(format!("unrecognized character in action: U+{:04X} '{c}'", u32::from(c))),
            }
        }
    }

    fn check_end(&self, length: usize) -> Result<(), String> {
        let rest = &self.rest()[length..];
        match rest.chars().next() {
            Some(c) if !ends_word(rest) => Err(format!("bad character U+{:04X} '{c}'", u32::from(c))),
            _ => Ok(()),
        }
    }

    /// `.name` or `$name`, or the sign alone.
    fn named(&mut self, kind: Kind, alone: Kind) -> Result<(), String> {
        let rest = self.rest();
        let length = 1 + rest[1..].find(|c| !is_word(c)).unwrap_or(rest.len() - 1);
        self.check_end(length)?;
        self.take(if length == 1 { alone } else { kind }, length);
        Ok(())
    }

    fn quote(&mut self, kind: Kind, quote: char, unclosed: &str) -> Result<(), String> {
        let mut characters = self.rest().char_indices().skip(1);
        while let Some((at, c)) = characters.next() {
            match c {
                '\\' => {
                    characters.next();
                }
                '\n' => break,
                c if c == quote => {
                    self.take(kind, at + 1);
                    return Ok(());
                }
                _ => {}
            }
        }
        Err(unclosed.to_owned())
    }

    fn number(&mut self) -> Result<(), String> {
        let rest = self.rest();
        let mut length = usize::from(rest.starts_with(['+', '-']));
        let run = |from: usize, radix: u32| {
            let text = &rest[from..];
            from + text.find(|c: char| c != '_' && !c.is_digit(radix)).unwrap_or(text.len())
        };
        let prefix = rest[length..].get(..2).map(str::to_lowercase);
        let radix = match prefix.as_deref() {
            Some("0x") => 16,
            Some("0o") => 8,
            Some("0b") => 2,
            _ => 10,
        };
        length = run(if radix == 10 { length } else { length + 2 }, radix);
        if rest[length..].starts_with('.') {
            length = run(length + 1, radix);
        }
        if radix == 10 && rest[length..].starts_with(['e', 'E']) {
            length += 1 + usize::from(rest[length + 1..].starts_with(['+', '-']));
            length = run(length, radix);
        }
        if let Some(next) = rest[length..].chars().next().filter(|c| is_word(*c)) {
            return Err(format!("bad number syntax: {}", quoted(&rest[..length + next.len_utf8()])));
        }
        self.take(Kind::Number, length);
        Ok(())
    }
}
