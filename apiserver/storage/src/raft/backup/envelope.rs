//! The envelope of a backup: `KUBUSBAK`, the format as a big-endian u32, the content's SHA-256, then the content.
//! Format 1 is the bare content.

use kubus_proto::format::{self, NewerFormat};
use sha2::{Digest, Sha256};

const MAGIC: &[u8] = b"KUBUSBAK";
const FORMAT: u32 = 2;
/// Format 1 starts as a MessagePack array of four.
const FORMAT_1_START: u8 = 0x94;

/// The file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum EnvelopeError {
    #[error("it is not a Kubus backup")]
    Unknown,
    #[error("its checksum does not match, so it is damaged or incomplete; use another backup")]
    Checksum,
    #[error(transparent)]
    Newer(#[from] NewerFormat),
}

/// Turns `content` into the file, in place because it may be large.
pub fn wrap(mut content: Vec<u8>) -> Vec<u8> {
    let header = [MAGIC, &FORMAT.to_be_bytes(), &Sha256::digest(&content)].concat();
    content.splice(..0, header);
    content
}

/// The format and the verified content of a file.
pub fn open(file: &[u8]) -> Result<(u32, &[u8]), EnvelopeError> {
    if file.first() == Some(&FORMAT_1_START) {
        return Ok((1, file));
    }
    let (version, rest) = file.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk).ok_or(EnvelopeError::Unknown)?;
    let version = u32::from_be_bytes(*version);
    format::check("backup", version, FORMAT)?;
    match rest.split_first_chunk::<32>() {
        Some((sum, content)) if version == FORMAT && Sha256::digest(content)[..] == *sum => Ok((version, content)),
        _ => Err(EnvelopeError::Checksum),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_and_truncation_is_refused() {
        let file = wrap(b"content".to_vec());
        assert_eq!(open(&file).expect("whole"), (FORMAT, &b"content"[..]));
        for bit in 0..file.len() * 8 {
            let mut damaged = file.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(open(&damaged).is_err() && open(&file[..bit / 8]).is_err(), "bit {bit}");
        }
        assert!(matches!(open(b"KUBUSBAK\0\0\0\x03"), Err(EnvelopeError::Newer(_))));
    }
}
