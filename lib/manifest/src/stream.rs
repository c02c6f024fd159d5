//! Splits a text into its JSON and YAML documents.

use crate::limits::Budget;
use crate::report::{Error, Warning, Warnings};
use crate::{Dialect, decode, json, yaml};
use serde_json::Value;

/// The byte order mark. YAML allows one before each document, where concatenated files have it.
const BOM: char = '\u{feff}';

/// The content of a text.
#[derive(Clone, Debug, PartialEq)]
pub struct Parsed {
    /// The documents that are not empty.
    pub documents: Vec<Value>,
    /// What the user should check.
    pub warnings: Vec<Warning>,
}

/// Parses a file as `kubectl -f` does.
pub fn parse_file(bytes: &[u8]) -> Result<Parsed, Error> {
    // kubectl reads line by line and ends each with LF, which a block scalar at the end of the file keeps.
    let mut text = decode(bytes)?.replace("\r\n", "\n");
    if !text.ends_with('\n') {
        text.push('\n');
    }
    parse_text(&text, Dialect::Kubernetes)
}

/// Parses text that is not a manifest file, such as a patch or a kustomization.
pub fn parse_text(text: &str, dialect: Dialect) -> Result<Parsed, Error> {
    parse(text, dialect, Budget::of_text(text.as_bytes()))
}

/// Parses a resource or patch of a kustomization, and keeps its spelling. As in kustomize, a repeated key is an error.
pub fn parse_spelled(text: &str) -> Result<Vec<crate::Spelled>, Error> {
    let (mut budget, mut warnings) = (Budget::of_text(text.as_bytes()), Warnings::default());
    let mut documents = Vec::new();
    for (line, source) in split(text, 1) {
        documents.push(yaml::spelling::document(source.trim_start_matches(BOM), line, &mut budget, &mut warnings)?);
    }
    let loses_text = |warning: &Warning| matches!(warning, Warning::RepeatedKey { .. } | Warning::IgnoredText { .. });
    warnings.0.into_iter().find(loses_text).map_or(Ok(documents), |warning| Err(warning.into_error()))
}

/// Parses a YAML request body, under a tighter memory limit.
pub fn parse_body(text: &str) -> Result<Parsed, Error> {
    let parsed = parse(text, Dialect::Kubernetes, Budget::of_body(text.as_bytes()))?;
    let is_repeated = |warning: &Warning| matches!(warning, Warning::RepeatedKey { .. });
    if !is_json(text) || !parsed.warnings.iter().any(is_repeated) {
        return Ok(parsed);
    }
    // Strict server-side apply reports the line of a repeated key, which only the YAML parser knows.
    let mut warnings = Warnings::default();
    let document = yaml::document(text, 1, Dialect::Kubernetes, &mut Budget::of_body(text.as_bytes()), &mut warnings)?;
    Ok(Parsed { documents: vec![document], warnings: warnings.0 })
}

fn is_json(text: &str) -> bool {
    text.trim_start().starts_with('{')
}

fn parse(text: &str, dialect: Dialect, mut budget: Budget) -> Result<Parsed, Error> {
    let mut warnings = Warnings::default();
    let text = text.trim_start_matches(BOM);
    // A flow mapping also starts with a brace, so whatever is not valid JSON goes on to the YAML parser.
    let (mut documents, rest, line) =
        if is_json(text) { json::leading_documents(text, &mut budget, &mut warnings) } else { (Vec::new(), text, 1) };
    for (line, source) in split(rest, line) {
        documents.push(yaml::document(source.trim_start_matches(BOM), line, dialect, &mut budget, &mut warnings)?);
    }
    documents.retain(|document| !document.is_null());
    warnings.0.sort_by_key(Warning::line);
    Ok(Parsed { documents, warnings: warnings.0 })
}

/// Splits at `---` lines, and returns each part with its first line. kubectl does this before it parses, so `---# c`
/// separates documents although YAML requires a space.
fn split(text: &str, first_line: usize) -> Vec<(usize, &str)> {
    let mut parts = Vec::new();
    let (mut start, mut start_line, mut offset) = (0, first_line, 0);
    for (number, line) in (first_line..).zip(text.split_inclusive('\n')) {
        if let Some(rest) = line.trim_start_matches(BOM).strip_prefix("---") {
            let content = rest.trim();
            let is_bare = content.is_empty() || (content.starts_with('#') && !rest.trim_end().contains('\r'));
            if is_bare || rest.starts_with([' ', '\t', '\r']) {
                parts.extend((start < offset).then(|| (start_line, &text[start..offset])));
                (start, start_line) = if is_bare { (offset + line.len(), number + 1) } else { (offset, number) };
            }
        }
        offset += line.len();
    }
    parts.push((start_line, &text[start..]));
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_values_are_refused_in_yaml_and_in_json() {
        let forms: [fn(usize) -> String; 4] = [
            |count| "- a: 1\n".repeat(count),
            |count| "a: 1\n---\n".repeat(count),
            |count| format!("{{\"items\": [{}1]}}", "{\"a\": 1},".repeat(count)),
            |count| "{\"a\": 1}\n".repeat(count),
        ];
        for form in forms {
            let read = |count| parse(&form(count), Dialect::Kubernetes, Budget::with_limit(1 << 20));
            assert!(read(500).is_ok(), "{}", form(1));
            let error = read(2_000).expect_err("too many");
            assert_eq!(error.reason, "the document needs more than 1 MiB of memory; split the file");
        }
    }
}
