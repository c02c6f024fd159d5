//! Writes KYAML, an unambiguous subset of YAML: <https://kubernetes.io/docs/reference/encodings/kyaml/>.

use super::{emit, style};
use kubus_proto::go_format::sorted;
use serde_json::{Map, Value};

/// Blanks of one level.
const INDENT: usize = 2;

/// `value` as a KYAML document.
pub fn to_kyaml(value: &Value) -> String {
    let mut out = "---\n".to_owned();
    write(value, 0, &mut out);
    out.push('\n');
    out
}

fn write(value: &Value, indent: usize, out: &mut String) {
    match value {
        Value::String(text) => string(text, indent, out),
        Value::Array(items) => list(items, indent, out),
        Value::Object(map) => mapping(map, indent, out),
        other => out.push_str(&other.to_string()),
    }
}

fn blanks(count: usize, out: &mut String) {
    out.extend(std::iter::repeat_n(' ', count));
}

fn mapping(map: &Map<String, Value>, indent: usize, out: &mut String) {
    if map.is_empty() {
        out.push_str("{}");
        return;
    }
    out.push_str("{\n");
    for (key, value) in sorted(map) {
        blanks(indent + INDENT, out);
        if is_safe_key(key) {
            out.push_str(key)
        } else {
            quote(key, out)
        }
        out.push_str(": ");
        write(value, indent + INDENT, out);
        out.push_str(",\n");
    }
    blanks(indent, out);
    out.push('}');
}

/// Maps and lists in a list share its lines, `[{` and `}]`; everything else has a line of its own.
fn list(items: &[Value], indent: usize, out: &mut String) {
    if items.iter().all(|item| item.is_object() || item.is_array()) {
        out.push('[');
        for (i, item) in items.iter().enumerate() {
            if i > 0 {
                out.push_str(", ");
            }
            write(item, indent, out);
        }
        out.push(']');
        return;
    }
    out.push_str("[\n");
    for item in items {
        blanks(indent + INDENT, out);
        write(item, indent + INDENT, out);
        out.push_str(",\n");
    }
    blanks(indent, out);
    out.push(']');
}

/// A multi-line string is written as one line each, joined by backslashes.
fn string(text: &str, indent: usize, out: &mut String) {
    if !text.contains('\n') {
        return quote(text, out);
    }
    out.push_str("\"\\\n");
    for line in text.split_inclusive('\n') {
        blanks(indent + INDENT, out);
        // Leading whitespace is preserved only after a backslash.
        out.push(if line.starts_with([' ', '\t']) { '\\' } else { ' ' });
        line.chars().for_each(|c| escape(c, out));
        out.push_str("\\\n");
    }
    blanks(indent + INDENT, out);
    out.push('"');
}

fn quote(text: &str, out: &mut String) {
    out.push('"');
    text.chars().for_each(|c| escape(c, out));
    out.push('"');
}

fn escape(c: char, out: &mut String) {
    if c == '\t' { out.push(c) } else { emit::escaped(c, out) }
}

/// Whether every YAML parser reads the key as a string without quotes.
fn is_safe_key(key: &str) -> bool {
    const WORDS: [&str; 18] = [
        "y", "yes", "n", "no", "t", "true", "f", "false", "on", "off", "null", "nan", "inf", "infinity", "~", "<<",
        "=", "",
    ];
    let is_word = |c: char| c == '_' || c.is_alphanumeric();
    key.starts_with(is_word)
        && key.ends_with(is_word)
        && key.chars().all(|c| is_word(c) || matches!(c, '-' | '.' | '/'))
        && !WORDS.contains(&key.to_lowercase().as_str())
        && !style::is_not_a_string(&key.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml::parse_documents;
    use serde_json::json;

    #[test]
    fn it_reads_as_kubectls_and_comes_back() {
        let object = json!({
            "apiVersion": "v1", "2": "x", "no": true, "a.b/c": {}, "f": ["", 1.5, null],
            "lines": "one\n  two\n", "maps": [{"a": 1}, {"b": {}}], "lists": [[1], []], "odd": "\"\\\u{7}",
        });
        let expected = "\
---
{
  \"2\": \"x\",
  a.b/c: {},
  apiVersion: \"v1\",
  \"f\": [
    \"\",
    1.5,
    null,
  ],
  lines: \"\\
     one\\n\\
    \\  two\\n\\
    \",
  lists: [[
    1,
  ], []],
  maps: [{
    a: 1,
  }, {
    b: {},
  }],
  \"no\": true,
  odd: \"\\\"\\\\\\a\",
}
";
        assert_eq!(to_kyaml(&object), expected);
        assert_eq!(parse_documents(expected).expect("YAML"), [object]);
    }
}
