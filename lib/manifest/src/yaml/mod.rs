//! A parser for the YAML of go-yaml, which Kubernetes uses.
//!
//! Real manifests depend on its deviations from the specification, such as quoted lines without indentation, `[a, -]`
//! and `"x"# comment`. YAML 1.2 parsers refuse those, and the Rust ports of libyaml are unsafe or panic on bad input.
//! Some valid YAML that go-yaml refuses is accepted too.
//!
//! [`scanner`] produces tokens, [`tree`] builds nodes that aliases share, and [`value`] expands them.

mod cursor;
mod resolve;
mod scalar;
mod scanner;
pub(crate) mod spelling;
mod tree;
mod value;

use crate::limits::Budget;
use crate::report::{Error, Warnings};
use serde_json::Value;

/// The rules for unquoted words and `<<` merges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// go-yaml 2, as in kubectl and kube-apiserver: `yes` and `on` are booleans, and `<<` replaces the keys above it.
    Kubernetes,
    /// go-yaml 3, as in kustomize: only `true` and `false` are booleans, and a map's own keys win over `<<`.
    Kustomize,
}

/// Parses the first document of `text`, which starts at `line` of its file. An empty document is null.
pub(crate) fn document(
    text: &str,
    line: usize,
    dialect: Dialect,
    budget: &mut Budget,
    warnings: &mut Warnings,
) -> Result<Value, Error> {
    let cursor = cursor::Cursor::new(text, line);
    cursor.check_characters()?;
    let root =
        tree::build(scanner::Scanner::new(cursor), budget, warnings).map_err(|error| with_hint(error, text, line))?;
    value::expand(&root, dialect, warnings)
}

/// Adds the likely cause of a syntax error in text that was pasted from a web page or written as JavaScript. The parser
/// often notices it a line later.
fn with_hint(mut error: Error, text: &str, first_line: usize) -> Error {
    let nearby = (first_line..=error.line).zip(text.lines()).filter(|(number, _)| number + 2 >= error.line);
    let hint = nearby.filter_map(|(number, line)| {
        let cause = match line.trim_start() {
            start if start.starts_with("```") => "is a Markdown fence; remove it",
            start if start.starts_with("//") => "is a // comment; remove it",
            _ if line.contains('\u{a0}') => "has a no-break space; replace it with a space",
            _ => return None,
        };
        Some(format!("; line {number} {cause}"))
    });
    error.reason.extend(hint.take(1));
    error
}
