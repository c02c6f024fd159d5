//! The field paths of replacements and vars, such as `spec.containers.[name=web].ports.0.containerPort`.

use super::field_spec::{self, Action};
use super::node::{Node, embedded};
use super::{Outcome, select};

/// Splits a path at dots. A dot inside brackets or after a backslash is part of its segment.
pub(super) fn split(path: &str) -> Vec<String> {
    let mut segments = Vec::new();
    let mut parts = field_spec::split(path, '.').into_iter();
    while let Some(mut segment) = parts.next() {
        if segment.starts_with('[') && !segment.ends_with(']') {
            while let Some(part) = (!segment.ends_with(']')).then(|| parts.next()).flatten() {
                segment = format!("{segment}.{part}");
            }
            if !segment.contains('=') {
                segment = segment.trim_matches(['[', ']']).to_owned();
            }
        }
        segments.push(segment);
    }
    segments
}

enum Segment<'a> {
    Field(&'a str),
    Index(usize),
    /// `[key=value]`, or `[=value]` in a list of scalars.
    Item(&'a str, &'a str),
    /// `*`.
    Every,
}

impl<'a> Segment<'a> {
    fn of(text: &'a str) -> Outcome<Self> {
        if let Some(inner) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            let (key, value) =
                inner.split_once('=').ok_or_else(|| format!("{text} must have the form [field=value]"))?;
            return Ok(Self::Item(key, value));
        }
        Ok(if text == "*" { Self::Every } else { text.parse().map_or(Self::Field(text), Self::Index) })
    }
}

/// The position of the child that a segment names exactly. `-` is the last item of a list.
fn position(node: &Node, segment: &str) -> Outcome<Option<usize>> {
    Ok(match (Segment::of(segment.trim())?, node) {
        (Segment::Every, _) => return Err("`*` is not allowed here".to_owned()),
        _ if node.is_null() => None,
        (Segment::Field("-"), Node::List(items)) => items.len().checked_sub(1),
        (Segment::Field(name), Node::Map(entries)) => entries.iter().position(|(key, _)| key == name),
        (Segment::Field(_), _) => return Err(node.mismatch("a map")),
        (Segment::Index(index), Node::List(items)) => (index < items.len()).then_some(index),
        (Segment::Item("", value), Node::List(items)) => items.iter().position(|item| item.spelling() == value),
        (Segment::Item(key, value), Node::List(items)) => {
            items.iter().position(|item| item.get(key).is_some_and(|field| field.spelling() == value))
        }
        _ => return Err(node.mismatch("a list")),
    })
}

/// The one value at a path.
pub(super) fn lookup<'a>(mut node: &'a Node, path: &[String]) -> Outcome<Option<&'a Node>> {
    for segment in path.iter().filter(|segment| !segment.trim().is_empty()) {
        let Some(index) = position(node, segment)? else { return Ok(None) };
        node = node.items().get(index).unwrap_or_else(|| &node.entries()[index].1);
    }
    Ok(Some(node))
}

/// The scalar that a path reaches before it ends, and the rest of the path.
pub(super) fn enclosing_scalar<'a, 'p>(node: &'a mut Node, path: &'p [String]) -> Option<(&'a mut Node, &'p [String])> {
    let (segment, rest) = path.split_first()?;
    if matches!(node, Node::Scalar(_)) {
        return Some((node, path));
    }
    let index = position(node, segment).ok()??;
    match node {
        Node::List(items) => enclosing_scalar(&mut items[index], rest),
        Node::Map(entries) => enclosing_scalar(&mut entries[index].1, rest),
        Node::Scalar(_) => None,
    }
}

/// Calls `act` with every value that a path matches, and returns their number. Here the value in `[key=value]` is an
/// unanchored regular expression. With `create`, missing fields and items are added.
pub(super) fn visit(node: &mut Node, path: &[String], create: bool, act: Action<'_>) -> Outcome<usize> {
    let Some((segment, rest)) = path.split_first() else { return act(node).map(|()| 1) };
    let new = || match rest.first().map(|next| Segment::of(next)) {
        None => Node::untagged(""),
        Some(Ok(Segment::Index(_) | Segment::Item(..))) => Node::List(Vec::new()),
        Some(_) => Node::map(),
    };
    match (Segment::of(segment)?, &mut *node) {
        (_, Node::Scalar(_)) if !create => Ok(0),
        (Segment::Field(name), Node::Map(_)) if create => visit(node.entry(name, new), rest, create, act),
        (Segment::Field(name), Node::Map(_)) => {
            node.get_mut(name).map_or(Ok(0), |field| visit(field, rest, create, act))
        }
        (Segment::Field(_), _) => Err(node.mismatch("a map")),
        (Segment::Every, Node::List(items)) => items.iter_mut().map(|item| visit(item, rest, create, act)).sum(),
        (Segment::Index(index), Node::List(items)) => {
            if create && index == items.len() {
                items.push(new());
            }
            let count = items.len();
            let item = items
                .get_mut(index)
                .ok_or_else(|| format!("index {index} specified but only {count} elements found"))?;
            visit(item, rest, create, act)
        }
        (Segment::Item(key, value), Node::List(items)) => {
            let pattern = select::regex(value)?;
            // kustomize matches against the YAML text, quotes included.
            let matches = |item: &Node| {
                let field = if key.is_empty() { Some(item) } else { item.get(key) };
                field.is_some_and(|field| pattern.is_match(embedded::yaml(field).trim()))
            };
            if create && !items.iter().any(matches) {
                let value = Node::untagged(value);
                items.push(if key.is_empty() { value } else { Node::Map(vec![(key.to_owned(), value)]) });
            }
            let rest = if key.is_empty() { &[] } else { rest };
            items.iter_mut().filter(|item| matches(item)).map(|item| visit(item, rest, create, act)).sum()
        }
        _ => Err(node.mismatch("a list")),
    }
}
