//! Reads the files that users type: up to a limit, and as UTF-8 or as UTF-16 after a byte order mark.

use crate::report::Error;
use encoding_rs::{DecoderResult, UTF_8};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The limit of a file of manifests.
pub const MANIFEST_LIMIT_BYTES: u64 = 32 << 20;
/// The limit of a file of settings, keys or tokens, and of a template. A Secret holds no more either.
pub const SMALL_FILE_LIMIT_BYTES: u64 = 1 << 20;

/// The text of a file, without its byte order mark. Invalid bytes are refused, because a replacement would alter a
/// password.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    let mut decoder = UTF_8.new_decoder();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(capacity.unwrap_or_default());
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    if result != DecoderResult::InputEmpty {
        return Err(error_after(&text, format!("invalid {}", decoder.encoding().name())));
    }
    if let Some((before, _)) = text.split_once('\0') {
        return Err(error_after(before, "a NUL byte, as in UTF-16 without a byte order mark".to_owned()));
    }
    text.shrink_to_fit();
    Ok(text)
}

/// The error does not show the line, which may hold a secret.
fn error_after(valid: &str, cause: String) -> Error {
    let last_line = valid.rsplit('\n').next().unwrap_or_default();
    Error {
        line: 1 + valid.matches('\n').count(),
        column: 1 + last_line.chars().count(),
        reason: format!("{cause}; convert the file to UTF-8"),
    }
}

/// All of `input`. If it has more than `limit` bytes, the rest is not read.
pub fn read_limited(input: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(limit + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 <= limit {
        return Ok(bytes);
    }
    let size = if limit >= 1 << 20 { format!("{} MiB", limit >> 20) } else { format!("{} KiB", limit >> 10) };
    Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {size}")))
}

/// The bytes of a file of at most `limit` bytes.
pub fn read_bytes(path: impl AsRef<Path>, limit: u64) -> io::Result<Vec<u8>> {
    read_limited(File::open(path)?, limit)
}

/// The text of a file of at most `limit` bytes.
pub fn read_text(path: impl AsRef<Path>, limit: u64) -> io::Result<String> {
    Ok(decode(&read_bytes(path, limit)?)?)
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_selects_the_encoding_and_is_removed() {
        let marked = "\u{feff}grün\r\n🦀\u{fffd}";
        let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [marked.as_bytes(), &marked.as_bytes()[3..], &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok(&marked[3..]));
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn invalid_bytes_are_refused_with_their_position() {
        let cases: [(&[u8], usize, usize, &str); 6] = [
            (b"a: 1\nb: gr\xfcn\n", 2, 6, "invalid UTF-8"),
            (b"\xef\xbf\xbd\n\xc3\xbc\xc3", 2, 2, "invalid UTF-8"),
            (b"\xef\xbb", 1, 1, "invalid UTF-8"),
            (b"\xff\xfea\0\n\0\x00\xd8", 2, 1, "invalid UTF-16LE"),
            (b"\xfe\xff\0a\0", 1, 2, "invalid UTF-16BE"),
            (b"a\0:\0", 1, 2, "UTF-16 without a byte order mark"),
        ];
        for (bytes, line, column, cause) in cases {
            let error = decode(bytes).expect_err(cause);
            assert!((error.line, error.column) == (line, column) && error.reason.contains(cause), "{error}");
        }
    }

    #[test]
    fn endless_input_is_refused_at_the_limit() {
        assert_eq!(read_limited(io::repeat(1).take(2048), 2048).expect("within the limit").len(), 2048);
        assert_eq!(read_limited(io::repeat(1), 2048).expect_err("endless").to_string(), "it is larger than 2 KiB");
    }
}
