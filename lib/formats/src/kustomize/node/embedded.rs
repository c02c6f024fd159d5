//! JSON or YAML inside a string, such as a configuration file in a ConfigMap, which a replacement can edit.

use super::{Node, Scalar, Style, Tag, documents, scalar};
use crate::kustomize::Outcome;
use serde_json::Value;

/// Spaces per level of YAML.
const INDENT: usize = 2;

/// Whether kustomize writes an edited text as JSON.
pub(in crate::kustomize) fn is_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '['])
}

/// Edits the document in `text` and returns it as kustomize writes it.
pub(in crate::kustomize) fn edit(text: &str, change: impl FnOnce(&mut Node) -> Outcome) -> Outcome<String> {
    let Ok([mut document]) = <[Node; 1]>::try_from(documents(text)?) else {
        return Err("the field does not contain exactly one JSON or YAML document".to_owned());
    };
    if is_json(text) {
        change(&mut document)?;
        return Ok(go_json(&document.to_json()?, text.contains('\n') && text.contains("  ")));
    }
    // kustomize keeps comments, anchors and flow style, which a `Node` lacks. Writing it back shows if there are any.
    let lines = |text: &str| text.lines().map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
    let is_reproducible = lines(&yaml(&document)) == lines(text);
    change(&mut document)?;
    if !is_reproducible {
        return Err(
            "kubus does not support replacements inside embedded YAML that has comments, anchors, flow style or \
                    folded text; simplify that text or write it as JSON"
                .to_owned(),
        );
    }
    Ok(yaml(&document).trim().to_owned())
}

/// JSON as Go writes it: with sorted keys, and with escapes for the characters that mean something in HTML.
pub(in crate::kustomize) fn go_json(value: &Value, is_indented: bool) -> String {
    let mut value = value.clone();
    value.sort_all_objects();
    let mut text = if is_indented { format!("{value:#}") } else { value.to_string() };
    for character in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        text = text.replace(character, &format!("\\u{:04x}", character as u32));
    }
    text
}

/// A node as block YAML, in its own order and with its own quotes.
pub(in crate::kustomize) fn yaml(node: &Node) -> String {
    let mut out = String::new();
    write(node, 0, &mut out);
    out
}

/// Writes a node whose first line is already indented.
fn write(node: &Node, indent: usize, out: &mut String) {
    let pad = |out: &mut String, width: usize| out.extend(std::iter::repeat_n(' ', width));
    match node {
        Node::Scalar(scalar) => write_scalar(scalar, indent, out),
        Node::List(items) if items.is_empty() => out.push_str("[]\n"),
        Node::Map(entries) if entries.is_empty() => out.push_str("{}\n"),
        Node::List(items) => {
            for (index, item) in items.iter().enumerate() {
                pad(out, if index == 0 { 0 } else { indent });
                out.push_str("- ");
                write(item, indent + INDENT, out);
            }
        }
        Node::Map(entries) => {
            for (index, (key, value)) in entries.iter().enumerate() {
                pad(out, if index == 0 { 0 } else { indent });
                out.push_str(key);
                out.push(':');
                let inner = if matches!(value, Node::List(_)) { indent } else { indent + INDENT };
                if !value.items().is_empty() || !value.entries().is_empty() {
                    out.push('\n');
                    pad(out, inner);
                } else if !(value.is_null() && value.spelling().is_empty()) {
                    out.push(' ');
                }
                write(value, inner, out);
            }
        }
    }
}

fn write_scalar(scalar: &Scalar, indent: usize, out: &mut String) {
    let text = scalar.text.as_str();
    let (resolved, _) = scalar::resolve(text);
    let needed = Scalar::string(text).style;
    let style = match (scalar.style, needed) {
        (Style::Plain, _) if resolved != Tag::String && scalar.tag == Tag::String => Style::Double,
        (Style::Plain, _) if resolved != Tag::String => Style::Plain,
        // Only YAML 1.1 needs quotes around `yes` or `12:30`.
        (Style::Plain, Style::Double) if text.chars().all(|it| it.is_ascii_graphic()) => Style::Plain,
        (Style::Plain, _) => needed,
        (Style::Single | Style::Block, Style::Double) if text.chars().any(char::is_control) => Style::Double,
        (own, _) => own,
    };
    if !matches!(scalar.tag, Tag::String | Tag::Untagged) && scalar.tag != resolved {
        out.push_str(&format!("!!{:?} ", scalar.tag).to_lowercase());
    }
    match style {
        Style::Plain => out.push_str(text),
        Style::Single => out.push_str(&format!("'{}'", text.replace('\'', "''"))),
        Style::Double => out.push_str(&Value::from(text).to_string()),
        Style::Block => {
            let width = if text.starts_with([' ', '\n']) { INDENT.to_string() } else { String::new() };
            let chomping = if text.ends_with("\n\n") {
                "+"
            } else if text.ends_with('\n') {
                ""
            } else {
                "-"
            };
            out.push_str(&format!("|{width}{chomping}"));
            for line in text.lines() {
                let indent = if line.is_empty() { 0 } else { indent.max(INDENT) };
                out.push_str(&format!("\n{:indent$}{line}", ""));
            }
        }
    }
    out.push('\n');
}
