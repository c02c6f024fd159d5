//! The functions that templates can call: text/template's, and `exists` and `base64decode`, which kubectl adds.

use super::format::printf;
use super::value::Value;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_proto::path::encode;
use std::cmp::Ordering;

type CallResult<'a> = Result<Value<'a>, String>;

/// One function.
pub(super) struct Function {
    pub name: &'static str,
    /// Fewest arguments.
    pub least: usize,
    /// Whether it is variadic.
    pub more: bool,
    /// Whether its first argument must be a string.
    pub text_first: bool,
    pub run: for<'a> fn(&[Value<'a>]) -> CallResult<'a>,
}

const fn row(
    name: &'static str,
    least: usize,
    more: bool,
    run: for<'a> fn(&[Value<'a>]) -> CallResult<'a>,
) -> Function {
    Function { name, least, more, text_first: false, run }
}

/// All functions. The caller implements the short-circuiting of `and` and `or`.
pub(super) static FUNCTIONS: [Function; 21] = [
    row("and", 1, true, |arguments| Ok(arguments[arguments.len() - 1].clone())),
    row("or", 1, true, |arguments| Ok(arguments[arguments.len() - 1].clone())),
    row("not", 1, false, |arguments| Ok(Value::Bool(!arguments[0].is_true()))),
    row("eq", 1, true, equal),
    row("ne", 2, false, |arguments| equal(arguments).map(|value| Value::Bool(!value.is_true()))),
    row("lt", 2, false, |arguments| Ok(Value::Bool(order(arguments)? == Ordering::Less))),
    row("le", 2, false, |arguments| Ok(Value::Bool(order(arguments)? != Ordering::Greater))),
    row("gt", 2, false, |arguments| Ok(Value::Bool(order(arguments)? == Ordering::Greater))),
    row("ge", 2, false, |arguments| Ok(Value::Bool(order(arguments)? != Ordering::Less))),
    row("len", 1, false, length),
    row("index", 1, true, index),
    row("slice", 1, true, slice),
    row("print", 0, true, |arguments| Ok(Value::text(print(arguments)))),
    row("println", 0, true, |arguments| {
        Ok(Value::text(arguments.iter().map(Value::plain).collect::<Vec<_>>().join(" ") + "\n"))
    }),
    Function {
        text_first: true,
        ..row("printf", 1, true, |arguments| Ok(Value::text(printf(&arguments[0].plain(), &arguments[1..]))))
    },
    row("html", 0, true, |arguments| Ok(Value::text(html(&whole(arguments))))),
    row("js", 0, true, |arguments| Ok(Value::text(js(&whole(arguments))))),
    row("urlquery", 0, true, |arguments| Ok(Value::text(encode(&whole(arguments)).replace("%20", "+")))),
    row("exists", 1, true, exists),
    Function { text_first: true, ..row("base64decode", 1, false, base64_decode) },
    row("call", 1, true, |arguments| Err(format!("non-function of type {}", arguments[0].type_name()))),
];

/// The function of that name.
pub(super) fn function(name: &str) -> Option<&'static Function> {
    FUNCTIONS.iter().find(|function| function.name == name)
}

/// Whether there is a function of that name.
pub(super) fn is_function(name: &str) -> bool {
    function(name).is_some()
}

/// What a value can be compared as.
#[derive(PartialEq, Eq)]
enum Basic {
    Bool,
    Integer,
    Float,
    Text,
}

fn basic(value: &Value<'_>) -> Option<Basic> {
    match value {
        Value::Bool(_) => Some(Basic::Bool),
        Value::Number(_) | Value::Integer(_) => Some(Basic::Integer),
        Value::Float(_) => Some(Basic::Float),
        Value::Text(_) => Some(Basic::Text),
        _ => None,
    }
}

fn incompatible(a: &Value<'_>, b: &Value<'_>) -> String {
    format!("incompatible types for comparison: {} and {}", a.type_name(), b.type_name())
}

fn equal<'a>(arguments: &[Value<'a>]) -> CallResult<'a> {
    let (first, others) = arguments.split_first().ok_or("missing argument for comparison")?;
    if others.is_empty() {
        return Err("missing argument for comparison".to_owned());
    }
    for other in others {
        let same = match (first, other) {
            (Value::Bool(a), Value::Bool(b)) => a == b,
            (Value::Float(a), Value::Float(b)) => a == b,
            (Value::Text(a), Value::Text(b)) => a == b,
            (a, b) if a.is_nothing() || b.is_nothing() => a.is_nothing() == b.is_nothing(),
            (Value::List(_), Value::List(_)) | (Value::Map(_), Value::Map(_)) => {
                let shown = printf("%s", std::slice::from_ref(first));
                return Err(format!("non-comparable type {shown}: {}", first.type_name()));
            }
            (a, b) => match (a.integer(), b.integer()) {
                (Some(a), Some(b)) => a == b,
                _ => return Err(incompatible(a, b)),
            },
        };
        if same {
            return Ok(Value::Bool(true));
        }
    }
    Ok(Value::Bool(false))
}

fn order(arguments: &[Value<'_>]) -> Result<Ordering, String> {
    let (a, b) = (&arguments[0], &arguments[1]);
    let (Some(kind), Some(other)) = (basic(a), basic(b)) else { return Err("invalid type for comparison".to_owned()) };
    if kind != other {
        return Err(incompatible(a, b));
    }
    let found = match (a, b) {
        (Value::Text(a), Value::Text(b)) => Some(a.cmp(b)),
        (Value::Float(a), Value::Float(b)) => a.partial_cmp(b),
        _ => a.integer().zip(b.integer()).map(|(a, b)| a.cmp(&b)),
    };
    found.ok_or_else(|| "invalid type for comparison".to_owned())
}

fn length<'a>(arguments: &[Value<'a>]) -> CallResult<'a> {
    match &arguments[0] {
        Value::Text(text) => Ok(Value::count(text.len())),
        Value::List(items) => Ok(Value::count(items.len())),
        Value::Map(map) => Ok(Value::count(map.len())),
        nothing if nothing.is_nothing() => Err("reflect: call of reflect.Value.Type on zero Value".to_owned()),
        other => Err(format!("len of type {}", other.type_name())),
    }
}

/// An index argument; `most` is the largest valid one.
fn position(value: &Value<'_>, most: Option<usize>) -> Result<usize, String> {
    let number = match value.integer() {
        Some(number) => number,
        None if value.is_nothing() => return Err("cannot index slice/array with nil".to_owned()),
        None => return Err(format!("cannot index slice/array with type {}", value.type_name())),
    };
    let found = usize::try_from(number).ok().filter(|at| most.is_some_and(|most| *at <= most));
    found.ok_or_else(|| format!("index out of range: {number}"))
}

fn index<'a>(arguments: &[Value<'a>]) -> CallResult<'a> {
    let mut found = arguments[0].clone();
    if found.is_nothing() {
        return Err("index of untyped nil".to_owned());
    }
    for key in &arguments[1..] {
        found = match &found {
            Value::List(items) => Value::of(&items[position(key, items.len().checked_sub(1))?]),
            Value::Text(text) => Value::Integer(i64::from(text.as_bytes()[position(key, text.len().checked_sub(1))?])),
            Value::Map(map) => match key {
                Value::Text(key) => map.get(&**key).map_or(Value::Nil, Value::of),
                key if key.is_nothing() => return Err("value is nil; should be of type string".to_owned()),
                key => return Err(format!("value has type {}; should be string", key.type_name())),
            },
            nothing if nothing.is_nothing() => return Err("index of nil pointer".to_owned()),
            other => return Err(format!("can't index item of type {}", other.type_name())),
        };
    }
    Ok(found)
}

fn slice<'a>(arguments: &[Value<'a>]) -> CallResult<'a> {
    let (item, bounds) = (&arguments[0], &arguments[1..]);
    let length = match item {
        Value::Text(text) => text.len(),
        Value::List(items) => items.len(),
        nothing if nothing.is_nothing() => return Err("slice of untyped nil".to_owned()),
        other => return Err(format!("can't slice item of type {}", other.type_name())),
    };
    if bounds.len() > 3 {
        return Err(format!("too many slice indexes: {}", bounds.len()));
    }
    if bounds.len() == 3 && matches!(item, Value::Text(_)) {
        return Err("cannot 3-index slice a string".to_owned());
    }
    let bounds = bounds.iter().map(|bound| position(bound, Some(length))).collect::<Result<Vec<_>, _>>()?;
    let (start, end) = (bounds.first().copied().unwrap_or(0), bounds.get(1).copied().unwrap_or(length));
    if start > end {
        return Err(format!("invalid slice index: {start} > {end}"));
    }
    Ok(match item {
        Value::List(items) => Value::List(&items[start..end]),
        item => Value::text(String::from_utf8_lossy(&item.plain().as_bytes()[start..end]).into_owned()),
    })
}

/// Like Go's `Sprint`: adds spaces between operands that are not strings.
fn print(arguments: &[Value<'_>]) -> String {
    let mut out = String::new();
    for (i, value) in arguments.iter().enumerate() {
        let is_text = |value: &Value<'_>| matches!(value, Value::Text(_));
        if i > 0 && !is_text(value) && !is_text(&arguments[i - 1]) {
            out.push(' ');
        }
        out.push_str(&value.plain());
    }
    out
}

/// The input of the escaping functions: the printed arguments, with `<no value>` for a missing one.
fn whole(arguments: &[Value<'_>]) -> String {
    match arguments {
        [one] if one.is_nothing() => super::run::NO_VALUE.to_owned(),
        all => print(all),
    }
}

fn html(text: &str) -> String {
    let escape = |c: char| match c {
        '"' => "&#34;".to_owned(),
        '\'' => "&#39;".to_owned(),
        '&' => "&amp;".to_owned(),
        '<' => "&lt;".to_owned(),
        '>' => "&gt;".to_owned(),
        '\0' => '\u{fffd}'.to_string(),
        c => c.to_string(),
    };
    text.chars().map(escape).collect()
}

fn js(text: &str) -> String {
    let escape = |c: char| match c {
        '\\' | '\'' | '"' => format!("\\{c}"),
        '<' | '>' | '&' | '=' => format!("\\u{:04X}", u32::from(c)),
        c if c.is_control() => format!("\\u{:04X}", u32::from(c)),
        c => c.to_string(),
    };
    text.chars().map(escape).collect()
}

/// Whether a value exists at the given keys.
fn exists<'a>(arguments: &[Value<'a>]) -> CallResult<'a> {
    let mut found = arguments[0].clone();
    for key in &arguments[1..] {
        found = match (&found, key) {
            (Value::Map(map), Value::Text(key)) => map.get(&**key).map_or(Value::Nil, Value::of),
            (Value::List(_) | Value::Text(_), key) => match index(&[found.clone(), key.clone()]) {
                Ok(item) => item,
                Err(_) => return Ok(Value::Bool(false)),
            },
            _ => return Ok(Value::Bool(false)),
        };
    }
    Ok(Value::Bool(!matches!(found, Value::Nil)))
}

fn base64_decode<'a>(arguments: &[Value<'a>]) -> CallResult<'a> {
    let text = arguments[0].plain();
    let bytes = STANDARD.decode(text.replace(['\r', '\n'], "")).map_err(|error| {
        let at = match error {
            base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol { offset: at, .. } => at,
            base64::DecodeError::InvalidLength(length) => length,
            base64::DecodeError::InvalidPadding => text.trim_end_matches('=').len(),
        };
        format!("base64 decode failed: illegal base64 data at input byte {at}")
    })?;
    Ok(Value::text(String::from_utf8_lossy(&bytes).into_owned()))
}
