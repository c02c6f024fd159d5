//! The envelope of a backup. Format 1 is the bare content. The others start with `KUBUSBAK` and the format as a
//! big-endian u32.
//!
//! - Format 2 continues with the content's SHA-256 and the content.
//! - Format 3 continues with pieces, the last of which is empty. Each has its length as a big-endian u32 before it, and
//!   the SHA-256 of all lengths and pieces so far after it. So it is written and verified in one pass.

use bytes::Bytes;
use kubus_proto::format::{self, NewerFormat};
use sha2::{Digest, Sha256};
use std::io::{self, BufRead, ErrorKind, Read, Seek, SeekFrom};

const MAGIC: &[u8] = b"KUBUSBAK";
/// The format that this release writes.
pub const FORMAT: u32 = 3;
const WHOLE_FORMAT: u32 = 2;
/// Format 1 starts as a MessagePack array of four.
const FORMAT_1_START: u8 = 0x94;
/// No piece is this large, in bytes. A damaged length must not allocate more.
const PIECE_LIMIT: u32 = 128 << 20;

/// The file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum EnvelopeError {
    #[error("it is not a Kubus backup")]
    Unknown,
    #[error("its checksum does not match, so it is damaged or incomplete; use another backup")]
    Checksum,
    #[error(transparent)]
    Newer(#[from] NewerFormat),
    #[error(transparent)]
    Read(io::Error),
}

impl From<io::Error> for EnvelopeError {
    fn from(error: io::Error) -> Self {
        if error.kind() == ErrorKind::UnexpectedEof { Self::Checksum } else { Self::Read(error) }
    }
}

/// Turns `content` into a file of format 2, in place because it may be large.
pub fn wrap_whole(mut content: Vec<u8>) -> Vec<u8> {
    let header = [MAGIC, &WHOLE_FORMAT.to_be_bytes(), &Sha256::digest(&content)].concat();
    content.splice(..0, header);
    content
}

/// Turns `pieces`, none of which is empty, into those of a file.
pub fn wrap(pieces: impl Iterator<Item = Bytes>) -> impl Iterator<Item = Bytes> {
    let mut hash = Sha256::new();
    let pieces = pieces.chain([Bytes::new()]).map(move |piece| {
        let length = (piece.len() as u32).to_be_bytes();
        hash.update(length);
        hash.update(&piece);
        [&length[..], &piece, &hash.clone().finalize()].concat()
    });
    std::iter::once([MAGIC, &FORMAT.to_be_bytes()].concat()).chain(pieces).map(Bytes::from)
}

/// Returns the format of a file, and moves to its content. That of format 2 is verified first.
pub fn open(file: &mut (impl BufRead + Seek)) -> Result<u32, EnvelopeError> {
    match file.fill_buf()? {
        [FORMAT_1_START, ..] => return Ok(1),
        start if start.starts_with(MAGIC) => file.consume(MAGIC.len()),
        _ => return Err(EnvelopeError::Unknown),
    }
    let version = u32::from_be_bytes(read_array(file)?);
    format::check("backup", version, FORMAT)?;
    if version == FORMAT {
        return Ok(version);
    }
    let (sum, content, mut hash) = (read_array::<32>(file)?, file.stream_position()?, Sha256::new());
    while let buffer @ [_, ..] = file.fill_buf()? {
        hash.update(buffer);
        let length = buffer.len();
        file.consume(length);
    }
    file.seek(SeekFrom::Start(content))?;
    if version == WHOLE_FORMAT && hash.finalize()[..] == sum { Ok(version) } else { Err(EnvelopeError::Checksum) }
}

/// The verified pieces of an opened file of format 3. The caller must stop at the first error.
pub fn pieces(mut file: impl BufRead) -> impl Iterator<Item = Result<Vec<u8>, EnvelopeError>> {
    let mut hash = Sha256::new();
    let mut next = move || {
        let (length, mut piece) = (read_array(&mut file)?, Vec::new());
        file.by_ref().take(u32::from_be_bytes(length).min(PIECE_LIMIT).into()).read_to_end(&mut piece)?;
        hash.update(length);
        hash.update(&piece);
        let is_intact = hash.clone().finalize()[..] == read_array::<32>(&mut file)?;
        match (is_intact, piece.is_empty()) {
            (true, false) => Ok(Some(piece)),
            (true, true) if file.fill_buf()?.is_empty() => Ok(None),
            _ => Err(EnvelopeError::Checksum),
        }
    };
    std::iter::from_fn(move || next().transpose())
}

fn read_array<const N: usize>(file: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact(&mut bytes).map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(file: &[u8]) -> Result<(u32, Vec<u8>), EnvelopeError> {
        let mut file = io::Cursor::new(file);
        Ok(match open(&mut file)? {
            FORMAT => (FORMAT, pieces(file).collect::<Result<Vec<_>, _>>()?.concat()),
            format => (format, file.fill_buf()?.to_vec()),
        })
    }

    #[test]
    fn every_flipped_bit_and_truncation_is_refused() {
        let in_pieces = wrap(["con", "tent"].map(Bytes::from).into_iter()).collect::<Vec<_>>().concat();
        for (format, file) in [(2, wrap_whole(b"content".to_vec())), (3, in_pieces)] {
            assert_eq!(content(&file).expect("whole"), (format, b"content".to_vec()));
            for bit in 0..file.len() * 8 {
                let mut damaged = file.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert!(content(&damaged).is_err() && content(&file[..bit / 8]).is_err(), "{format}: bit {bit}");
            }
            assert!(content(&[&file[..], b"\n"].concat()).is_err());
        }
        assert!(matches!(content(b"KUBUSBAK\0\0\0\x04"), Err(EnvelopeError::Newer(_))));
    }
}
