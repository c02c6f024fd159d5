//! Removes `:authority` from a client's HTTP/2 requests. Go clients send the socket's path there, which the `h2` crate
//! rejects. <https://www.rfc-editor.org/rfc/rfc9113#name-frame-definitions>

use loona_hpack::{Decoder, Encoder};
use std::io;
use std::io::ErrorKind::InvalidData;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const PREFACE_BYTES: usize = 24;
/// HTTP/2's default limit of a frame. It also limits a request's headers, encoded and decoded.
const FRAME_BYTES: usize = 16 * 1024;
/// HTTP/2's default size of the header table.
const TABLE_BYTES: usize = 4096;
/// What HPACK counts for a header besides its name and value.
const HEADER_OVERHEAD_BYTES: usize = 32;
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// Copies a client's side of a connection until it fails or ends.
pub async fn strip(mut client: impl AsyncRead + Unpin, mut server: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut preface = [0; PREFACE_BYTES];
    client.read_exact(&mut preface).await?;
    server.write_all(&preface).await?;
    let (mut decoder, mut encoder) = (Decoder::new(), Encoder::new());
    decoder.set_max_allowed_table_size(TABLE_BYTES);
    let (mut block, mut end_stream) = (Vec::new(), 0);
    loop {
        let mut head = [0; 9];
        client.read_exact(&mut head).await?;
        let [a, b, c, kind, flags, stream @ ..] = head;
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        if block.len() + length > FRAME_BYTES {
            return Err(InvalidData.into());
        }
        let mut payload = vec![0; length];
        client.read_exact(&mut payload).await?;
        match kind {
            HEADERS => {
                (block, end_stream) = (fragment(flags, &payload).ok_or(InvalidData)?.to_vec(), flags & END_STREAM)
            }
            CONTINUATION => block.extend(payload),
            _ => {
                server.write_all(&[&head[..], &payload].concat()).await?;
                continue;
            }
        }
        if flags & END_HEADERS != 0 {
            let fields = fields(&mut decoder, &std::mem::take(&mut block)).ok_or(InvalidData)?;
            let encoded = encoder.encode(fields.iter().map(|(name, value)| (&name[..], &value[..])));
            let length = (encoded.len() as u32).to_be_bytes();
            server.write_all(&[&length[1..], &[HEADERS, END_HEADERS | end_stream], &stream, &encoded].concat()).await?;
        }
    }
}

/// The header block in the payload of a HEADERS frame.
fn fragment(flags: u8, payload: &[u8]) -> Option<&[u8]> {
    let (start, padding) = if flags & PADDED != 0 { (1, usize::from(*payload.first()?)) } else { (0, 0) };
    let start = start + if flags & PRIORITY != 0 { PRIORITY_BYTES } else { 0 };
    payload.get(start..payload.len().checked_sub(padding)?)
}

/// The headers other than `:authority`; `None` if they are invalid or too large.
fn fields(decoder: &mut Decoder<'_>, block: &[u8]) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
    let (mut fields, mut bytes) = (Vec::new(), 0);
    let decoded = decoder.decode_with_cb(block, |name, value| {
        bytes += name.len() + value.len() + HEADER_OVERHEAD_BYTES;
        if bytes <= FRAME_BYTES && *name != *b":authority" {
            fields.push((name.into_owned(), value.into_owned()));
        }
    });
    (decoded.is_ok() && bytes <= FRAME_BYTES).then_some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    async fn stripped(frames: &[Vec<u8>]) -> (io::ErrorKind, Vec<u8>) {
        let (input, mut output) = ([vec![0; PREFACE_BYTES], frames.concat()].concat(), Vec::new());
        let error = strip(&input[..], &mut output).await.expect_err("the input ends");
        (error.kind(), output.split_off(PREFACE_BYTES))
    }

    #[tokio::test]
    async fn padded_and_continued_headers_lose_only_their_authority() {
        let path = (&b":path"[..], &b"/a/B"[..]);
        let block = Encoder::new().encode([(&b":authority"[..], &b"/run/a.sock"[..]), path]);
        let first = [&[2][..], &[0; PRIORITY_BYTES], &block[..4], &[0, 0]].concat();
        let data = frame(0, END_STREAM, b"body");
        let frames =
            [frame(HEADERS, PADDED | PRIORITY, &first), frame(CONTINUATION, END_HEADERS, &block[4..]), data.clone()];
        let expected = [frame(HEADERS, END_HEADERS, &Encoder::new().encode([path])), data].concat();
        assert_eq!(stripped(&frames).await, (io::ErrorKind::UnexpectedEof, expected));
    }

    #[tokio::test]
    async fn malformed_and_oversized_headers_end_the_connection() {
        for frame in [
            frame(HEADERS, END_HEADERS | PADDED, &[9]),
            frame(HEADERS, END_HEADERS, &[0x40]),
            frame(HEADERS, END_HEADERS, &[0x82; FRAME_BYTES]),
            frame(0, 0, &[0; FRAME_BYTES + 1]),
        ] {
            assert_eq!(stripped(&[frame]).await, (InvalidData, Vec::new()));
        }
    }
}
