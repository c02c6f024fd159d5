//! A transfer as a blocking reader and writer.

use super::transfer::{Failure, Transfer};
use bytes::{Buf, Bytes};
use kubus_client::stream::Received;
use kubus_proto::stream::FRAME_BYTES;
use std::cell::RefCell;
use std::io::{self, BufWriter, Read, Write};
use tokio::runtime::Handle;

pub struct Reader<'a> {
    transfer: &'a RefCell<Transfer>,
    runtime: &'a Handle,
    rest: Bytes,
    /// Whether the end of the stream, and not a close, is the end of the data.
    expects_end: bool,
    is_done: bool,
}

impl<'a> Reader<'a> {
    /// Reads a response, which is complete if the stream ends without an error.
    pub fn until_end(transfer: &'a RefCell<Transfer>, runtime: &'a Handle) -> Self {
        Self { transfer, runtime, rest: Bytes::new(), expects_end: true, is_done: false }
    }

    /// Reads a request, which is complete only if its sender closed it.
    pub fn until_close(transfer: &'a RefCell<Transfer>, runtime: &'a Handle) -> Self {
        Self { expects_end: false, ..Self::until_end(transfer, runtime) }
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() && !self.is_done {
            match self.runtime.block_on(self.transfer.borrow_mut().receive()).map_err(io::Error::other)? {
                Received::Data { data, .. } => self.rest = data,
                Received::Close { .. } => self.is_done = !self.expects_end,
                Received::End { exit_code: Some(0) } if self.expects_end => self.is_done = true,
                Received::End { .. } => {
                    return Err(io::Error::other(Failure::Broken("the transfer was interrupted".to_owned())));
                }
            }
        }
        (&mut self.rest).reader().read(buffer)
    }
}

/// It sends full frames.
pub struct Writer<'a>(BufWriter<Frames<'a>>);

struct Frames<'a>(&'a RefCell<Transfer>, &'a Handle);

impl<'a> Writer<'a> {
    pub fn new(transfer: &'a RefCell<Transfer>, runtime: &'a Handle) -> Self {
        Self(BufWriter::with_capacity(FRAME_BYTES, Frames(transfer, runtime)))
    }

    /// Ends a request.
    pub fn close(mut self) -> io::Result<()> {
        self.flush()?;
        let Frames(transfer, runtime) = self.0.get_ref();
        runtime.block_on(transfer.borrow_mut().close());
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
        let frame = &bytes[..bytes.len().min(FRAME_BYTES)];
        self.1.block_on(self.0.borrow_mut().send(Bytes::copy_from_slice(frame))).map_err(io::Error::other)?;
        Ok(frame.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
