//! Templates with what kubectl 1.36 made of them, and what it said where it could not.

use super::Template;
use proptest::prelude::*;
use serde_json::{Value, json};

fn object() -> Value {
    json!({
        "apiVersion": "v1", "kind": "Thing", "count": 3, "big": 1_000_000, "half": 0.5, "flag": true, "empty": [],
        "metadata": {"name": "x", "labels": {"a": "1", "b": "2", "zz": "1"}, "false": null},
        "text": "<a href='x'>&\"é", "secret": "aGVsbG8=",
        "things": [{"name": "one", "size": 1}, {"name": "two", "size": 2, "more": ["x", true, "z"]}],
    })
}

#[test]
fn templates_print_what_they_do_in_kubectl() {
    for (text, expected) in [
        ("{{lt .count 4}}", "true"),
        ("{{eq .nothing \"x\"}}", "false"),
        ("{{eq .nothing nil}}", "true"),
        ("{{ne .flag false}}", "true"),
        ("{{index .things 1 \"more\" 2}}", "z"),
        ("{{index .text 0}}", "60"),
        ("{{slice .things 1}}", "[map[more:[x true z] name:two size:2]]"),
        ("{{slice .text 1 3}}", "a "),
        ("{{html .text}}", "&lt;a href=&#39;x&#39;&gt;&amp;&#34;é"),
        ("{{js .text}}", "\\u003Ca href\\u003D\\'x\\'\\u003E\\u0026\\\"é"),
        ("{{urlquery .text \" b\"}}", "%3Ca+href%3D%27x%27%3E%26%22%C3%A9+b"),
        ("{{print .count .flag \"a\" \"b\" 3 4}}", "3 trueab3 4"),
        ("{{println 1 \"a\" .nothing}}", "1 a <nil>\n"),
        (
            "{{printf \"%5d|%-5s|%05d|%.2f|%x|%X|%c|%q|%T|%v|%+v|%t\" 3 \"a\" 7 1.5 255 \"hi\" 65 \"x\" .things .things .flag true}}",
            "    3|a    |00007|1.50|ff|6869|A|\"x\"|[]interface {}|[map[name:one size:1] map[more:[x true z] name:two size:2]]|true|true",
        ),
        ("{{printf \"%d %s\" .count .count}}", "3 %!s(int64=3)"),
        ("{{printf \"%d\" \"a\" \"b\"}}", "%!d(string=a)%!(EXTRA string=b)"),
        ("{{printf \"%d %d\" 1}}", "1 %!d(MISSING)"),
        (
            "{{printf \"%s\" .things}}",
            "[map[name:one size:%!s(int64=1)] map[more:[x %!s(bool=true) z] name:two size:%!s(int64=2)]]",
        ),
        ("{{printf \"%!\" 1}}", "%!!(int=1)"),
        ("{{printf \"%z\" 1}}", "%!z(int=1)"),
        ("{{printf \"%s|%v\" .nothing .nothing}}", "%!s(<nil>)|<nil>"),
        ("{{base64decode .secret}} {{.secret | base64decode}}", "hello hello"),
        (
            "{{exists . \"things\" 1 \"more\" 2}} {{exists . \"things\" 7}} {{exists .nothing}} {{exists . \"metadata\" \"n\"}}",
            "true false true false",
        ),
        ("{{not .empty}} {{and 1 0 .x}} {{or 0 \"\" \"z\"}} {{and .flag .count}}", "true 0 z 3"),
        ("{{range $i, $e := .things}}{{$i}}{{$e.name}}{{else}}none{{end}}", "0one1two"),
        ("{{range .empty}}x{{else}}none{{end}}", "none"),
        ("{{range $k, $v := .metadata.labels}}{{$k}}={{$v}},{{end}}", "a=1,b=2,zz=1,"),
        ("{{range .count}}x{{end}}", "xxx"),
        ("{{range 3}}{{.}}{{end}}", "012"),
        ("{{range $i := 3}}{{$i}}{{end}}", "012"),
        ("{{range .things}}{{if eq .name \"one\"}}{{continue}}{{end}}{{.name}}{{break}}{{end}}", "two"),
        ("{{with $x := .things}}{{len $x}}{{end}}{{with .nothing}}a{{else}}b{{end}}", "2b"),
        ("{{with .nothing}}a{{else with .count}}{{.}}{{end}}", "3"),
        ("{{if .nothing}}a{{else if .count}}b{{else}}c{{end}}", "b"),
        ("{{$x := 1}}{{if true}}{{$x = 2}}{{end}}{{$x}}", "2"),
        ("{{define \"a\"}}[{{.}}]{{end}}{{template \"a\" .count}}{{template \"a\"}}", "[3][<no value>]"),
        ("{{block \"b\" .flag}}<{{.}}>{{end}}", "<true>"),
        ("a  {{- \" b \" -}}   c {{/* x */}} d {{- /* y */ -}} e", "a b c  de"),
        ("{{.metadata.n.x}}", "<no value>"),
        ("{{.metadata.n}}", "<no value>"),
        ("{{\"quoted\" | printf \"%s %s\" \"a\"}}", "a quoted"),
        (
            "{{`raw\\n`}} {{'a'}} {{\"\\x41\\n\\u00e9\"}} {{0x10}} {{-3}} {{1_000}} {{1e3}}",
            "raw\\n 97 A\né 16 -3 1000 1000",
        ),
        (
            "{{$}}",
            "map[apiVersion:v1 big:1000000 count:3 empty:[] flag:true half:0.5 kind:Thing metadata:map[false:<nil> labels:map[a:1 b:2 zz:1] name:x] secret:aGVsbG8= text:<a href='x'>&\"é things:[map[name:one size:1] map[more:[x true z] name:two size:2]]]",
        ),
        ("{{.a |}}", "<no value>"),
        ("{{len (index .things 0)}}", "2"),
        (
            "{{.}}",
            "map[apiVersion:v1 big:1000000 count:3 empty:[] flag:true half:0.5 kind:Thing metadata:map[false:<nil> labels:map[a:1 b:2 zz:1] name:x] secret:aGVsbG8= text:<a href='x'>&\"é things:[map[name:one size:1] map[more:[x true z] name:two size:2]]]",
        ),
        ("{{printf \"%v\" .metadata}}", "map[false:<nil> labels:map[a:1 b:2 zz:1] name:x]"),
        (
            "{{printf \"%#v\" .metadata}}",
            "map[string]interface {}{\"false\":interface {}(nil), \"labels\":map[string]interface {}{\"a\":\"1\", \"b\":\"2\", \"zz\":\"1\"}, \"name\":\"x\"}",
        ),
        ("{{ge 3 2}} {{le \"a\" \"b\"}} {{gt 1 2}}", "true true false"),
        (
            "{{printf \"%5.1f|%-8v|%+d|%08.3f|%e|%g|% d|%#x|%6s|%.2s|%*d\" 2.25 \"ab\" 5 3.14159 12345.678 0.00001 7 255 \"é\" \"héllo\" 5 1}}",
            "  2.2|ab      |+5|0003.142|1.234568e+04|1e-05| 7|0xff|     é|hé|    1",
        ),
        (
            "{{printf \"%v %s %d\" .metadata .metadata .metadata}}",
            "map[false:<nil> labels:map[a:1 b:2 zz:1] name:x] map[false:<nil> labels:map[a:1 b:2 zz:1] name:x] map[%!d(string=false):<nil> %!d(string=labels):map[%!d(string=a):%!d(string=1) %!d(string=b):%!d(string=2) %!d(string=zz):%!d(string=1)] %!d(string=name):%!d(string=x)]",
        ),
        ("{{.things | len | printf \"%03d\"}}", "002"),
        ("{{html \"'\\\"\"}}", "&#39;&#34;"),
        ("{{index .metadata.labels \"a\"}} {{index .metadata \"labels\" \"zz\"}}", "1 1"),
        ("{{index .metadata.labels}}", "map[a:1 b:2 zz:1]"),
        ("{{print}}|{{print nil}}|{{println}}", "|<nil>|\n"),
        ("{{slice \"abc\" 1}}", "bc"),
        ("{{slice .things 0 1 1}}", "[map[name:one size:1]]"),
        ("{{range $k, $v := .metadata.labels}}{{$k}}{{$v}}{{end}}{{range $i, $e := .nothing}}x{{end}}", "a1b2zz1"),
        ("{{$x := .count}}{{range .things}}{{$x = .size}}{{end}}{{$x}}", "2"),
        ("{{range $i, $e := .things}}{{if $i}}, {{end}}{{$e.name}}{{end}}", "one, two"),
        ("{{ if (and .flag (not .empty) ) }}y{{ end }}", "y"),
        ("{{len \"é\"}} {{\"é\" | len}}", "2 2"),
        ("{{.secret | base64decode | printf \"%q\"}}", "\"hello\""),
        (
            "{{printf \"%s\" 1.5}} {{printf \"%d\" 1.5}} {{printf \"%v\" true}} {{printf \"%q\" 3}}",
            "%!s(float64=1.5) %!d(float64=1.5) true '\\x03'",
        ),
        ("{{with .metadata}}{{$.count}}{{.name}}{{end}}", "3x"),
        ("{{index (slice .things 0 1) 0 \"name\"}}", "one"),
        ("{{.é}}", "<no value>"),
        ("{{print (len .things) (len .metadata.labels)}}", "2 3"),
        ("{{print print}}", ""),
    ] {
        let template = Template::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(template.render(&object()), (expected.to_owned(), Ok(())), "{text}");
    }
}

#[test]
fn templates_that_do_not_fit_stop_in_kubectls_words() {
    for (text, printed, expected) in [
        (
            "{{lt .count 4.0}}",
            "",
            "1:2: executing \"output\" at <lt .count 4.0>: error calling lt: incompatible types for comparison: int64 and float64",
        ),
        (
            "{{lt .text 4}}",
            "",
            "1:2: executing \"output\" at <lt .text 4>: error calling lt: incompatible types for comparison: string and int",
        ),
        (
            "{{eq .count}}",
            "",
            "1:2: executing \"output\" at <eq .count>: error calling eq: missing argument for comparison",
        ),
        (
            "{{lt .nothing 4.0}}",
            "",
            "1:2: executing \"output\" at <lt .nothing 4.0>: error calling lt: invalid type for comparison",
        ),
        (
            "{{eq .count 3.0 4.0}}",
            "",
            "1:2: executing \"output\" at <eq .count 3.0 4.0>: error calling eq: incompatible types for comparison: int64 and float64",
        ),
        (
            "{{eq .things .things}}",
            "",
            "1:2: executing \"output\" at <eq .things .things>: error calling eq: non-comparable type [map[name:one size:%!s(int64=1)] map[more:[x %!s(bool=true) z] name:two size:%!s(int64=2)]]: []interface {}",
        ),
        (
            "{{len .things}} {{len .text}} {{len .count}}",
            "2 16 ",
            "1:32: executing \"output\" at <len .count>: error calling len: len of type int64",
        ),
        (
            "{{len .nothing}}",
            "",
            "1:2: executing \"output\" at <len .nothing>: error calling len: reflect: call of reflect.Value.Type on zero Value",
        ),
        (
            "{{index .things 5}}",
            "",
            "1:2: executing \"output\" at <index .things 5>: error calling index: index out of range: 5",
        ),
        (
            "{{index .things 1.0}}",
            "",
            "1:2: executing \"output\" at <index .things 1.0>: error calling index: cannot index slice/array with type float64",
        ),
        (
            "{{index .things .count}}",
            "",
            "1:2: executing \"output\" at <index .things .count>: error calling index: index out of range: 3",
        ),
        (
            "{{index .nothing 1}}",
            "",
            "1:2: executing \"output\" at <index .nothing 1>: error calling index: index of untyped nil",
        ),
        (
            "{{index .count 0}}",
            "",
            "1:2: executing \"output\" at <index .count 0>: error calling index: can't index item of type int64",
        ),
        (
            "{{slice .things 3 1}}",
            "",
            "1:2: executing \"output\" at <slice .things 3 1>: error calling slice: index out of range: 3",
        ),
        (
            "{{slice .count 1}}",
            "",
            "1:2: executing \"output\" at <slice .count 1>: error calling slice: can't slice item of type int64",
        ),
        (
            "{{printf .count}}",
            "",
            "1:9: executing \"output\" at <.count>: wrong type for value; expected string; got int64",
        ),
        ("{{printf .nothing}}", "", "1:9: executing \"output\" at <.nothing>: invalid value; expected string"),
        (
            "{{base64decode .text}}",
            "",
            "1:2: executing \"output\" at <base64decode .text>: error calling base64decode: base64 decode failed: illegal base64 data at input byte 0",
        ),
        (
            "{{base64decode .count}}",
            "",
            "1:15: executing \"output\" at <.count>: wrong type for value; expected string; got int64",
        ),
        ("{{base64decode .nothing}}", "", "1:15: executing \"output\" at <.nothing>: invalid value; expected string"),
        ("{{and}}", "", "1:2: executing \"output\" at <and>: wrong number of args for and: want at least 1 got 0"),
        ("{{not 1 2}}", "", "1:2: executing \"output\" at <not>: wrong number of args for not: want 1 got 2"),
        (
            "{{range .things}}{{.name}} {{.more.x}}{{end}}",
            "one <no value>two ",
            "1:34: executing \"output\" at <.more.x>: can't evaluate field x in type interface {}",
        ),
        (
            "{{range .text}}x{{end}}",
            "",
            "1:8: executing \"output\" at <.text>: range can't iterate over <a href='x'>&\"é",
        ),
        (
            "{{template \"none\"}}",
            "",
            "1:11: executing \"output\" at <{{template \"none\"}}>: template \"none\" not defined",
        ),
        ("{{.count.x}}", "", "1:8: executing \"output\" at <.count.x>: can't evaluate field x in type interface {}"),
        (
            "{{(index .things 0).name}} {{(index .things 0).name.z}}",
            "one ",
            "1:44: executing \"output\" at <0>: can't evaluate field z in type interface {}",
        ),
        ("{{nil}}", "", "1:2: executing \"output\" at <nil>: nil is not a command"),
        ("{{.count 3}}", "", "1:2: executing \"output\" at <.count>: count is not a method but has arguments"),
        ("{{3 4}}", "", "1:2: executing \"output\" at <3>: can't give argument to non-function 3"),
        (
            "{{if eq .a}}{{end}}",
            "",
            "1:5: executing \"output\" at <eq .a>: error calling eq: missing argument for comparison",
        ),
        (
            "\n{{.count.x}}",
            "\n",
            "2:8: executing \"output\" at <.count.x>: can't evaluate field x in type interface {}",
        ),
        ("{{not}}", "", "1:2: executing \"output\" at <not>: wrong number of args for not: want 1 got 0"),
        (
            "{{eq .count 3.0}} {{eq .count 3}}",
            "",
            "1:2: executing \"output\" at <eq .count 3.0>: error calling eq: incompatible types for comparison: int64 and float64",
        ),
        (
            "{{eq .text .count}}",
            "",
            "1:2: executing \"output\" at <eq .text .count>: error calling eq: incompatible types for comparison: string and int64",
        ),
        (
            "{{eq .things .count}}",
            "",
            "1:2: executing \"output\" at <eq .things .count>: error calling eq: incompatible types for comparison: []interface {} and int64",
        ),
        (
            "{{eq .things 1}}",
            "",
            "1:2: executing \"output\" at <eq .things 1>: error calling eq: incompatible types for comparison: []interface {} and int",
        ),
        (
            "{{lt .things 1}}",
            "",
            "1:2: executing \"output\" at <lt .things 1>: error calling lt: invalid type for comparison",
        ),
        (
            "{{lt true false}}",
            "",
            "1:2: executing \"output\" at <lt true false>: error calling lt: invalid type for comparison",
        ),
        (
            "{{lt .count \"a\"}}",
            "",
            "1:2: executing \"output\" at <lt .count \"a\">: error calling lt: incompatible types for comparison: int64 and string",
        ),
        (
            "{{.things.name}}",
            "",
            "1:9: executing \"output\" at <.things.name>: can't evaluate field name in type interface {}",
        ),
        (
            "{{range .things}}{{.size.x}}{{end}}",
            "",
            "1:24: executing \"output\" at <.size.x>: can't evaluate field x in type interface {}",
        ),
        (
            "{{range .things}}{{with .size}}{{.x}}{{end}}{{end}}",
            "",
            "1:33: executing \"output\" at <.x>: can't evaluate field x in type int64",
        ),
        (
            "{{if and (eq .count 3.0) (not .nothing)}}yes{{end}}",
            "",
            "1:10: executing \"output\" at <eq .count 3.0>: error calling eq: incompatible types for comparison: int64 and float64",
        ),
        ("{{.flag.x}} ", "", "1:7: executing \"output\" at <.flag.x>: can't evaluate field x in type interface {}"),
        ("{{len 3}}", "", "1:2: executing \"output\" at <len 3>: error calling len: len of type int"),
        (
            "{{slice .things 5}}",
            "",
            "1:2: executing \"output\" at <slice .things 5>: error calling slice: index out of range: 5",
        ),
        ("{{$x = 2}}", "", "1:7: executing \"output\" at <2>: undefined variable: $x"),
        (
            "{{template \"a\" 1 2}}",
            "",
            "1:11: executing \"output\" at <{{template \"a\" 1 2}}>: template \"a\" not defined",
        ),
        (
            "{{define \"d\"}}{{.x}}{{end}}{{template \"d\" .count}}",
            "",
            "1:16: executing \"d\" at <.x>: can't evaluate field x in type int64",
        ),
        ("{{print len}}", "", "1:8: executing \"output\" at <len>: wrong number of args for len: want 1 got 0"),
    ] {
        let template = Template::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        let (out, result) = template.render(&object());
        let error = result.expect_err(text).to_string();
        assert_eq!((out.as_str(), error), (printed, format!("template: output:{expected}")), "{text}");
    }
    let strict = Template::parse("{{.x}}").expect("template").strict(true);
    let error = strict.render(&object()).1.expect_err("no key").to_string();
    assert_eq!(error, "template: output:1:2: executing \"output\" at <.x>: map has no entry for key \"x\"");
}

#[test]
fn wrong_templates_are_refused_in_kubectls_words() {
    for (text, expected) in [
        ("{{\"a\".b}}", "1: unexpected . after term \"\\\"a\\\"\""),
        ("{{3 | 4}}", "1: non executable command in pipeline stage 2"),
        ("{{$y}}", "1: undefined variable \"$y\""),
        ("{{if .a}}", "1: unexpected EOF"),
        ("{{end}}", "1: unexpected {{end}}"),
        ("{{else}}", "1: unexpected {{else}}"),
        ("{{range $a, $b, $c := .x}}{{end}}", "1: too many declarations in range"),
        ("{{if eq 1 1}}a{{end", "1: unclosed action"),
        ("{{\"a}}", "1: unterminated quoted string"),
        ("{{(1}}", "1: unclosed left paren"),
        ("{{1)}}", "1: unexpected right paren"),
        ("{{.a b}}", "1: function \"b\" not defined"),
        ("{{.a,}}", "1: unexpected \",\" in operand"),
        ("{{#}}", "1: unexpected \"#\" in command"),
        ("{{a:b}}", "1: function \"a\" not defined"),
        ("{{/* a}}", "1: unclosed comment"),
        ("{{/* a */ b}}", "1: comment ends before closing delimiter"),
        ("{{.a$b}}", "1: bad character U+0024 '$'"),
        ("{{| .a}}", "1: unexpected \"|\" in command"),
        ("{{()}}", "1: missing value for parenthesized pipeline"),
        ("{{break}}", "1: {{break}} outside {{range}}"),
        ("{{template}}", "1: unexpected \"}}\" in template clause"),
        ("{{define \"x\"}}", "1: unexpected EOF"),
        ("\n\n{{.a\n", "4: unclosed action started at output:3"),
        ("{{with $x := 3}}{{$x}}{{end}}{{$x}}", "1: undefined variable \"$x\""),
        ("{{else if}}", "1: unexpected {{else}}"),
        ("{{if 1}}{{else}}{{else}}{{end}}", "1: expected end; found {{else}}"),
        ("{{if 1}}{{else with 2}}{{end}}", "1: unexpected <with> in input"),
        ("{{define}}{{end}}", "1: unexpected \"}}\" in define clause"),
        ("{{ .a\n\n", "3: unclosed action started at output:1"),
        ("{{1.2.3}}", "1: unexpected \".3\" in operand"),
        ("{{0x}}", "1: illegal number syntax: \"0x\""),
        ("{{'ab'}}", "1: malformed character constant: 'ab'"),
        ("{{\"\\q\"}}", "1: invalid syntax"),
        ("{{é}}", "1: function \"é\" not defined"),
        ("{{€}}", "1: unrecognized character in action: U+20AC '€'"),
    ] {
        let error = Template::parse(text).map(|_| ()).expect_err(text).to_string();
        assert_eq!(error, format!("template: output:{expected}"), "{text}");
    }
    let deep = "{{if 1}}".repeat(1_000);
    assert!(Template::parse(&deep).is_err());
    let endless = Template::parse("{{define \"a\"}}{{template \"a\"}}{{end}}{{template \"a\"}}").expect("template");
    assert!(endless.render(&object()).1.is_err());
}

/// Words that templates are made of, so that chance makes whole ones now and then.
const WORDS: [&str; 36] = [
    "{{",
    "}}",
    "{{- ",
    " -}}",
    "{{/*",
    "*/}}",
    "{{end}}",
    "{{else}}",
    "if ",
    "with ",
    "range ",
    "define \"a\"",
    "break",
    "template \"a\" ",
    ".things",
    ".name",
    ".",
    "$",
    "$x",
    ":=",
    "=",
    "|",
    "(",
    ")",
    ",",
    " ",
    "\"%5.2v\"",
    "`é`",
    "'c'",
    "printf ",
    "index ",
    "slice ",
    "len ",
    "-3",
    "1e9",
    "0x",
];

proptest! {
    // A failure becomes a case of its own above, not a file beside the code.
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 2_000, ..ProptestConfig::default() })]
    #[test]
    fn whatever_is_typed_has_an_answer(words in prop::collection::vec(prop::sample::select(WORDS.to_vec()), 0..14), other in "\\PC{0,4}") {
        for text in [words.concat(), format!("{{{{{} {other}}}}}", words.concat())] {
            if let Ok(template) = Template::parse(&text) {
                let _ = template.render(&object());
            }
        }
    }
}
