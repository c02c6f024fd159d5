//! Builds the nodes of one document. An alias shares the node of its anchor, so the expanded size is known, and
//! checked, without expanding anything.

use super::cursor::Mark;
use super::scanner::{Scanner, Token};
use crate::limits::{Budget, DEPTH_LIMIT, MAP_BYTES, VALUE_BYTES};
use crate::report::{Error, Warning, Warnings};
use std::collections::HashMap;
use std::rc::Rc;

pub(super) struct Node<'a> {
    pub(super) content: Content<'a>,
    pub(super) at: Mark,
    /// Approximate memory of the expanded value.
    bytes: usize,
    /// Levels of collections in the expanded value.
    height: usize,
}

pub(super) enum Content<'a> {
    Scalar(Scalar<'a>),
    Sequence(Vec<Rc<Node<'a>>>),
    Mapping(Vec<Pair<'a>>),
}

pub(super) struct Scalar<'a> {
    pub(super) text: String,
    pub(super) is_plain: bool,
    pub(super) tag: Option<&'a str>,
}

/// A key and its value.
pub(super) type Pair<'a> = [Rc<Node<'a>>; 2];
type Built<'a> = Result<Rc<Node<'a>>, Error>;

/// Builds the first document. go-yaml stops reading after it, so whatever follows is a warning and not an error.
pub(super) fn build<'a>(mut scanner: Scanner<'a>, budget: &mut Budget, warnings: &mut Warnings) -> Built<'a> {
    let (token, at) = scanner.next()?;
    let mut builder = Builder { scanner, token, at, anchors: HashMap::new(), depth: 0, budget };
    while builder.accept(&Token::Directive)? {}
    builder.accept(&Token::DocumentStart)?;
    let root = builder.node_before(&[Token::End, Token::Directive, Token::DocumentStart, Token::DocumentEnd], false)?;
    while matches!(builder.token, Token::Directive | Token::DocumentStart | Token::DocumentEnd) {
        if builder.advance().is_err() {
            break;
        }
    }
    if builder.token != Token::End {
        warnings.add(Warning::IgnoredText { line: builder.at.line });
    }
    Ok(root)
}

struct Builder<'a, 'b> {
    scanner: Scanner<'a>,
    /// The next token and its position.
    token: Token<'a>,
    at: Mark,
    /// `None` while the anchor's node is being built.
    anchors: HashMap<&'a str, Option<Rc<Node<'a>>>>,
    depth: usize,
    budget: &'b mut Budget,
}

impl<'a> Builder<'a, '_> {
    fn advance(&mut self) -> Result<(), Error> {
        (self.token, self.at) = self.scanner.next()?;
        Ok(())
    }

    /// Consumes the next token if it is `wanted`.
    fn accept(&mut self, wanted: &Token<'_>) -> Result<bool, Error> {
        let is_next = self.token == *wanted;
        if is_next {
            self.advance()?;
        }
        Ok(is_next)
    }

    fn expect(&mut self, wanted: &Token<'_>, name: &str) -> Result<(), Error> {
        if self.accept(wanted)? { Ok(()) } else { Err(self.at.error(format!("did not find expected {name}"))) }
    }

    /// Builds a node, which is empty if one of `ends` is next.
    fn node_before(&mut self, ends: &[Token<'_>], in_block_mapping: bool) -> Built<'a> {
        if ends.contains(&self.token) { self.empty() } else { self.node(in_block_mapping) }
    }

    fn empty(&mut self) -> Built<'a> {
        self.finish(Content::Scalar(Scalar { text: String::new(), is_plain: true, tag: None }), self.at)
    }

    fn node(&mut self, in_block_mapping: bool) -> Built<'a> {
        if let Token::Alias(name) = self.token {
            return self.alias(name);
        }
        let (at, mut anchor, mut tag) = (self.at, None, None);
        loop {
            match self.token {
                Token::Anchor(name) if anchor.is_none() => {
                    anchor = Some(name);
                    self.anchors.insert(name, None);
                }
                Token::Tag(name) if tag.is_none() => tag = Some(name),
                _ => break,
            }
            self.advance()?;
        }
        let content = match &mut self.token {
            Token::Scalar { text, is_plain } => {
                let scalar = Scalar { text: std::mem::take(text), is_plain: *is_plain, tag };
                self.advance()?;
                Content::Scalar(scalar)
            }
            // A sequence in a mapping need not be indented, and then has no start and end tokens.
            Token::BlockEntry if in_block_mapping => self.nested(Self::block_entries)?,
            Token::BlockSequenceStart => self.nested(Self::block_sequence)?,
            Token::BlockMappingStart => self.nested(Self::block_mapping)?,
            Token::FlowSequenceStart => self.nested(Self::flow_sequence)?,
            Token::FlowMappingStart => self.nested(Self::flow_mapping)?,
            _ if anchor.is_some() || tag.is_some() => {
                Content::Scalar(Scalar { text: String::new(), is_plain: true, tag })
            }
            _ => return Err(self.at.error("did not find expected node content")),
        };
        let node = self.finish(content, at)?;
        // An anchor of the same name inside this node is the later one, and stays.
        if let Some(slot) = anchor.and_then(|name| self.anchors.get_mut(name)) {
            slot.get_or_insert_with(|| node.clone());
        }
        Ok(node)
    }

    fn alias(&mut self, name: &str) -> Built<'a> {
        let node = match self.anchors.get(name) {
            Some(Some(node)) => node.clone(),
            Some(None) => return Err(self.at.error(format!("anchor '{name}' value contains itself"))),
            None => return Err(self.at.error(format!("unknown anchor '{name}' referenced"))),
        };
        self.check_depth(self.depth + node.height)?;
        self.budget.add_alias(node.bytes).map_err(|reason| self.at.error(reason))?;
        self.advance()?;
        Ok(node)
    }

    fn check_depth(&self, depth: usize) -> Result<(), Error> {
        if depth > DEPTH_LIMIT { Err(self.at.error(format!("exceeded max depth of {DEPTH_LIMIT}"))) } else { Ok(()) }
    }

    fn nested(&mut self, build: fn(&mut Self) -> Result<Content<'a>, Error>) -> Result<Content<'a>, Error> {
        self.depth += 1;
        self.check_depth(self.depth)?;
        let content = build(self)?;
        self.depth -= 1;
        Ok(content)
    }

    fn finish(&mut self, content: Content<'a>, at: Mark) -> Built<'a> {
        let (own_bytes, children) = match &content {
            Content::Scalar(scalar) => (VALUE_BYTES + scalar.text.len(), None),
            Content::Sequence(items) => (2 * VALUE_BYTES, Some(items.as_slice())),
            Content::Mapping(pairs) => (VALUE_BYTES + MAP_BYTES, Some(pairs.as_flattened())),
        };
        self.budget.add_value(own_bytes).map_err(|reason| at.error(reason))?;
        let bytes = own_bytes + children.into_iter().flatten().map(|child| child.bytes).sum::<usize>();
        let height = children.map_or(0, |all| 1 + all.iter().map(|child| child.height).max().unwrap_or(0));
        Ok(Rc::new(Node { content, at, bytes, height }))
    }

    fn block_entries(&mut self) -> Result<Content<'a>, Error> {
        let mut items = Vec::new();
        while self.accept(&Token::BlockEntry)? {
            items.push(self.node_before(&[Token::BlockEntry, Token::Key, Token::Value, Token::BlockEnd], false)?);
        }
        Ok(Content::Sequence(items))
    }

    fn block_sequence(&mut self) -> Result<Content<'a>, Error> {
        self.advance()?;
        let items = self.block_entries()?;
        self.expect(&Token::BlockEnd, "'-' indicator")?;
        Ok(items)
    }

    fn block_mapping(&mut self) -> Result<Content<'a>, Error> {
        self.advance()?;
        let mut pairs = Vec::new();
        while self.accept(&Token::Key)? {
            pairs.push(self.pair(&[Token::Key, Token::Value, Token::BlockEnd], true)?);
        }
        self.expect(&Token::BlockEnd, "key")?;
        Ok(Content::Mapping(pairs))
    }

    /// Builds what follows [`Token::Key`].
    fn pair(&mut self, ends: &[Token<'_>], is_block: bool) -> Result<Pair<'a>, Error> {
        let key = self.node_before(ends, is_block)?;
        let value = if self.accept(&Token::Value)? { self.node_before(ends, is_block)? } else { self.empty()? };
        Ok([key, value])
    }

    fn flow_sequence(&mut self) -> Result<Content<'a>, Error> {
        self.advance()?;
        let mut items = Vec::new();
        while self.token != Token::FlowSequenceEnd {
            let at = self.at;
            items.push(if self.accept(&Token::Key)? {
                let mapping = self.nested(Self::single_pair)?;
                self.finish(mapping, at)?
            } else {
                self.node(false)?
            });
            if !self.accept(&Token::FlowEntry)? {
                break;
            }
        }
        self.expect(&Token::FlowSequenceEnd, "',' or ']'")?;
        Ok(Content::Sequence(items))
    }

    /// The mapping in `[a: b]`.
    fn single_pair(&mut self) -> Result<Content<'a>, Error> {
        Ok(Content::Mapping(vec![self.pair(&[Token::Value, Token::FlowEntry, Token::FlowSequenceEnd], false)?]))
    }

    fn flow_mapping(&mut self) -> Result<Content<'a>, Error> {
        self.advance()?;
        let mut pairs = Vec::new();
        while self.token != Token::FlowMappingEnd {
            pairs.push(if self.accept(&Token::Key)? {
                self.pair(&[Token::Value, Token::FlowEntry, Token::FlowMappingEnd], false)?
            } else {
                [self.node(false)?, self.empty()?]
            });
            if !self.accept(&Token::FlowEntry)? {
                break;
            }
        }
        self.expect(&Token::FlowMappingEnd, "',' or '}'")?;
        Ok(Content::Mapping(pairs))
    }
}
