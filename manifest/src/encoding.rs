//! Decodes a file as kubectl does: UTF-16 after a byte order mark, and otherwise UTF-8.

use crate::report::{Warning, Warnings};

/// The byte order mark.
pub(crate) const BOM: char = '\u{feff}';

/// The text of a file. Invalid bytes become U+FFFD, with a warning.
pub(crate) fn text_of(bytes: &[u8], warnings: &mut Warnings) -> String {
    let mut text = Text::default();
    match bytes {
        [0xff, 0xfe, rest @ ..] => text.push_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => text.push_utf16(rest, u16::from_be_bytes),
        _ => text.push_utf8(bytes),
    }
    if let Some(offset) = text.first_invalid {
        warnings.add(Warning::InvalidEncoding { line: 1 + text.decoded[..offset].matches('\n').count() });
    }
    text.decoded
}

#[derive(Default)]
struct Text {
    decoded: String,
    first_invalid: Option<usize>,
}

impl Text {
    fn push_utf8(&mut self, bytes: &[u8]) {
        for chunk in bytes.utf8_chunks() {
            self.decoded.push_str(chunk.valid());
            if !chunk.invalid().is_empty() {
                self.push_invalid();
            }
        }
    }

    fn push_utf16(&mut self, bytes: &[u8], unit: fn([u8; 2]) -> u16) {
        let (pairs, odd) = bytes.as_chunks();
        for decoded in char::decode_utf16(pairs.iter().copied().map(unit)) {
            match decoded {
                Ok(character) => self.decoded.push(character),
                Err(_) => self.push_invalid(),
            }
        }
        if !odd.is_empty() {
            self.push_invalid();
        }
    }

    fn push_invalid(&mut self) {
        self.first_invalid.get_or_insert(self.decoded.len());
        self.decoded.push(char::REPLACEMENT_CHARACTER);
    }
}
