//! Generated files give the same objects in `kubus` and kubectl.

use super::{documents, kubectl, kubus};
use kubus_tests::cluster::text;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::collections::BTreeMap;
use std::process::Command;

/// Each file gets its own name in place of `NAME`.
const HEAD: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: NAME\n";
const JSON: &str =
    r#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "NAME"}, "v": [1.0, 1e3, "\u00e9/"]}"#;

/// Unquoted words, each tried as a value and as a key.
const WORDS: &str = "41e7203 0.0 -0.0 1.0 1e3 1e21 1e-7 1_000 0x_1F 0X1f 0o17 017 089 0b11 -0b11 0b-11 +1 -1 .5 1. +.5e3 \
    ._5 .5_0 1.e3 0x1p3 _1 1__0 1:30 1.10 1000000.0 3.14159265358979 123456789012345678.0 9223372036854775807 \
    18446744073709551616 2001-01-01 2001-01-01T01:02:03Z 1.2.3 y Y n N yes No on OFF oN tRUE nUll True inf NaN +inf = a#b a:b";

/// What follows [`HEAD`].
const BODIES: &[&str] = &[
    "v: [~, null, NULL, '', cat, -]\nw:\n",
    "v: '[\n  1, 2\n]'\nw: \"a\n\n b \\\n  c\"\n",
    "v: \"x\"# c\nw: 'it''s'#c\n",
    "v: \"\\t\\e\\0\\xe9\\u20ac\\U0001f600\\N\\_\\'\"\n",
    "v: grün € 😀\n",
    "v: |\n  a\n   b\n\n  # c\nw: >\n  a\n  b\n\n   c\n  d\nx: |+\n  a\n\nz: >2-\n    a\n  b\n",
    "v: |\n  no final line break",
    "v: a\n  b\n\n  c   \nw:\n  d\n",
    "v:\n- a\n-\n- - b\n  - c\n- d: 1\n  e: 2\n",
    "v: [a,\nb: c, {d, e: , 'f':g},\n]\n",
    "v:\t1\t# tabs\n? w\n: 2\n",
    "v: {a: 1, a: 2}\nw: {a: 1}\nw: {b: 2}\n",
    "a: &a {p: 1, q: 1}\nb: &b {p: 2, r: 2}\nv: {q: 0, <<: [*a, *b], r: 9}\nw:\n  <<: *a\n  <<: *b\n  '<<': x\n",
    "a: &k key\n*k : b\nc: &k\nd: *k\n",
    "v: [!!str 1, !!int '1', !!float 1, !!binary aGk=, !!bool yes, !local 1, ! 1, !!set {a}, !!timestamp 2001-01-01]\n",
    "v: 1\n...\n",
    "v: 1\n...\nignored: [\n",
];

/// Pieces of YAML for random documents. There are no numbers, because kubectl picks at random between the keys `1` and
/// `'1'`.
const PIECES: &[&str] = &[
    "a", "b", "a: ", "b: ", "c:\n", ": ", ":", "- ", "-", "? ", " ", "  ", "\n", "\n", "\n ", "\n  ", "\n   ", "\t",
    "[", "]", "{", "}", ", ", "'", "\"", "\\", "\\n", "#", " #", "|", ">", "|+\n", ">-\n", "|2\n", "&x ", "*x ",
    "<<: ", "!!str ", "~", "\r", "\u{85}", "é",
];
const RANDOM_FILES: usize = 3_000;

type Encoding = fn(&str) -> Vec<u8>;

/// Ways to save a text.
const ENCODINGS: [Encoding; 7] = [
    |text| text.into(),
    |text| format!("\u{feff}{text}").into(),
    |text| text.replace('\n', "\r\n").into(),
    |text| text.replace('\n', "\r\r\n").into(),
    |text| text.trim_end().into(),
    |text| format!("\u{feff}{text}").replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect(),
    |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
];
/// kubectl reads its accented letters as U+FFFD.
const LATIN_1: Encoding = |text| text.chars().map(|c| u8::try_from(c).unwrap_or(b'?')).collect();

/// Texts that kubectl reads in every encoding.
fn texts() -> Vec<String> {
    let second = |text: &str| text.replace("NAME", "NAME-b");
    let item = HEAD.replace('\n', "\n  ");
    let mut texts: Vec<String> = BODIES.iter().map(|body| format!("{HEAD}{body}")).collect();
    texts.push(
        HEAD.to_owned()
            + &WORDS.split(' ').enumerate().map(|(n, word)| format!("v{n}:\n  {word}: {word}\n")).collect::<String>(),
    );
    for separator in ["---\n", "--- \t\n", "--- # c\n", "---# c\n", "...\n---\n", "---\n# c\n---\n~\n---\n"] {
        texts.push(format!("# grün\n---\n{HEAD}{separator}{}---", second(HEAD)));
    }
    for separator in ["", "\n", " null ", "\n---\n"] {
        texts.push(format!("\n{JSON}{separator}{}", second(JSON)));
    }
    texts.extend([
        format!("{JSON}\n# c\n---\n{}", second(HEAD)),
        JSON.replace('/', "\\/").replace(", ", ",\n\t").replace("\"v\"", "\"v\": 1, \"v\""),
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: NAME},}".to_owned(),
        format!("{HEAD}v:\n{}  a: b\n", "  # option: unset\n".repeat(2_000)),
        format!("{HEAD}a: &a {{b: [c]}}\nv:\n{}", "- *a\n".repeat(2_000)),
        format!("{HEAD}v: {}{}\n", "[".repeat(100), "]".repeat(100)),
        format!("{HEAD}---\napiVersion: v1\nkind: List\nitems:\n"),
        format!("apiVersion: v1\nkind: List\nitems:\n- {item}\n- {}", second(&item)),
        "apiVersion: v1\nkind: ConfigMapList\nitems:\n- metadata: {name: NAME}\n".to_owned(),
    ]);
    texts
}

/// Has both programs read the files, and fails unless `kubus` gives every object that kubectl gives. Returns the number
/// of objects of kubectl and of `kubus`, and kubectl's errors.
fn compare(files: &[(String, Encoding)]) -> (usize, usize, String) {
    let home = tempfile::tempdir().expect("a directory");
    for (number, (text, encode)) in files.iter().enumerate() {
        let bytes = encode(&text.replace("NAME", &format!("file-{number}")));
        std::fs::write(home.path().join(format!("{number}.yaml")), bytes).expect("a file");
    }
    let read = |mut command: Command| {
        let output =
            command.args(["annotate", "--local", "-f", ".", "read=true", "-o", "json"]).output().expect("it runs");
        let named = |object: Value| (object["metadata"]["name"].as_str().unwrap_or_default().to_owned(), object);
        (documents(&output).into_iter().map(named).collect::<BTreeMap<_, _>>(), text(&output.stderr))
    };
    let ((expected, errors), (actual, _)) = (read(kubectl(home.path())), read(kubus(home.path())));
    for (name, object) in &expected {
        let number: usize = name.split('-').nth(1).and_then(|number| number.parse().ok()).expect("a file's number");
        assert_eq!(actual.get(name), Some(object), "file {number}: {:?}", files[number].0);
    }
    (expected.len(), actual.len(), errors)
}

#[test]
fn every_form_gives_the_same_objects_in_every_encoding() {
    let mut files: Vec<(String, Encoding)> =
        texts().into_iter().flat_map(|text| ENCODINGS.map(|encode| (text.clone(), encode))).collect();
    let many = (0..1_100).map(|n| HEAD.replace("NAME", &format!("NAME-{n}"))).collect::<Vec<_>>().join("---\n");
    files.extend(
        [many, format!("{HEAD}---\n\u{feff}{}", HEAD.replace("NAME", "NAME-b"))].map(|text| (text, ENCODINGS[0])),
    );
    let (expected, actual, errors) = compare(&files);
    assert_eq!(errors, "", "kubectl reads them all");
    assert!(expected == actual && expected > files.len() + 1_000, "{expected} objects against {actual}");
}

#[test]
fn latin_1_manifest_is_refused_with_its_position() {
    let home = tempfile::tempdir().expect("a directory");
    std::fs::write(home.path().join("a.yaml"), LATIN_1(&format!("{HEAD}v: grün\n"))).expect("a file");
    let output = kubus(home.path()).args(["annotate", "--local", "-f", "a.yaml", "a=b"]).output().expect("it runs");
    let expected = format!("line {}: invalid UTF-8; convert the file to UTF-8 (column 6)", HEAD.lines().count() + 1);
    assert!(!output.status.success() && text(&output.stderr).contains(&expected), "{output:?}");
}

#[test]
fn random_yaml_that_kubectl_reads_gives_the_same_objects() {
    let mut random = StdRng::seed_from_u64(20);
    let mut file = || {
        let length = random.random_range(1..12);
        let body: String = (0..length).filter_map(|_| PIECES.choose(&mut random).copied()).collect();
        (format!("{HEAD}w: &x {{a: b}}\nv: {body}"), ENCODINGS[0])
    };
    let (expected, ..) = compare(&(0..RANDOM_FILES).map(|_| file()).collect::<Vec<_>>());
    assert!(expected > RANDOM_FILES / 10, "only {expected} files are valid");
}

#[test]
fn env_files_give_the_same_secret_or_are_refused() {
    let home = tempfile::tempdir().expect("a directory");
    let content = "A= 'grün' # x \n  # comment\n\n\tB==\nINHERITED\nC=\nD=last";
    let mut read = 0;
    let mut clean = None;
    for encode in ENCODINGS.into_iter().chain([LATIN_1]) {
        std::fs::write(home.path().join("a.env"), encode(content)).expect("a file");
        std::fs::write(home.path().join("b.env"), "E=1\n").expect("a file");
        let [expected, actual] = [kubectl, kubus].map(|program| {
            let line = "create secret generic s --from-env-file=a.env,b.env --dry-run=client -o json";
            let output = program(home.path()).args(line.split(' ')).env("INHERITED", "é").output().expect("it runs");
            (output.status.code(), documents(&output).pop().map(|secret| secret["data"].clone()))
        });
        let clean = clean.get_or_insert_with(|| expected.clone());
        if encode("\n").contains(&0) {
            assert_eq!(&actual, clean, "UTF-16, which kubectl refuses, gives the same as UTF-8");
        } else if encode("\n") != b"\r\r\n" {
            // kubectl refuses the name `INHERITED\r`, which a doubled CR leaves.
            assert_eq!(actual, expected, "{:?}", encode(content));
        }
        read += usize::from(expected.1.is_some());
    }
    assert_eq!(read, 4, "the others are not UTF-8, or have doubled CRs");
}
