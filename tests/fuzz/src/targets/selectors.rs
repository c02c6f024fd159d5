//! Small grammars: selectors, quantities and JSONPath.

use crate::{Form, PLAIN, Target};
use kubus_proto::jsonpath::{Path, Template};
use kubus_proto::quantity::Quantity;
use kubus_proto::selector::{FieldSelector, Selector};
use serde_json::{Value, json};
use std::sync::LazyLock;

pub static SELECTORS: Target = Target {
    name: "selectors",
    form: Form::Bytes,
    parsers: &[("proto/src/selector.rs", "parse")],
    words: &[" in (", " notin (", ")", ",", "!", "=", "==", "!=", ">", "<", "metadata.name", "example.com/"],
    memory_multiple: 200,
    run: |input| {
        let Ok(text) = std::str::from_utf8(input) else { return };
        if let Ok(selector) = Selector::parse(text) {
            assert_eq!(Selector::parse(&selector.to_string()), Ok(selector));
        }
        // Skip paths that end in `!`. No field has such a name, and printed without a space it reads as `!=`.
        if let Ok(selector) = FieldSelector::parse(text)
            && !selector.paths().any(|path| path.ends_with('!'))
        {
            assert_eq!(FieldSelector::parse(&selector.to_string()), Ok(selector));
        }
    },
    ..PLAIN
};

pub static QUANTITIES: Target = Target {
    name: "quantities",
    form: Form::Bytes,
    parsers: &[("proto/src/quantity.rs", "parse")],
    words: &["Ki", "Ei", "m", "n", "E", "e", "e-9", "e127", ".", "-", "+", "999999999999999999999999999999"],
    memory_multiple: 100,
    run: |input| {
        let Some(quantity) = std::str::from_utf8(input).ok().and_then(|text| Quantity::parse(text).ok()) else {
            return;
        };
        let again = Quantity::parse(&quantity.to_string()).expect("what was written can be read");
        assert_eq!(again.to_string(), quantity.to_string());
        assert_eq!(again.partial_cmp(&quantity), Some(std::cmp::Ordering::Equal));
    },
    ..PLAIN
};

static OBJECT: LazyLock<Value> = LazyLock::new(|| {
    json!({"kind": "List", "items": [
        {"metadata": {"name": "a", "labels": {"a.b/c": "d"}}, "status": {"capacity": {"cpu": "4"}, "n": [1, 2, [3]]}},
        {"metadata": {"name": "b"}, "status": {"capacity": {"cpu": "8"}, "x": null, "y": 1.5, "z": true}},
    ]})
});

pub static JSON_PATHS: Target = Target {
    name: "json-paths",
    form: Form::Bytes,
    parsers: &[("proto/src/jsonpath/mod.rs", "parse"), ("proto/src/jsonpath/mod.rs", "parse_relaxed")],
    words: &[
        "{",
        "}",
        "..",
        "[*]",
        ".*",
        "[?(",
        ")]",
        "@.",
        "$",
        "[-1:]",
        "[::2]",
        "['a','b']",
        "{range ",
        "{end}",
        ".items",
        ".metadata",
        ".name",
        "==",
        "&&",
        "\\.",
        "\"\\n\"",
        "[0,1]",
        "[9223372036854775807]",
    ],
    memory_multiple: 20_000,
    // Nested `range` blocks can produce output up to the renderer's limit.
    memory_base_bytes: 1024 * 1024 * 1024,
    run: |input| {
        let Ok(text) = std::str::from_utf8(input) else { return };
        if let Ok(template) = Template::parse(text) {
            // An error is fine if the template does not match the object.
            drop(template.render(&OBJECT));
        }
        if let Ok(path) = Path::parse_relaxed(text) {
            drop(path.find(&OBJECT));
        }
    },
};
