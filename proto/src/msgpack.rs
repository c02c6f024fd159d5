//! Reads encoded objects in place, without allocating. It is for hot paths that need a few fields or only copy.

/// The start of a value. The elements of a container follow it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Token<'a> {
    /// Null.
    Nil,
    /// A boolean.
    Bool(bool),
    /// An integer in an unsigned format.
    Unsigned(u64),
    /// An integer in a signed format.
    Signed(i64),
    /// A 64-bit float.
    Float(f64),
    /// A string, not checked to be UTF-8.
    Text(&'a [u8]),
    /// An array with this many elements.
    Array(u32),
    /// A map with this many entries.
    Map(u32),
    /// Binary data or a 32-bit float, which no object has.
    Opaque,
}

/// A position in MessagePack. Each method returns `None` for input that is truncated, invalid or has an extension type.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Starts at the first byte.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The bytes that have not been read.
    pub fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// Reads the next token.
    #[inline]
    pub fn token(&mut self) -> Option<Token<'a>> {
        let marker = *self.0.split_off_first()?;
        Some(match marker {
            0xa0..=0xbf => Token::Text(self.0.split_off(..usize::from(marker & 0x1f))?),
            0x80..=0x8f => Token::Map(u32::from(marker & 0x0f)),
            0x90..=0x9f => Token::Array(u32::from(marker & 0x0f)),
            0x00..=0x7f => Token::Unsigned(marker.into()),
            0xe0..=0xff => Token::Signed(marker.cast_signed().into()),
            _ => return self.long_token(marker),
        })
    }

    fn long_token(&mut self, marker: u8) -> Option<Token<'a>> {
        Some(match marker {
            0xc0 => Token::Nil,
            0xc2 | 0xc3 => Token::Bool(marker == 0xc3),
            0xc4..=0xc6 => self.sized(1 << (marker - 0xc4)).map(|_| Token::Opaque)?,
            0xca => self.number(4).map(|_| Token::Opaque)?,
            0xcb => Token::Float(f64::from_bits(self.number(8)?)),
            0xcc..=0xcf => Token::Unsigned(self.number(1 << (marker - 0xcc))?),
            0xd0..=0xd3 => {
                let width = 1 << (marker - 0xd0);
                let unused_bits = 64 - 8 * width;
                Token::Signed((self.number(width)? << unused_bits).cast_signed() >> unused_bits)
            }
            0xd9..=0xdb => Token::Text(self.sized(1 << (marker - 0xd9))?),
            0xdc | 0xdd => Token::Array(self.number(2 << (marker - 0xdc))?.try_into().ok()?),
            0xde | 0xdf => Token::Map(self.number(2 << (marker - 0xde))?.try_into().ok()?),
            _ => return None,
        })
    }

    /// Reads a big-endian number of `width` bytes.
    fn number(&mut self, width: usize) -> Option<u64> {
        Some(self.0.split_off(..width)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Reads a length of `width` bytes, and then that many bytes.
    fn sized(&mut self, width: usize) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number(width)?).ok()?;
        self.0.split_off(..length)
    }

    /// Reads a string.
    #[inline]
    pub fn text(&mut self) -> Option<&'a [u8]> {
        match self.token()? {
            Token::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Reads the start of a map and returns its length.
    pub fn map(&mut self) -> Option<u32> {
        match self.token()? {
            Token::Map(length) => Some(length),
            _ => None,
        }
    }

    /// Reads the start of an array and returns its length.
    pub fn array(&mut self) -> Option<u32> {
        match self.token()? {
            Token::Array(length) => Some(length),
            _ => None,
        }
    }

    /// Reads a whole value and returns its encoded bytes.
    pub fn value(&mut self) -> Option<&'a [u8]> {
        let (start, mut left) = (self.0, 1_u64);
        while left > 0 {
            left -= 1;
            match self.token()? {
                Token::Array(length) => left = left.saturating_add(length.into()),
                Token::Map(length) => left = left.saturating_add(2 * u64::from(length)),
                _ => {}
            }
        }
        Some(&start[..start.len() - self.0.len()])
    }

    /// Moves to the value at `path`, a sequence of map keys; `None` if there is none.
    pub fn at(mut self, path: &[&str]) -> Option<Self> {
        for key in path {
            let mut left = self.map()?;
            loop {
                left = left.checked_sub(1)?;
                if self.text()? == key.as_bytes() {
                    break;
                }
                self.value()?;
            }
        }
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use serde_json::{Value, json};

    #[test]
    fn a_field_is_found_behind_values_of_every_type() {
        let before = json!([null, true, 1, -1, 200, -200, 70_000, i64::MIN, 0.5, "x".repeat(70_000), vec![0; 20]]);
        let wide: serde_json::Map<String, Value> = (0..20).map(|i| (format!("k{i}"), json!(i))).collect();
        let object = json!({"a": before, "b": wide, "metadata": {"labels": {"name": "no"}, "name": "web"}});
        let bytes = codec::encode(&object).expect("encodes");
        let reader = Reader::new(&bytes);
        assert_eq!(reader.at(&["metadata", "name"]).and_then(|mut name| name.text()), Some(&b"web"[..]));
        let raw = reader.at(&["a"]).and_then(|mut a| a.value()).expect("a value");
        assert_eq!(codec::decode::<Value>(raw).expect("decodes"), object["a"]);
        for path in [&["name"][..], &["labels"], &["metadata", "uid"], &["metadata", "name", "x"], &["a", "b"]] {
            assert!(reader.at(path).is_none(), "{path:?}");
        }
    }

    #[test]
    fn truncated_input_and_false_lengths_are_rejected() {
        let bytes = codec::encode(&json!({"a": [1.5, "text", {"b": -40_000}]})).expect("encodes");
        for end in 0..bytes.len() {
            assert_eq!(Reader::new(&bytes[..end]).value(), None, "{end}");
        }
        for marker in [0xc6, 0xdb, 0xdd, 0xdf] {
            assert_eq!(Reader::new(&[marker, 0xff, 0xff, 0xff, 0xff, 0]).value(), None, "{marker:x}");
        }
    }
}
