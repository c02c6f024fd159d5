//! The halves of a NATS stream as a blocking reader and writer.

use bytes::{Buf, Bytes};
use kubus_client::stream::{Received, StreamReceiver, StreamSender};
use kubus_proto::stream::{FRAME_BYTES, channel};
use std::io::{self, BufWriter, Read, Write};
use tokio::runtime::Handle;

pub struct Reader<'a> {
    receiver: &'a mut StreamReceiver,
    runtime: &'a Handle,
    rest: Bytes,
    /// Whether the end of the stream, and not a close, is the end of the data.
    expects_end: bool,
    is_done: bool,
}

impl<'a> Reader<'a> {
    /// Reads a response, which is complete if the stream ends without an error.
    pub fn until_end(receiver: &'a mut StreamReceiver, runtime: &'a Handle) -> Self {
        Self { receiver, runtime, rest: Bytes::new(), expects_end: true, is_done: false }
    }

    /// Reads a request, which is complete only if its sender closed it.
    pub fn until_close(receiver: &'a mut StreamReceiver, runtime: &'a Handle) -> Self {
        Self { expects_end: false, ..Self::until_end(receiver, runtime) }
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() && !self.is_done {
            match self.runtime.block_on(self.receiver.next()).map_err(io::Error::other)? {
                Received::Data { data, .. } => self.rest = data,
                Received::Close { .. } => self.is_done = !self.expects_end,
                Received::End { exit_code: Some(0) } if self.expects_end => self.is_done = true,
                Received::End { .. } => return Err(io::Error::other("the transfer was interrupted")),
            }
        }
        (&mut self.rest).reader().read(buffer)
    }
}

/// It sends full frames.
pub struct Writer<'a>(BufWriter<Frames<'a>>);

struct Frames<'a>(&'a mut StreamSender, &'a Handle);

impl<'a> Writer<'a> {
    pub fn new(sender: &'a mut StreamSender, runtime: &'a Handle) -> Self {
        Self(BufWriter::with_capacity(FRAME_BYTES, Frames(sender, runtime)))
    }

    /// Ends a request. The peer may have responded already, which the reader then reports.
    pub fn close(mut self) -> io::Result<()> {
        self.flush()?;
        let Frames(sender, runtime) = self.0.get_mut();
        _ = runtime.block_on(sender.close(channel::STDIN));
        Ok(())
    }
}

impl Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Write for Frames<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.block_on(self.0.send(channel::STDIN, Bytes::copy_from_slice(bytes))).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
