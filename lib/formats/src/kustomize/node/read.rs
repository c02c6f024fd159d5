//! Reads YAML into nodes.

use super::{Node, Scalar, Style, Tag, scalar};
use crate::kustomize::Outcome;
use kubus_manifest::Spelled;

/// Every document of a text that is not empty.
pub(in crate::kustomize) fn documents(text: &str) -> Outcome<Vec<Node>> {
    let documents = kubus_manifest::parse_spelled(text).map_err(|error| format!("yaml: {error}"))?;
    Ok(documents.into_iter().map(node).filter(|document| !document.is_null()).collect())
}

fn node(spelled: Spelled) -> Node {
    match spelled {
        Spelled::List(items) => Node::List(items.into_iter().map(node).collect()),
        Spelled::Map(entries) => Node::Map(entries.into_iter().map(|(key, value)| (key, node(value))).collect()),
        Spelled::Scalar { text, is_string, indicator, is_in_flow } => {
            let tag = match scalar::resolve(&text).0 {
                Tag::Timestamp if indicator.is_none() => Tag::Timestamp,
                _ if is_string => Tag::String,
                other => other,
            };
            let style = match indicator {
                Some('"') => Style::Double,
                Some('\'') => Style::Single,
                Some(_) => Style::Block,
                // kustomize writes these with quotes before it reads them again, which makes them strings.
                None if is_in_flow && (text.is_empty() || tag == Tag::Timestamp && text.contains(':')) => Style::Single,
                None => Style::Plain,
            };
            Node::Scalar(Scalar { text, tag, style, link: None })
        }
    }
}
