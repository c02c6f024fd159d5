//! Decides whether a scalar is null, a boolean, a number or a string, by go-yaml's rules.

use super::Dialect;
use super::tree::Scalar;
use base64::Engine;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};

/// Go ignores the unused bits of the last character.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

pub(super) enum Resolved {
    Null,
    Bool(bool),
    Integer(i64),
    /// An integer above `i64::MAX`.
    Unsigned(u64),
    Float(f64),
    Text(String),
}

/// The value of a scalar, or why it contradicts its tag.
pub(super) fn resolve(scalar: &Scalar<'_>, dialect: Dialect) -> Result<Resolved, String> {
    let text = scalar.text.as_str();
    let string = || Resolved::Text(text.to_owned());
    let Some(tag) = scalar.tag else {
        return Ok(scalar.is_plain.then(|| word(text, dialect)).flatten().unwrap_or_else(string));
    };
    match (standard_name(tag), word(text, dialect)) {
        ("binary", _) => binary(text).map(Resolved::Text),
        ("float", Some(Resolved::Integer(integer))) => Ok(Resolved::Float(integer as f64)),
        ("null", Some(value @ Resolved::Null))
        | ("bool", Some(value @ Resolved::Bool(_)))
        | ("int", Some(value @ (Resolved::Integer(_) | Resolved::Unsigned(_))))
        | ("float", Some(value @ Resolved::Float(_))) => Ok(value),
        (name @ ("null" | "bool" | "int" | "float"), _) => Err(format!("cannot decode `{text}` as a !!{name}")),
        _ => Ok(string()),
    }
}

/// Whether a key is the merge key, `<<`.
pub(super) fn is_merge_key(key: &Scalar<'_>) -> bool {
    key.text == "<<" && key.tag.map_or(key.is_plain, |tag| tag == "!" || standard_name(tag) == "merge")
}

/// The name of a standard tag, such as `int`. Empty for other tags.
fn standard_name(tag: &str) -> &str {
    let verbatim = || tag.strip_prefix("!<tag:yaml.org,2002:")?.strip_suffix('>');
    tag.strip_prefix("!!").or_else(verbatim).unwrap_or_default()
}

fn binary(text: &str) -> Result<String, String> {
    let bytes = BASE64.decode(text.replace(['\r', '\n'], "")).or(Err("!!binary value contains invalid base64 data"))?;
    // kubectl would replace the invalid bytes, and so store other data than the file has.
    String::from_utf8(bytes).map_err(|_| "!!binary value is not UTF-8; remove the tag to keep it as base64".to_owned())
}

/// What an unquoted word means, unless it is a string.
fn word(text: &str, dialect: Dialect) -> Option<Resolved> {
    let is_yaml_1_1 = dialect == Dialect::Kubernetes;
    Some(match text {
        "" | "~" | "null" | "Null" | "NULL" => Resolved::Null,
        "true" | "True" | "TRUE" => Resolved::Bool(true),
        "false" | "False" | "FALSE" => Resolved::Bool(false),
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" if is_yaml_1_1 => Resolved::Bool(true),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" if is_yaml_1_1 => Resolved::Bool(false),
        ".nan" | ".NaN" | ".NAN" => Resolved::Float(f64::NAN),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Resolved::Float(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => Resolved::Float(f64::NEG_INFINITY),
        _ if text.starts_with('.') && has_underscores_only_between_digits(text) => float(&text.replace('_', ""))?,
        _ if text.starts_with(|c: char| c.is_ascii_digit() || c == '+' || c == '-') => {
            let text = text.replace('_', "");
            integer(&text).or_else(|| float(&text))?
        }
        _ => return None,
    })
}

fn has_underscores_only_between_digits(text: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    text.match_indices('_').all(|(at, _)| text[..at].ends_with(is_digit) && text[at + 1..].starts_with(is_digit))
}

/// An integer in Go's syntax, where a leading zero means octal.
fn integer(text: &str) -> Option<Resolved> {
    // go-yaml also takes a sign after this prefix.
    if let Some(Ok(integer)) = text.strip_prefix("0b").map(|digits| i64::from_str_radix(digits, 2)) {
        return Some(Resolved::Integer(integer));
    }
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.split_at_checked(2) {
        Some(("0x" | "0X", digits)) => (16, digits),
        Some(("0o" | "0O", digits)) => (8, digits),
        Some(("0b" | "0B", digits)) => (2, digits),
        _ => (if unsigned.starts_with('0') { 8 } else { 10 }, unsigned),
    };
    let magnitude = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    let signed = if text.starts_with('-') { -i128::from(magnitude) } else { i128::from(magnitude) };
    match i64::try_from(signed) {
        Ok(integer) => Some(Resolved::Integer(integer)),
        Err(_) => (unsigned == text).then_some(Resolved::Unsigned(magnitude)),
    }
}

/// A finite float. One that overflows, such as the commit id `41e7203`, stays a string.
fn float(text: &str) -> Option<Resolved> {
    text.parse().ok().filter(|float: &f64| float.is_finite()).map(Resolved::Float)
}

impl Resolved {
    /// The JSON key that Kubernetes makes of this value.
    pub(super) fn into_key(self) -> Option<String> {
        Some(match self {
            Resolved::Null => return None,
            Resolved::Bool(value) => value.to_string(),
            Resolved::Integer(value) => value.to_string(),
            Resolved::Unsigned(value) => value.to_string(),
            Resolved::Float(value) => float_key(value as f32),
            Resolved::Text(text) => text,
        })
    }
}

/// Go's `%g` with the fewest digits.
fn float_key(value: f32) -> String {
    let scientific = format!("{value:e}");
    let parts = scientific.split_once('e').and_then(|(digits, power)| Some((digits, power.parse::<i32>().ok()?)));
    match parts {
        None => scientific.replace("inf", ".inf").replace("NaN", ".nan"),
        Some((_, -4..6)) => value.to_string(),
        Some((digits, power)) => format!("{digits}e{power:+03}"),
    }
}
