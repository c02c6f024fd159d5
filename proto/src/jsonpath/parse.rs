//! Parses JSONPath templates, with the syntax and errors of client-go.

use super::JsonPathError;
use serde_json::{Value, json};

/// How deep ranges, unions and filters may nest.
const DEPTH_LIMIT: usize = 32;

/// A part of a template.
#[derive(Clone, Debug)]
pub(super) enum Part {
    /// As it stands.
    Text(Value),
    /// What an action's steps lead to.
    Action(Vec<Step>),
    /// The inner parts once for each thing the steps lead to.
    Range(Vec<Step>, Vec<Part>),
}

/// One step of an action. Each is given what the one before led to.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// A text, number or boolean, whatever came before.
    Literal(Value),
    /// A word that is none of the above; only `range` and `end` mean something.
    Word(String),
    /// `.name`
    Field(String),
    /// `.*`
    Wildcard,
    /// `..`
    Recursive,
    /// `[n]`, `[*]` and `[start:end:step]`
    Slice(Slice),
    /// `[a,b]`: what every one leads to
    Union(Vec<Vec<Step>>),
    /// `[?(left operator right)]`; without an operator, whether `left` leads anywhere
    Filter { left: Vec<Step>, compared: Option<(String, Vec<Step>)> },
}

/// Which items of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slice {
    pub start: Option<i64>,
    pub end: Option<i64>,
    pub step: Option<i64>,
    /// Whether only one item is meant: `end` is behind it.
    pub single: bool,
}

pub(super) fn wrong<T>(why: impl Into<String>) -> Result<T, JsonPathError> {
    Err(JsonPathError(why.into()))
}

/// Reads a whole template. A range without an end goes to the end of the text.
pub(super) fn template(text: &str) -> Result<Vec<Part>, JsonPathError> {
    let mut rest = text;
    let mut open: Vec<(Vec<Step>, Vec<Part>)> = Vec::new();
    let mut parts = Vec::new();
    while let Some(at) = rest.find('{') {
        if at > 0 {
            parts.push(Part::Text(json!(rest[..at])));
        }
        let mut reader = Reader { rest: &rest[at + 1..], depth: 0 };
        let mut steps = reader.action()?;
        rest = reader.rest;
        match steps.first() {
            Some(Step::Word(word)) if word == "range" => {
                if open.len() >= DEPTH_LIMIT {
                    return wrong("ranges nest too deep");
                }
                open.push((steps.split_off(1), std::mem::take(&mut parts)));
            }
            Some(Step::Word(word)) if word == "end" && !open.is_empty() => close(&mut open, &mut parts),
            _ => parts.push(Part::Action(steps)),
        }
    }
    if !rest.is_empty() {
        parts.push(Part::Text(json!(rest)));
    }
    while !open.is_empty() {
        close(&mut open, &mut parts);
    }
    Ok(parts)
}

fn close(open: &mut Vec<(Vec<Step>, Vec<Part>)>, parts: &mut Vec<Part>) {
    if let Some((steps, outer)) = open.pop() {
        let inner = std::mem::replace(parts, outer);
        parts.push(Part::Range(steps, inner));
    }
}

/// Reads what stands between the braces of one action.
pub(super) fn path(text: &str) -> Result<Vec<Step>, JsonPathError> {
    within(text, 0)
}

fn within(text: &str, depth: usize) -> Result<Vec<Step>, JsonPathError> {
    if depth > DEPTH_LIMIT {
        return wrong("unions and filters nest too deep");
    }
    let text = format!("{text}}}");
    Reader { rest: &text, depth }.action()
}

struct Reader<'t> {
    rest: &'t str,
    depth: usize,
}

impl<'t> Reader<'t> {
    /// The steps up to the closing brace, which is taken too.
    fn action(&mut self) -> Result<Vec<Step>, JsonPathError> {
        let mut steps: Vec<Step> = Vec::new();
        loop {
            if let Some(rest) = self.rest.strip_prefix('}') {
                self.rest = rest;
                return Ok(steps);
            }
            if let Some(rest) = self.rest.strip_prefix("[?(") {
                self.rest = rest;
                steps.push(self.filter()?);
                continue;
            }
            if let Some(rest) = self.rest.strip_prefix("..") {
                if matches!(steps.last(), Some(Step::Recursive)) {
                    return wrong("invalid multiple recursive descent");
                }
                self.rest = rest;
                steps.push(Step::Recursive);
                if rest.starts_with(is_word) {
                    steps.push(self.field());
                }
                continue;
            }
            match self.rest.chars().next() {
                None | Some('\n' | '\r') => return wrong("unclosed action"),
                // The object at hand is where every path starts anyway.
                Some(' ' | '@' | '$') => self.rest = &self.rest[1..],
                Some('[') => {
                    self.rest = &self.rest[1..];
                    steps.extend(self.array()?);
                }
                Some(quote @ ('"' | '\'')) => steps.push(self.quote(quote)?),
                Some('.') => {
                    self.rest = &self.rest[1..];
                    steps.push(self.field());
                }
                Some('+' | '-' | '0'..='9') => steps.push(self.number()?),
                Some(c) if is_word(c) => steps.push(self.word()),
                Some(c) => return wrong(format!("unrecognized character in action: U+{:04X} '{c}'", u32::from(c))),
            }
        }
    }

    fn take(&mut self, length: usize) -> &'t str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    /// Up to the next character that ends a name; a backslash takes the next one as it is.
    fn field(&mut self) -> Step {
        let mut length = self.rest.len();
        let mut characters = self.rest.char_indices();
        while let Some((at, c)) = characters.next() {
            if c == '\\' {
                characters.next();
            } else if ends_name(c) {
                length = at;
                break;
            }
        }
        match self.take(length) {
            "*" => Step::Wildcard,
            name => Step::Field(name.replace('\\', "")),
        }
    }

    fn word(&mut self) -> Step {
        let length = self.rest.find(ends_name).unwrap_or(self.rest.len());
        match self.take(length) {
            "true" | "True" | "TRUE" => Step::Literal(json!(true)),
            "false" | "False" | "FALSE" => Step::Literal(json!(false)),
            word => Step::Word(word.to_owned()),
        }
    }

    fn number(&mut self) -> Result<Step, JsonPathError> {
        let sign = usize::from(self.rest.starts_with(['+', '-']));
        let digits = self.rest[sign..].find(|c: char| c != '.' && !c.is_ascii_digit());
        let text = self.take(digits.map_or(self.rest.len(), |length| sign + length));
        match (text.parse::<i64>(), text.parse::<f64>()) {
            (Ok(number), _) => Ok(Step::Literal(json!(number))),
            (_, Ok(number)) => Ok(Step::Literal(json!(number))),
            _ => wrong(format!("cannot parse number {text}")),
        }
    }

    fn quote(&mut self, quote: char) -> Result<Step, JsonPathError> {
        let mut characters = self.rest.char_indices().skip(1);
        while let Some((at, c)) = characters.next() {
            match c {
                '\\' => {
                    characters.next();
                }
                '\n' => break,
                c if c == quote => {
                    let text = self.take(at + 1);
                    return Ok(Step::Literal(json!(unquoted(&text[1..at])?)));
                }
                _ => {}
            }
        }
        wrong("unterminated quoted string")
    }

    fn array(&mut self) -> Result<Vec<Step>, JsonPathError> {
        let Some(end) = self.rest.find([']', '\n']).filter(|end| self.rest[*end..].starts_with(']')) else {
            return wrong("unterminated array");
        };
        let text = &self.take(end + 1)[..end];
        let parts: Vec<&str> = text.split(',').collect();
        if parts.len() > 1 {
            let one = |part: &&str| within(&format!("[{}]", part.trim_matches(' ')), self.depth + 1);
            return Ok(vec![Step::Union(parts.iter().map(one).collect::<Result<_, _>>()?)]);
        }
        let key = text.strip_prefix('\'').and_then(|text| text.strip_suffix('\'')).filter(|key| !key.contains('\''));
        if let Some(key) = key {
            // `['a.b']` is the path `.a.b`; a dot within a name is written `\.`.
            return within(&format!(".{key}"), self.depth + 1);
        }
        slice(if text == "*" { ":" } else { text }).map(|slice| vec![Step::Slice(slice)])
    }

    fn filter(&mut self) -> Result<Step, JsonPathError> {
        let mut quote = None;
        let mut escaped = false;
        let end = self.rest.char_indices().find_map(|(at, c)| {
            match (quote, c) {
                (_, '\n') => return Some(Err("unterminated filter")),
                (Some(open), c) if c == open && !escaped => quote = None,
                (None, '"' | '\'') => quote = Some(c),
                (None, ')') => return Some(Ok(at)),
                _ => {}
            }
            escaped = c == '\\' && !escaped;
            None
        });
        let end = end.unwrap_or(Err("unterminated filter")).or_else(wrong)?;
        let text = &self.take(end + 1)[..end];
        let Some(rest) = self.rest.strip_prefix(']') else { return wrong("unclosed array expect ]") };
        self.rest = rest;
        let sides = |text: &str| within(text, self.depth + 1);
        // An operator stands behind something, and something stands behind it.
        let is_sign = |c: char| "!<>=".contains(c);
        let start = text.find(is_sign).filter(|start| *start > 0);
        let operator = start.map(|start| (start, text[start..].find(|c| !is_sign(c)).map(|length| start + length)));
        match operator {
            Some((start, Some(end))) => Ok(Step::Filter {
                left: sides(&text[..start])?,
                compared: Some((text[start..end].to_owned(), sides(&text[end..])?)),
            }),
            _ => Ok(Step::Filter { left: sides(text)?, compared: None }),
        }
    }
}

fn is_word(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

fn ends_name(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\r' | '.' | ',' | '[' | ']' | '$' | '@' | '{' | '}')
}

fn slice(text: &str) -> Result<Slice, JsonPathError> {
    let parts: Vec<&str> = text.split(':').collect();
    let is_number = |part: &&str| part.strip_prefix('-').unwrap_or(part).chars().all(|c| c.is_ascii_digit());
    if parts.len() > 3 || !parts.iter().all(is_number) {
        return wrong(format!("invalid array index {text}"));
    }
    let number = |at: usize| match parts.get(at).copied().unwrap_or_default() {
        "" => Ok(None),
        part => part.parse().map(Some).or_else(|_| wrong(format!("array index {part} is not a number"))),
    };
    let start: Option<i64> = number(0)?;
    if parts.len() == 1 {
        return Ok(Slice { start, end: Some(start.unwrap_or(0).saturating_add(1)), step: None, single: true });
    }
    Ok(Slice { start, end: number(1)?, step: number(2)?, single: false })
}

/// A quoted text's content with Go's escapes.
fn unquoted(text: &str) -> Result<String, JsonPathError> {
    let mut out = String::new();
    let mut characters = text.chars();
    while let Some(c) = characters.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }
        match characters.next() {
            Some('n') => out.push('\n'),
            Some('t') => out.push('\t'),
            Some('r') => out.push('\r'),
            Some(c @ ('\\' | '"' | '\'')) => out.push(c),
            Some(c @ ('x' | 'u')) => {
                let digits: String = characters.by_ref().take(if c == 'x' { 2 } else { 4 }).collect();
                let found = u32::from_str_radix(&digits, 16).ok().and_then(char::from_u32);
                out.push(found.ok_or_else(|| unquote_error(text))?);
            }
            _ => return Err(unquote_error(text)),
        }
    }
    Ok(out)
}

fn unquote_error(text: &str) -> JsonPathError {
    JsonPathError(format!("unquote string {text} error invalid syntax"))
}
