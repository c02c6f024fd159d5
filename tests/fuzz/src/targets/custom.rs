//! CRDs: their schemas, the custom resources that they validate, and CEL expressions.

use crate::{Form, PLAIN, Target};
use kubus_schema::causes::Causes;
use kubus_validation::cel::{Budget, Expression, Kind, Scope, dynamic};
use kubus_validation::custom::definition;
use kubus_validation::custom::schema::{
    Structural, check_embedded, check_lists, check_schema, check_values, fill_in, prune,
};
use serde_json::{Value, json};
use std::sync::LazyLock;

const WORDS: &[&str] = &[
    "type",
    "object",
    "array",
    "string",
    "integer",
    "number",
    "boolean",
    "properties",
    "items",
    "additionalProperties",
    "required",
    "default",
    "enum",
    "pattern",
    "^a+$",
    "(a+)+$",
    "format",
    "date-time",
    "minimum",
    "maxLength",
    "nullable",
    "anyOf",
    "oneOf",
    "allOf",
    "not",
    "x-kubernetes-preserve-unknown-fields",
    "x-kubernetes-int-or-string",
    "x-kubernetes-embedded-resource",
    "x-kubernetes-list-type",
    "x-kubernetes-list-map-keys",
    "map",
    "set",
    "atomic",
    "x-kubernetes-validations",
    "rule",
    "self.a == oldSelf.a",
    "messageExpression",
    "versions",
    "schema",
    "openAPIV3Schema",
    "additionalPrinterColumns",
    "jsonPath",
    ".spec.a",
    "scale",
    "specReplicasPath",
];

pub static SCHEMAS: Target = Target {
    name: "schemas",
    form: Form::Json,
    parsers: &[
        ("apiserver/validation/src/custom/schema/mod.rs", "parse"),
        ("apiserver/validation/src/go_regex.rs", "compile"),
    ],
    words: WORDS,
    memory_multiple: 2_000,
    run: |input| {
        let Ok(read) = serde_json::from_slice::<Value>(input) else { return };
        check_schema("spec", &read["schema"]);
        let (schema, mut object) = (Structural::parse(&read["schema"]), read["object"].clone());
        prune(&schema, &mut object);
        assert!(prune(&schema, &mut object).is_empty(), "what was dropped is gone");
        fill_in(&schema, &mut object);
        let mut causes = Causes::default();
        check_embedded(&schema, "", &object, &mut causes);
        check_values(&schema, "", &object, &mut causes);
        check_lists(&schema, "", &object, &mut causes);
    },
    ..PLAIN
};

pub static DEFINITIONS: Target = Target {
    name: "definitions",
    form: Form::Json,
    parsers: &[("apiserver/validation/src/custom/definition/mod.rs", "check")],
    words: WORDS,
    memory_multiple: 4_000,
    run: |input| {
        let Ok(mut definition) = serde_json::from_slice::<Value>(input) else { return };
        if !definition.is_object() {
            return;
        }
        let old = definition.clone();
        definition::default(&mut definition);
        definition::check(&definition, &mut Causes::default());
        definition::check_update(&definition, &old, &mut Causes::default());
        definition::warnings(&definition);
    },
    ..PLAIN
};

static OBJECT: LazyLock<Value> = LazyLock::new(
    || json!({"a": 1, "b": [1, 2, 3], "c": {"d": "text", "e": null}, "f": 1.5, "g": "10.0.0.1", "h": "1h", "i": [{"k": "v"}]}),
);

pub static EXPRESSIONS: Target = Target {
    name: "expressions",
    form: Form::Bytes,
    parsers: &[
        ("apiserver/validation/src/cel/mod.rs", "compile"),
        ("proto/src/duration.rs", "parse"),
        ("proto/src/cron.rs", "parse"),
        ("proto/src/time_span.rs", "or_seconds"),
    ],
    words: &[
        "self",
        ".a",
        ".b",
        "[0]",
        "has(",
        ")",
        "size(",
        ".all(x, ",
        ".map(x, ",
        ".exists(",
        ".filter(x, ",
        "x",
        " in ",
        " ? ",
        " : ",
        " && ",
        "||",
        "!",
        "+",
        " * ",
        "9223372036854775807",
        "1.0e308",
        "'a'",
        "b'a'",
        "r\"\\d\"",
        "[",
        "]",
        "{",
        "}",
        "duration('1h')",
        "timestamp(",
        ".matches('",
        "ip(self.g)",
        "cidr('10.0.0.0/8')",
        "quantity('1Gi')",
        ".replace(",
        ".split(",
        ".join(",
        "url('https://a')",
        "optional.of(",
        "?.",
        "*/2,1-3 ",
        "* * * *",
        "@every ",
        "format(",
    ],
    memory_multiple: 20_000,
    run: |input| {
        let Ok(text) = std::str::from_utf8(input) else { return };
        drop(kubus_proto::cron::parse(text));
        drop(kubus_proto::time_span::TimeSpan::or_seconds(text));
        let Ok(expression) = Expression::compile(text, &[("self", Kind::Dyn)], &[]) else { return };
        let mut scope = Scope::default();
        scope.set("self", dynamic(&OBJECT));
        // Cost and type errors are expected. Panics are not.
        drop(expression.evaluate(&scope, &mut Budget::default()));
    },
    ..PLAIN
};
