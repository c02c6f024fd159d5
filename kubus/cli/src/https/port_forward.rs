//! One forwarded TCP connection over SPDY, as a pair of an error stream and a data stream. Port-forward over plain
//! WebSocket channels cannot half-close a connection.

use super::HttpsServer;
use super::streams::broken;
use crate::error::Result;
use crate::fail;
use crate::server::{Duplex, StreamReader, StreamWriter};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use kubus_client::stream::Received;
use kubus_gateway::upgrade::CONNECT_FIRST;
use kubus_gateway::upgrade::spdy::{Decoder, Encoder, Frame, Headers};
use kubus_proto::ApiRequest;
use kubus_proto::path::query_pairs;
use kubus_proto::stream::{FRAME_BYTES, channel};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

const ERROR_STREAM: u32 = 1;
const DATA_STREAM: u32 = 3;
/// Maximum frames queued for writing.
const QUEUE_LIMIT: usize = 8;
/// Maximum size of the text on the error stream.
const ERROR_LIMIT_BYTES: usize = 4_096;
/// An idle connection sends a ping this often, or the server would close it.
const PING_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn open(server: &HttpsServer, request: ApiRequest) -> Result<Duplex> {
    let Some((_, port)) = query_pairs(&request.query).into_iter().find(|(key, _)| key == "ports") else {
        fail!("port-forward needs a port")
    };
    let headers =
        [("upgrade", "SPDY/3.1"), ("x-stream-protocol-version", "portforward.k8s.io"), (CONNECT_FIRST, port.as_str())];
    let connection = server.upgrade(&ApiRequest { query: String::new(), ..request }, &headers).await?;
    let (read, write) = tokio::io::split(connection);
    let (frames, queue) = mpsc::channel(QUEUE_LIMIT);
    let writer = Writer { frames, task: tokio::spawn(write_frames(write, queue)) };
    for (stream, kind) in [(ERROR_STREAM, "error"), (DATA_STREAM, "data")] {
        let headers = Headers::new(&[("streamtype", kind), ("port", &port), ("requestid", "0")]);
        writer.queue(Frame::SynStream { stream, fin: false, unidirectional: false, headers }).await?;
    }
    writer.queue(Frame::Data { stream: ERROR_STREAM, fin: true, data: Bytes::new() }).await?;
    let reader = Reader { read, decoder: Decoder::default(), buffer: BytesMut::new(), progress: Progress::default() };
    Ok((Box::new(writer), Box::new(reader)))
}

/// Writes frames and pings until the queue is closed. The reader reports a broken connection.
async fn write_frames(mut write: WriteHalf<TokioIo<Upgraded>>, mut queue: mpsc::Receiver<Frame>) {
    let (mut encoder, mut buffer) = (Encoder::default(), BytesMut::new());
    while let Some(frame) = tokio::time::timeout(PING_INTERVAL, queue.recv()).await.unwrap_or(Some(Frame::Ping(1))) {
        buffer.clear();
        let is_encoded = encoder.encode(&frame, &mut buffer).is_ok();
        if !is_encoded || write.write_all(&buffer).await.is_err() || write.flush().await.is_err() {
            return;
        }
    }
    let _ = write.shutdown().await;
}

struct Writer {
    frames: mpsc::Sender<Frame>,
    task: JoinHandle<()>,
}

impl Writer {
    async fn queue(&self, frame: Frame) -> Result<()> {
        self.frames.send(frame).await.map_err(broken)
    }
}

impl StreamWriter for Writer {
    fn send(&mut self, _: u8, mut data: Bytes) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            while !data.is_empty() {
                let data = data.split_to(data.len().min(FRAME_BYTES));
                self.queue(Frame::Data { stream: DATA_STREAM, fin: false, data }).await?;
            }
            Ok(())
        })
    }

    fn close(&mut self, _: u8) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.queue(Frame::Data { stream: DATA_STREAM, fin: true, data: Bytes::new() }))
    }

    fn end(self: Box<Self>) -> BoxFuture<'static, Result<()>> {
        let Self { frames, task } = *self;
        drop(frames);
        Box::pin(async move { task.await.map_err(broken) })
    }
}

/// What the server has sent so far.
#[derive(Default)]
struct Progress {
    error: Vec<u8>,
    is_error_done: bool,
    is_data_done: bool,
    is_close_reported: bool,
}

impl Progress {
    /// Records a frame, and returns its data if it has any for the client.
    fn record(&mut self, frame: Frame) -> Option<Bytes> {
        let (stream, fin, data) = match frame {
            Frame::Data { stream, fin, data } => (stream, fin, data),
            Frame::SynReply { stream, fin, .. } => (stream, fin, Bytes::new()),
            Frame::RstStream { stream, .. } => (stream, true, Bytes::new()),
            _ => return None,
        };
        if stream == DATA_STREAM {
            self.is_data_done |= fin;
            return Some(data).filter(|data| !data.is_empty());
        }
        self.is_error_done |= fin;
        self.error.extend(data.iter().take(ERROR_LIMIT_BYTES - self.error.len()));
        None
    }
}

struct Reader {
    read: ReadHalf<TokioIo<Upgraded>>,
    decoder: Decoder,
    buffer: BytesMut,
    progress: Progress,
}

impl StreamReader for Reader {
    fn next(&mut self) -> BoxFuture<'_, Result<Received>> {
        Box::pin(async move {
            loop {
                let progress = &mut self.progress;
                if progress.is_error_done && !progress.error.is_empty() {
                    fail!("{}", String::from_utf8_lossy(&progress.error));
                }
                if progress.is_data_done && !std::mem::replace(&mut progress.is_close_reported, true) {
                    return Ok(Received::Close { channel: channel::STDOUT });
                }
                if progress.is_data_done && progress.is_error_done {
                    return Ok(Received::End { exit_code: None });
                }
                if let Some(frame) = self.decoder.decode(&mut self.buffer).map_err(broken)? {
                    match progress.record(frame) {
                        Some(data) => return Ok(Received::Data { channel: channel::STDOUT, data }),
                        None => continue,
                    }
                }
                self.buffer.reserve(FRAME_BYTES);
                if self.read.read_buf(&mut self.buffer).await.map_err(broken)? == 0 {
                    return Err(broken("the connection was closed"));
                }
            }
        })
    }
}
