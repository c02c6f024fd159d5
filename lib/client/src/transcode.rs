//! Streaming conversion between JSON and MessagePack, without an intermediate `Value`.

use bytes::Bytes;
use kubus_proto::codec;
use kubus_proto::msgpack::{Reader, Token};

/// The marker of an empty string. A shorter string than [`WINDOW_BYTES`] adds its length to it.
const EMPTY_STRING: u8 = 0xa0;
/// Short strings are checked and copied in a window of this size, which needs neither a loop nor a call.
const WINDOW_BYTES: usize = 32;

/// Converts JSON to MessagePack. Fails unless the input is exactly one document.
pub fn json_to_msgpack(json: &[u8]) -> Result<Bytes, serde_json::Error> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    let mut out = Vec::with_capacity(json.len());
    let mut writer = rmp_serde::Serializer::new(&mut out).with_struct_map();
    serde_transcode::transcode(&mut reader, &mut writer).map_err(serde::de::Error::custom)?;
    reader.end()?;
    Ok(out.into())
}

/// Appends a MessagePack value to `out` as JSON.
pub fn append_json(msgpack: &[u8], out: &mut Vec<u8>) -> Result<(), serde_json::Error> {
    let start = out.len();
    if append_plain(&mut Reader::new(msgpack), out, codec::OBJECT_DEPTH_LIMIT).is_some() {
        return Ok(());
    }
    out.truncate(start);
    append_any(msgpack, out)
}

/// Appends the next value without serde's indirection. Returns `None` for input that [`append_any`] must handle: binary
/// data, keys that are not strings, deep nesting and errors.
#[inline(always)]
fn append_plain(reader: &mut Reader<'_>, out: &mut Vec<u8>, depth: usize) -> Option<()> {
    append_short_text(reader, out).or_else(|| append_token(reader, out, depth))
}

fn append_token(reader: &mut Reader<'_>, out: &mut Vec<u8>, depth: usize) -> Option<()> {
    match reader.token()? {
        Token::Text(text) => append_text(text, out)?,
        Token::Nil => out.extend_from_slice(b"null"),
        Token::Bool(value) => out.extend_from_slice(if value { b"true" } else { b"false" }),
        Token::Unsigned(number) => serde_json::to_writer(out, &number).ok()?,
        Token::Signed(number) => serde_json::to_writer(out, &number).ok()?,
        Token::Float(number) => serde_json::to_writer(out, &number).ok()?,
        Token::Array(length) => {
            out.push(b'[');
            for position in 0..length {
                if position > 0 {
                    out.push(b',');
                }
                append_plain(reader, out, depth.checked_sub(1)?)?;
            }
            out.push(b']');
        }
        Token::Map(length) => {
            out.push(b'{');
            for position in 0..length {
                if position > 0 {
                    out.push(b',');
                }
                append_short_text(reader, out).or_else(|| append_text(reader.text()?, out))?;
                out.push(b':');
                append_plain(reader, out, depth.checked_sub(1)?)?;
            }
            out.push(b'}');
        }
        Token::Opaque => return None,
    }
    Some(())
}

/// Whether a byte needs an escape, or a check that it is UTF-8.
fn is_special(byte: u8) -> bool {
    !(b' '..0x80).contains(&byte) | (byte == b'"') | (byte == b'\\')
}

/// Appends the next value if it is a short string without special bytes, as most of an object is.
#[inline(always)]
fn append_short_text(reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Option<()> {
    let (marker, rest) = reader.rest().split_first()?;
    let length = marker.wrapping_sub(EMPTY_STRING);
    let window = rest.first_chunk::<WINDOW_BYTES>().filter(|_| usize::from(length) < WINDOW_BYTES)?;
    let mut has_special = false;
    for (position, byte) in (0..).zip(window) {
        has_special |= (position < length) & is_special(*byte);
    }
    if has_special {
        return None;
    }
    out.push(b'"');
    let end = out.len() + usize::from(length);
    out.extend_from_slice(window);
    out.truncate(end);
    out.push(b'"');
    *reader = Reader::new(&rest[length.into()..]);
    Some(())
}

fn append_text(text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    // Without an early exit, the compiler vectorizes this loop.
    if text.iter().fold(false, |found, byte| found | is_special(*byte)) {
        return serde_json::to_writer(out, std::str::from_utf8(text).ok()?).ok();
    }
    out.reserve(text.len() + 2);
    out.push(b'"');
    out.extend_from_slice(text);
    out.push(b'"');
    Some(())
}

fn append_any(msgpack: &[u8], out: &mut Vec<u8>) -> Result<(), serde_json::Error> {
    let mut reader = codec::reader(codec::DEPTH_LIMIT, msgpack);
    serde_transcode::transcode(&mut reader, &mut serde_json::Serializer::new(out))
}

/// Converts MessagePack to JSON. Empty input yields empty output.
pub fn msgpack_to_json(msgpack: &[u8]) -> Result<Bytes, serde_json::Error> {
    let mut out = Vec::with_capacity(msgpack.len() + msgpack.len() / 4);
    if !msgpack.is_empty() {
        append_json(msgpack, &mut out)?;
    }
    Ok(out.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_survive_both_ways() {
        for json in [
            r#"{"a":[1,-2,3.5,1e300,true,null,"x\n\u00e9"],"b":{"c":{},"d":[]},"":18446744073709551615}"#,
            "[]",
            "null",
            r#""text""#,
        ] {
            let packed = json_to_msgpack(json.as_bytes()).expect(json);
            let value: serde_json::Value = serde_json::from_str(json).expect(json);
            assert_eq!(kubus_proto::codec::decode::<serde_json::Value>(&packed).expect(json), value);
            let back: serde_json::Value =
                serde_json::from_slice(&msgpack_to_json(&packed).expect(json)).expect("still JSON");
            assert_eq!(back, value);
        }
        assert!(msgpack_to_json(b"").expect("empty").is_empty());
    }

    #[test]
    fn the_fast_path_writes_what_serde_writes() {
        let object = serde_json::json!({"a\"b": [1, -2, 300, -70_000, u64::MAX, i64::MIN, 3.5, 1e300, true, false, null],
            "text": ["", "x".repeat(40), "y".repeat(300), "\u{7f}\\", "\u{e9}\n", "\u{1}"], "empty": [{}, []]});
        let valid = codec::encode(&object).expect("encodes");
        assert!(append_plain(&mut Reader::new(&valid), &mut Vec::new(), codec::OBJECT_DEPTH_LIMIT).is_some());
        let replaced = (0..valid.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))).map(|(at, byte)| {
            let mut changed = valid.clone();
            changed[at] = byte;
            changed
        });
        let deep = [99, 100, 101, 190, 200].map(|depth| [vec![0x91; depth], vec![0xc0]].concat());
        for input in replaced.chain((0..valid.len()).map(|end| valid[..end].to_vec())).chain(deep) {
            let (mut fast, mut plain) = (Vec::new(), Vec::new());
            let fast = append_json(&input, &mut fast).ok().map(|()| fast);
            assert_eq!(fast, append_any(&input, &mut plain).ok().map(|()| plain), "{input:x?}");
        }
    }

    #[test]
    fn what_is_no_document_is_refused() {
        for json in ["", "{", "{} x", "{\"a\":}"] {
            assert!(json_to_msgpack(json.as_bytes()).is_err(), "{json}");
        }
        assert!(msgpack_to_json(&[0xc1]).is_err());
    }
}
