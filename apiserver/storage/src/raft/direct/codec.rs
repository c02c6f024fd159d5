//! Length-delimited frames whose buffers shrink again. A connection lasts for months, and would otherwise keep the memory
//! of its largest frame in each direction.

use bytes::{Bytes, BytesMut};
use std::io;
use tokio_util::codec::{Decoder, Encoder, LengthDelimitedCodec};

/// A buffer is replaced after a frame of more than this many bytes.
const KEPT_BYTES: usize = 256 << 10;
const INITIAL_BYTES: usize = 8 << 10;

pub struct Codec {
    lengths: LengthDelimitedCodec,
    was_last_write_large: bool,
}

impl Codec {
    pub fn new(frame_bytes: usize) -> Self {
        let lengths = LengthDelimitedCodec::builder().max_frame_length(frame_bytes).new_codec();
        Self { lengths, was_last_write_large: false }
    }
}

fn shrink(buffer: &mut BytesMut) {
    let pending = std::mem::replace(buffer, BytesMut::with_capacity(INITIAL_BYTES));
    buffer.extend_from_slice(&pending);
}

impl Decoder for Codec {
    type Item = BytesMut;
    type Error = io::Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<BytesMut>> {
        let frame = self.lengths.decode(buffer)?;
        if frame.as_ref().is_some_and(|frame| frame.len() > KEPT_BYTES) {
            shrink(buffer);
        }
        Ok(frame)
    }
}

impl Encoder<Bytes> for Codec {
    type Error = io::Error;

    fn encode(&mut self, frame: Bytes, buffer: &mut BytesMut) -> io::Result<()> {
        if std::mem::replace(&mut self.was_last_write_large, frame.len() > KEPT_BYTES) {
            shrink(buffer);
        }
        self.lengths.encode(frame, buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Buf;

    #[test]
    fn buffers_shrink_after_a_large_frame_and_keep_the_next_one() -> io::Result<()> {
        let frames = [Bytes::from(vec![7; 4 * KEPT_BYTES]), Bytes::from_static(b"heartbeat")];
        let mut codec = Codec::new(4 * KEPT_BYTES);
        let mut written = BytesMut::new();
        let mut read = BytesMut::new();
        for frame in &frames {
            codec.encode(frame.clone(), &mut written)?;
            read.extend_from_slice(&written);
            written.advance(written.len());
        }
        for frame in &frames {
            assert!(codec.decode(&mut read)?.is_some_and(|decoded| decoded == frame));
        }
        assert!(!written.try_reclaim(KEPT_BYTES));
        assert!(!read.try_reclaim(KEPT_BYTES));
        Ok(())
    }
}
