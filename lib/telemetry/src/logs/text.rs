//! The text of a log line as a reader sees it. The dashboard's `model/logs.js` removes the same sequences.

use regex::Regex;
use std::borrow::Cow;
use std::sync::LazyLock;

/// Control sequences such as colours, commands such as links, character sets, and single control characters.
static ESCAPES: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)|\x1b[ -/]+[0-~]|[\x00-\x08\x0a-\x1f\x7f]";
    Regex::new(pattern).expect("a valid pattern")
});

/// A line without terminal escapes, and with U+FFFD for bytes that are not UTF-8.
pub fn displayed(line: &[u8]) -> Cow<'_, str> {
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    // The strict check is several times faster, and nearly every line passes it.
    let text = str::from_utf8(line).map_or_else(|_| String::from_utf8_lossy(line), Cow::Borrowed);
    // Without branches, so that the loop is vectorized.
    let mut has_escapes = false;
    for &byte in line {
        has_escapes |= ((byte < b' ') & (byte != b'\t')) | (byte == 0x7f);
    }
    if has_escapes { Cow::Owned(ESCAPES.replace_all(&text, "").into_owned()) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_removed_and_invalid_bytes_replaced() {
        for (line, expected) in [
            (&b"\x1b[1;31mERROR\x1b(B\x1b[m\tpaid\r"[..], "ERROR\tpaid"),
            (b"see \x1b]8;;http://a\x1b\\this\x1b]8;;\x07", "see this"),
            (b"Andr\xe9 a\0b\x1b", "Andr\u{fffd} ab"),
        ] {
            assert_eq!(displayed(line), expected);
        }
    }
}
