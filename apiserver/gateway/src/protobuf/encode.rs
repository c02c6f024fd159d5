//! Converts MessagePack to a protobuf message using the field table, without a tree in between.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_client::transcode::append_json;
use kubus_proto::go_types::{Field, Form, JSON_SCHEMA, Table};
use kubus_proto::msgpack::{Reader, Token};
use prost::encoding::{WireType, encode_key, encode_varint};

/// Appends the object at `input` as a message of this type. Returns `None` if it does not have that type.
pub fn message(message: &str, input: &mut Reader<'_>, out: &mut Vec<u8>) -> Option<()> {
    let fields = Table::whole().fields(message);
    for _ in 0..input.map()? {
        let name = input.text()?;
        if is_null(input) || !has_field(fields, name) {
            input.value()?;
        } else {
            named(fields, name, input, out)?;
        }
    }
    Some(())
}

fn is_null(input: &Reader<'_>) -> bool {
    peek(input) == Some(Token::Nil)
}

fn peek<'a>(input: &Reader<'a>) -> Option<Token<'a>> {
    let mut copy = *input;
    copy.token()
}

fn holds(field: &Field, name: &[u8]) -> bool {
    match field.form {
        Form::Inline(inner) => has_field(Table::whole().fields(inner), name),
        _ => field.name.as_bytes() == name,
    }
}

fn has_field(fields: &[Field], name: &[u8]) -> bool {
    fields.iter().any(|field| holds(field, name))
}

fn named(fields: &[Field], name: &[u8], input: &mut Reader<'_>, out: &mut Vec<u8>) -> Option<()> {
    let field = fields.iter().find(|field| holds(field, name))?;
    match field.form {
        // Decoders merge the occurrences of a message, so each inlined field can have its own.
        Form::Inline(inner) => nested(field.number, out, |out| named(Table::whole().fields(inner), name, input, out)),
        _ => value(field.number, &field.form, input, out),
    }
}

fn value(number: u32, form: &Form, input: &mut Reader<'_>, out: &mut Vec<u8>) -> Option<()> {
    let schema = Form::Message(JSON_SCHEMA);
    match (form, peek(input)?) {
        (Form::Message(name), _) => nested(number, out, |out| message(name, input, out)),
        (Form::List(form), _) => repeated(number, form, input, out),
        (Form::Map(form), _) => (0..input.map()?).try_for_each(|_| {
            nested(number, out, |out| {
                bytes(1, input.text()?, out);
                if is_null(input) { input.token().map(drop) } else { value(2, form, input, out) }
            })
        }),
        (Form::Raw, _) => nested(number, out, |out| nested(1, out, |out| append_json(input.value()?, out).ok())),
        (Form::Wrapped, _) => nested(number, out, |out| repeated(1, &Form::Text, input, out)),
        (Form::SchemaOrList, Token::Array(_)) => nested(number, out, |out| repeated(2, &schema, input, out)),
        (Form::SchemaOrTexts, Token::Array(_)) => nested(number, out, |out| repeated(2, &Form::Text, input, out)),
        (Form::SchemaOrList | Form::SchemaOrTexts, _) => nested(number, out, |out| value(1, &schema, input, out)),
        (Form::SchemaOrBool, Token::Bool(_)) => nested(number, out, |out| value(1, &Form::Bool, input, out)),
        (Form::SchemaOrBool, _) => nested(number, out, |out| {
            integer(1, 1, out);
            value(2, &schema, input, out)
        }),
        _ => scalar(number, form, input.token()?, out),
    }
}

fn repeated(number: u32, form: &Form, input: &mut Reader<'_>, out: &mut Vec<u8>) -> Option<()> {
    (0..input.array()?).try_for_each(|_| value(number, form, input, out))
}

fn scalar(number: u32, form: &Form, token: Token<'_>, out: &mut Vec<u8>) -> Option<()> {
    match (form, token) {
        (Form::Text, Token::Text(text)) => bytes(number, text, out),
        (Form::Bool, Token::Bool(flag)) => integer(number, flag.into(), out),
        (Form::Integer, _) => integer(number, whole(token)?, out),
        (Form::Double, Token::Float(real)) => prost::encoding::double::encode(number, &real, out),
        (Form::Double, _) => prost::encoding::double::encode(number, &(whole(token)? as f64), out),
        (Form::Bytes, Token::Text(text)) => bytes(number, &STANDARD.decode(text).ok()?, out),
        (Form::Quantity, _) => nested(number, out, |out| scalar(1, &Form::Text, token, out))?,
        (Form::IntOrString, Token::Text(_)) => nested(number, out, |out| {
            integer(1, 1, out);
            scalar(3, &Form::Text, token, out)
        })?,
        (Form::IntOrString, _) => nested(number, out, |out| scalar(2, &Form::Integer, token, out))?,
        (Form::Time, Token::Text(text)) => nested(number, out, |out| {
            let time: jiff::Timestamp = std::str::from_utf8(text).ok()?.parse().ok()?;
            integer(1, time.as_second(), out);
            integer(2, time.subsec_nanosecond().into(), out);
            Some(())
        })?,
        _ => return None,
    }
    Some(())
}

fn whole(token: Token<'_>) -> Option<i64> {
    match token {
        Token::Unsigned(number) => number.try_into().ok(),
        Token::Signed(number) => Some(number),
        _ => None,
    }
}

fn integer(number: u32, value: i64, out: &mut Vec<u8>) {
    prost::encoding::int64::encode(number, &value, out);
}

/// Appends a string or bytes field.
pub fn bytes(number: u32, content: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(content.len() as u64, out);
    out.extend_from_slice(content);
}

/// Appends a field with what `write` appends.
pub fn nested(number: u32, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> Option<()>) -> Option<()> {
    encode_key(number, WireType::LengthDelimited, out);
    let start = out.len();
    write(out)?;
    let length = out.len() - start;
    encode_varint(length as u64, out);
    let prefix = out.len() - start - length;
    out[start..].rotate_right(prefix);
    Some(())
}
