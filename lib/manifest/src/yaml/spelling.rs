//! Expands nodes to a tree that keeps how each scalar is written, which kustomize's results depend on.

use super::cursor::{Cursor, Mark, ends_word, is_break};
use super::resolve::{Resolved, resolve};
use super::scanner::Scanner;
use super::tree::{self, Content, Node};
use super::{Dialect, value};
use crate::limits::Budget;
use crate::report::{Error, Warnings};

/// A value as it is written, with aliases and `<<` merges expanded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Spelled {
    /// A scalar.
    Scalar {
        /// Its text, without quotes and escapes.
        text: String,
        /// Whether it is a string rather than null, a boolean or a number.
        is_string: bool,
        /// The quote, `|` or `>` that it starts with.
        indicator: Option<char>,
        /// Whether it is inside `[]` or `{}`.
        is_in_flow: bool,
    },
    /// A list.
    List(Vec<Spelled>),
    /// A map, in the order of the text.
    Map(Vec<(String, Spelled)>),
}

/// Parses the first document of `text`, which starts at `line` of its file.
pub(crate) fn document(
    text: &str,
    line: usize,
    budget: &mut Budget,
    warnings: &mut Warnings,
) -> Result<Spelled, Error> {
    let cursor = Cursor::new(text, line);
    cursor.check_characters()?;
    let root = tree::build(Scanner::new(cursor), budget, warnings)?;
    let characters: Vec<char> = text.replace("\r\n", "\n").chars().collect();
    let after_breaks = characters.iter().enumerate().filter(|(_, c)| is_break(**c)).map(|(index, _)| index + 1);
    let line_starts = std::iter::once(0).chain(after_breaks).collect();
    Source { characters, line_starts, first_line: line }.expand(&root, false, warnings)
}

struct Source {
    characters: Vec<char>,
    line_starts: Vec<usize>,
    first_line: usize,
}

impl Source {
    /// The first character of the node at a position, after its anchor and tag.
    fn first_character(&self, at: Mark) -> Option<char> {
        let start = self.line_starts.get(at.line - self.first_line)? + at.column;
        let mut rest = self.characters.get(start..)?.iter().copied();
        loop {
            match rest.find(|c| !ends_word(*c))? {
                '&' | '!' => rest.find(|c| ends_word(*c))?,
                first => return Some(first),
            };
        }
    }

    fn expand(&self, node: &Node<'_>, is_in_flow: bool, warnings: &mut Warnings) -> Result<Spelled, Error> {
        let first = self.first_character(node.at);
        let has_flow_content = is_in_flow || matches!(first, Some('[' | '{'));
        Ok(match &node.content {
            Content::Scalar(scalar) => {
                let (text, is_string) = match resolve(scalar, Dialect::Kustomize).map_err(|it| node.at.error(it))? {
                    Resolved::Text(text) => (text, true),
                    _ => (scalar.text.clone(), false),
                };
                Spelled::Scalar { text, is_string, indicator: first.filter(|_| !scalar.is_plain), is_in_flow }
            }
            Content::Sequence(items) => {
                let items = items.iter().map(|item| self.expand(item, has_flow_content, warnings));
                Spelled::List(items.collect::<Result<_, _>>()?)
            }
            Content::Mapping(pairs) => {
                let mut fields = value::fields(pairs, Dialect::Kustomize, warnings)?;
                fields.sort_by_key(|(_, value)| (value.at.line, value.at.column));
                let entries =
                    fields.into_iter().map(|(key, it)| Ok((key, self.expand(it, has_flow_content, warnings)?)));
                Spelled::Map(entries.collect::<Result<_, Error>>()?)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_keep_their_text_quotes_and_order() {
        let scalar = |key: &str, text: &str, is_string, indicator, is_in_flow| {
            (key.to_owned(), Spelled::Scalar { text: text.to_owned(), is_string, indicator, is_in_flow })
        };
        let expected = Spelled::Map(vec![
            scalar("z", "1.10", false, None, false),
            scalar("é", "1", true, Some('\''), false),
            scalar("e", "", false, None, false),
            ("f".to_owned(), Spelled::Map(vec![scalar("g", "~", false, None, true)])),
        ]);
        let documents = crate::parse_spelled("a: b\n---\nz: 1.10\r\né: &x '1'\ne:\nf: {g: ~}\n").expect("YAML");
        assert_eq!(documents[1], expected);
        assert!(crate::parse_spelled("a: 1\na: 2\n").is_err());
    }
}
