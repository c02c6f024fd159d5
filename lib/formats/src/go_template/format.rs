//! `printf` with Go's verbs: <https://pkg.go.dev/fmt>.

use super::value::Value;
use kubus_proto::go_format::{quoted, sorted, syntax};
use serde_json::Value as Json;

/// Upper limit of widths and precisions.
const WIDTH_LIMIT: usize = 10_000;

/// The flags, width and precision between `%` and the verb.
#[derive(Clone, Copy, Debug, Default)]
struct Spec {
    minus: bool,
    plus: bool,
    sharp: bool,
    space: bool,
    zero: bool,
    width: Option<usize>,
    precision: Option<usize>,
    verb: char,
}

/// Fills `arguments` into `format`.
pub(super) fn printf(format: &str, arguments: &[Value<'_>]) -> String {
    let mut out = String::new();
    let mut rest = format;
    let mut arguments = arguments.iter();
    while let Some(at) = rest.find('%') {
        out.push_str(&rest[..at]);
        let (spec, after) = spec(&rest[at + 1..], &mut arguments);
        rest = after;
        match spec.verb {
            '\0' => out.push_str("%!(NOVERB)"),
            '%' => out.push('%'),
            verb => match arguments.next() {
                Some(value) => out.push_str(&shown(value, spec)),
                None => out.push_str(&format!("%!{verb}(MISSING)")),
            },
        }
    }
    out.push_str(rest);
    let extra: Vec<String> = arguments.map(typed).collect();
    if !extra.is_empty() {
        out.push_str(&format!("%!(EXTRA {})", extra.join(", ")));
    }
    out
}

fn spec<'t, 'a>(text: &'t str, arguments: &mut impl Iterator<Item = &'a Value<'a>>) -> (Spec, &'t str) {
    let mut spec = Spec::default();
    let flags = text.find(|c| !"+-# 0".contains(c)).unwrap_or(text.len());
    for flag in text[..flags].chars() {
        match flag {
            '+' => spec.plus = true,
            '-' => spec.minus = true,
            '#' => spec.sharp = true,
            ' ' => spec.space = true,
            _ => spec.zero = true,
        }
    }
    let mut rest = &text[flags..];
    let mut amount = |rest: &mut &'t str| {
        if let Some(after) = rest.strip_prefix('*') {
            *rest = after;
            return arguments.next().and_then(|value| usize::try_from(value.integer()?).ok());
        }
        let length = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let (digits, after) = rest.split_at(length);
        *rest = after;
        digits.parse().ok()
    };
    spec.width = amount(&mut rest).filter(|width| *width <= WIDTH_LIMIT);
    if let Some(after) = rest.strip_prefix('.') {
        rest = after;
        spec.precision = Some(amount(&mut rest).filter(|precision| *precision <= WIDTH_LIMIT).unwrap_or(0));
    }
    spec.verb = rest.chars().next().unwrap_or('\0');
    (spec, rest.get(spec.verb.len_utf8()..).unwrap_or(""))
}

fn typed(value: &Value<'_>) -> String {
    match value {
        Value::Absent | Value::Nil => "<nil>".to_owned(),
        value => format!("{}={}", value.type_name(), value.plain()),
    }
}

fn shown(value: &Value<'_>, spec: Spec) -> String {
    let bad = || format!("%!{}({})", spec.verb, typed(value));
    match (value, spec.verb) {
        (value, 'T') => pad(value.type_name(), spec),
        (Value::List(items), 'v') if spec.sharp => syntax(&Json::Array(items.to_vec())),
        (Value::Map(map), 'v') if spec.sharp => syntax(&Json::Object((*map).clone())),
        (Value::List(items), _) => {
            let inner: Vec<String> = items.iter().map(|item| shown(&Value::of(item), spec)).collect();
            format!("[{}]", inner.join(" "))
        }
        (Value::Map(map), _) => {
            let entry = |(key, value): (&String, &Json)| {
                // A `null` inside is printed as such, whatever is asked for.
                let value = if value.is_null() { "<nil>".to_owned() } else { shown(&Value::of(value), spec) };
                format!("{}:{value}", shown(&Value::text(key.as_str()), spec))
            };
            format!("map[{}]", sorted(map).into_iter().map(entry).collect::<Vec<_>>().join(" "))
        }
        (Value::Absent | Value::Nil, 'v') => pad("<nil>", spec),
        (Value::Bool(flag), 'v' | 't') => pad(&flag.to_string(), spec),
        (Value::Text(text), 'v') if spec.sharp => pad(&quoted(text), spec),
        (Value::Text(text), 'v' | 's') => pad(&cut(text, spec), spec),
        (Value::Text(text), 'q') => pad(&quoted(&cut(text, spec)), spec),
        (Value::Text(text), 'x' | 'X') => {
            let digits = hex::encode(text.as_bytes());
            pad(&if spec.verb == 'X' { digits.to_uppercase() } else { digits }, spec)
        }
        (Value::Number(number) | Value::Integer(number), verb) => integer(*number, verb, spec).unwrap_or_else(bad),
        (Value::Float(number), verb) => float(*number, verb, spec).unwrap_or_else(bad),
        _ => bad(),
    }
}

fn cut(text: &str, spec: Spec) -> String {
    text.chars().take(spec.precision.unwrap_or(usize::MAX)).collect()
}

fn integer(number: i64, verb: char, spec: Spec) -> Option<String> {
    let size = number.unsigned_abs();
    let (prefix, digits) = match verb {
        'v' | 'd' => ("", size.to_string()),
        'x' => ("0x", format!("{size:x}")),
        'X' => ("0X", format!("{size:X}")),
        'o' => ("0", format!("{size:o}")),
        'b' => ("0b", format!("{size:b}")),
        'c' | 'q' | 'U' => {
            let character = u32::try_from(number).ok().and_then(char::from_u32).unwrap_or('\u{fffd}');
            return Some(match verb {
                'c' => pad(&character.to_string(), spec),
                'q' => {
                    let escaped = quoted(&character.to_string()).replace("\\\"", "\"").replace('\'', "\\'");
                    pad(&format!("'{}'", &escaped[1..escaped.len() - 1]), spec)
                }
                _ => pad(&format!("U+{size:04X}"), spec),
            });
        }
        _ => return None,
    };
    let digits = format!("{digits:0>width$}", width = spec.precision.unwrap_or(0));
    Some(pad_number(number < 0, &format!("{}{digits}", if spec.sharp { prefix } else { "" }), spec))
}

fn float(number: f64, verb: char, spec: Spec) -> Option<String> {
    let size = number.abs();
    let precision = spec.precision.unwrap_or(6);
    let digits = match verb {
        'f' | 'F' => format!("{size:.precision$}"),
        'e' | 'E' => {
            let text = format!("{size:.precision$e}");
            let (digits, power) = text.split_once('e')?;
            let power: i32 = power.parse().ok()?;
            let sign = if power < 0 { '-' } else { '+' };
            let text = format!("{digits}e{sign}{:02}", power.abs());
            if verb == 'E' { text.to_uppercase() } else { text }
        }
        'v' | 'g' | 'G' => kubus_proto::go_format::float(size),
        _ => return None,
    };
    Some(pad_number(number < 0.0, &digits, spec))
}

/// Zero padding goes after the sign, space padding before it.
fn pad_number(negative: bool, digits: &str, spec: Spec) -> String {
    let sign = match (negative, spec.plus, spec.space) {
        (true, ..) => "-",
        (_, true, _) => "+",
        (.., true) => " ",
        _ => "",
    };
    if spec.zero && !spec.minus {
        let width = spec.width.unwrap_or(0).saturating_sub(sign.len());
        return format!("{sign}{digits:0>width$}");
    }
    pad(&format!("{sign}{digits}"), spec)
}

fn pad(text: &str, spec: Spec) -> String {
    let width = spec.width.unwrap_or(0);
    if spec.minus { format!("{text:<width$}") } else { format!("{text:>width$}") }
}
