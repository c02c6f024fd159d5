//! Warnings, errors and limits. `tests/tests/kubectl/files.rs` compares the values with kubectl's.

use super::*;
use proptest::prelude::*;
use serde_json::{Value, json};

fn value(text: &str) -> Value {
    let parsed = parse_file(text.as_bytes()).unwrap_or_else(|error| panic!("{text:?}: {error}"));
    parsed.documents.into_iter().next().unwrap_or_default()
}

#[test]
fn unquoted_words_follow_go_yaml() {
    assert_eq!(
        value("[41e7203, 0.0, 1e3, 1_000, 0644, 089, 0x1F, .5, 1:30, 2001-01-01, on, oN, nUll, ~]"),
        json!(["41e7203", 0, 1000, 1000, 420, 89, 31, 0.5, "1:30", "2001-01-01", true, "oN", "nUll", null])
    );
    assert_eq!(value(r#"{"replicas": 2.0}"#), json!({"replicas": 2}));
}

#[test]
fn kustomize_has_fewer_booleans_and_own_keys_win_over_merges() {
    let text = "a: on\n<<: {a: 1, b: 0644}\nc: |\n  x";
    let read = |dialect| parse_text(text, dialect).expect("YAML").documents;
    assert_eq!(read(Dialect::Kustomize), [json!({"a": "on", "b": 420, "c": "x"})]);
    assert_eq!(read(Dialect::Kubernetes), [json!({"a": 1, "b": 420, "c": "x"})]);
}

#[test]
fn valid_yaml_that_kubectl_refuses_is_accepted() {
    for (text, expected) in [
        ("[http://x/?a=b, ::1]", json!(["http://x/?a=b", "::1"])),
        (r#"a: "\/\ud83d\ude00""#, json!({"a": "/\u{1f600}"})),
        ("%YAML 1.2\n---\na: &x.y 1\nb: *x.y", json!({"a": 1, "b": 1})),
        ("--- {a: 1}", json!({"a": 1})),
        ("a: 1\n\t\n\t# c\nb:\n-\tc", json!({"a": 1, "b": ["c"]})),
    ] {
        assert_eq!(value(text), expected, "{text:?}");
    }
}

#[test]
fn what_kubectl_loses_silently_is_a_warning() {
    let cases: [(&[u8], usize, &str); 7] = [
        (b"a: 1\n---\nb:\n- c: 1\n  c: 2\n", 5, "duplicate field \"b[0].c\""),
        (b"{}\n\n{\"a\": {\"b\": 1, \"b\": 2}}", 3, "duplicate field \"a.b\""),
        (b"a: 1\n<<: {a: 2}\n", 2, "replaces the field \"a\""),
        (b"a: 1\non: push\n", 2, "the key on is read as \"true\""),
        (b"  a: 1\nb: 2\n", 2, "is ignored"),
        (b"a: 1\n...\nb: 2\n", 3, "is ignored"),
        (b"a: 1\r---\rb: 2\r", 3, "is ignored"),
    ];
    for (bytes, line, part) in cases {
        let warnings = parse_file(bytes).expect(part).warnings;
        let [warning] = warnings.as_slice() else { panic!("{part}: {warnings:?}") };
        assert!(warning.line() == line && warning.to_string().contains(part), "{part}: {warning:?}");
    }
    for text in ["<<: {a: 1}\na: 2\n", "80: a\n\"on\": b\n...\n---\n"] {
        assert_eq!(parse_file(text.as_bytes()).expect(text).warnings, [], "{text:?}");
    }
}

#[test]
fn errors_name_the_line_in_the_file() {
    for (text, line, part) in [
        ("a: 1\n---\nb: 2\nc: d: e\n", 4, "mapping values are not allowed"),
        ("{}\n---\na:\n  - b\n - c\n", 5, "did not find expected key"),
        ("a: 1\nb: \"open\n\n", 2, "close this quote"),
        ("a:\n\tb: 1\n", 2, "indent with spaces"),
        ("a: 1\n\tb: 1\n", 2, "indent with spaces"),
        ("a: 1\nb\nc: 2\n", 2, "could not find expected ':'"),
        ("a: {{ .Values.a }}\n", 1, "quote a value"),
        ("a: 1\nb: .nan\n", 2, "unsupported value"),
        ("a: 1\n% b: 2\n", 2, "cannot start any token"),
        ("```yaml\na: 1\n```\n", 1, "line 1 is a Markdown fence"),
        ("---\na:\u{a0}1\nb: 2\n", 3, "line 2 has a no-break space"),
        ("// note\n{\n  \"a\": 1}\n", 3, "line 1 is a // comment"),
        ("a: *b\n", 1, "unknown anchor"),
        ("a: &a [*a]\n", 1, "contains itself"),
        ("a: !!binary /w==\n", 1, "not UTF-8"),
        ("a\n\0", 2, "UTF-16 without a byte order mark; convert the file to UTF-8"),
        ("{\n\"a\": 1\n\"b\": 2}", 3, "did not find expected ',' or '}'"),
    ] {
        let error = parse_file(text.as_bytes()).expect_err(text);
        assert!(error.line == line && error.reason.contains(part), "{text:?}: {error}");
    }
}

#[test]
fn alias_bombs_are_refused() {
    let levels = |first: &str, level: fn(usize) -> String| {
        format!("l0: &l0 {first}\n{}", (1..40).map(level).collect::<String>())
    };
    let lists = levels("[x]", |n| format!("l{n}: &l{n} [{}]\n", format!("*l{},", n - 1).repeat(9)));
    let merges = levels("{a: b}", |n| format!("l{n}: &l{n} {{<<: [{}]}}\n", format!("*l{},", n - 1).repeat(9)));
    let long_text = format!("a: &a {}\nb: [{}]", "x".repeat(100_000), "*a,".repeat(100_000));
    // Each of these documents would fit the limit alone.
    let documents =
        format!("a: &a [{0}]\nb: &b [{1}]\nc: [{2}]\n---\n", "x,".repeat(30), "*a,".repeat(30), "*b,".repeat(30));
    assert!(parse_file(documents.as_bytes()).is_ok());
    for text in [lists, merges, long_text, documents.repeat(100)] {
        for error in [parse_file(text.as_bytes()).err(), parse_body(&text).err()] {
            assert!(error.is_some_and(|error| error.reason.contains("excessive aliasing")), "{}", &text[..40]);
        }
    }
}

#[test]
fn nesting_is_limited_with_and_without_aliases() {
    let nested = |depth: usize, inner: &str| format!("{}{inner}{}", "[".repeat(depth), "]".repeat(depth));
    assert!(parse_file(nested(127, "").as_bytes()).is_ok());
    let aliased = format!("a: &a {}\nb: {}", nested(100, ""), nested(100, "*a"));
    for text in [nested(128, ""), nested(200_000, ""), "- ".repeat(200_000), "{\"a\":".repeat(200_000), aliased] {
        let error = parse_file(text.as_bytes()).expect_err("too deep");
        assert!(error.reason.contains("exceeded max depth of 127"), "{error}");
    }
}

#[test]
fn only_request_bodies_have_a_memory_limit_without_aliases() {
    let text = format!("[{}]", "{a},".repeat(90_000));
    assert!(parse_body(&text).is_err_and(|error| error.reason.contains("more than 64 MiB")));
    assert!(parse_file(text.as_bytes()).is_ok());
}

#[test]
fn lists_are_expanded() {
    let pod = json!({"apiVersion": "v1", "kind": "Pod"});
    let custom = json!({"kind": "Menu", "items": ["soup"]});
    for (document, expected) in [
        (json!({"kind": "List", "items": null}), vec![]),
        (json!({"apiVersion": "v1", "kind": "PodList", "items": [{}]}), vec![pod.clone()]),
        (json!({"kind": "List", "items": [{"kind": "List", "items": [pod]}, 1]}), vec![pod.clone(), json!(1)]),
        (custom.clone(), vec![custom]),
    ] {
        assert_eq!(objects(document), expected);
    }
}

#[test]
fn env_files_keep_their_values() {
    let variables = parse_env_file("A= \"grün\" # x\r\n  # c\n\n B\nC==\r");
    let pairs: Vec<_> = variables.iter().map(|variable| (variable.name, variable.value)).collect();
    assert_eq!(pairs, [("A", Some(" \"grün\" # x")), ("B", None), ("C", Some("="))]);
}

#[test]
fn manifest_with_invalid_bytes_is_refused() {
    let error = parse_file(b"a: 1\nb: gr\xfcn\n").expect_err("Latin-1");
    assert_eq!(error.to_string(), "line 2: invalid UTF-8; convert the file to UTF-8 (column 6)");
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 3_000,
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_text_gives_valid_json_or_an_error(text in "([-?:,\\[\\]{}#&*!|>'\"%\\\\ \t\r\n\u{85}aé1.]|: |- |---|<<){0,24}") {
        for document in parse_file(text.as_bytes()).into_iter().chain(parse_body(&text)).flat_map(|parsed| parsed.documents) {
            prop_assert_eq!(parse_json(document.to_string().as_bytes()).ok(), Some((document, Vec::new())));
        }
    }
}
