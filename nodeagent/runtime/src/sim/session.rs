//! Simulated processes and connections with real I/O: `cat`, `echo`, `yes`, and commands that exit by themselves.

use super::Program;
use crate::{Connection, ExecSpec, Output, RuntimeError, Session, SessionId};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::io::{ReaderStream, simplex};

/// Capacity of a simulated pipe.
const PIPE_BYTES: usize = 64 * 1024;
/// One chunk of `yes` output.
const YES: &[u8] = &[b'y'; 4 * 1024];
/// Bytes of a request that the simulated web server reads.
const REQUEST_BYTES: usize = 1024;
/// Its response.
const HEALTHY: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

/// A simulated process and its eventual exit code.
pub(super) fn exec(id: String, spec: &ExecSpec) -> (Session, i32) {
    let (writer, reader) = simplex::new(PIPE_BYTES);
    let words: Vec<&str> = spec.command.iter().map(String::as_str).collect();
    let session = |output| Session { id: SessionId::Exec(id), output, input: Box::pin(writer) };
    let (output, code): (BoxStream<'static, _>, i32) = match words.as_slice() {
        ["cat", ..] => return (session(echo(reader)), 0),
        ["yes", ..] => (stream::repeat_with(|| Ok(Output::Stdout(Bytes::from_static(YES)))).boxed(), 0),
        ["echo", rest @ ..] => (once(format!("{}\n", rest.join(" "))), 0),
        _ => match Program::of(&spec.command, &[]) {
            Program::Runs => (stream::pending().boxed(), 0),
            Program::Ends { after, code } => {
                (stream::once(tokio::time::sleep(after)).filter_map(|()| std::future::ready(None)).boxed(), code)
            }
        },
    };
    // A process that does not read its input still keeps it open, so a writer stalls.
    let output = output.inspect(move |_| {
        let _open = &reader;
    });
    (session(output.boxed()), code)
}

/// A main process that echoes its input.
pub(super) fn attach(id: &str) -> Session {
    let (writer, reader) = simplex::new(PIPE_BYTES);
    Session { id: SessionId::Attach(id.to_owned()), output: echo(reader), input: Box::pin(writer) }
}

/// A connection to an echo server.
pub(super) fn dial() -> Box<dyn Connection> {
    let (writer, reader) = simplex::new(PIPE_BYTES);
    Box::new(tokio::io::join(reader, writer))
}

/// A connection to a web server that responds with 200 to any request.
pub(super) fn web_server() -> Box<dyn Connection> {
    let (client, mut server) = tokio::io::duplex(REQUEST_BYTES);
    tokio::spawn(async move {
        let mut request = [0; REQUEST_BYTES];
        if server.read(&mut request).await.is_ok_and(|bytes| bytes > 0) {
            // The client may have disconnected.
            let _ = server.write_all(HEALTHY).await;
        }
    });
    Box::new(client)
}

fn echo(reader: impl tokio::io::AsyncRead + Send + 'static) -> BoxStream<'static, Result<Output, RuntimeError>> {
    let said = ReaderStream::new(reader);
    said.map(|data| data.map(Output::Stdout).map_err(|error| RuntimeError::Refused(error.to_string()))).boxed()
}

fn once(text: String) -> BoxStream<'static, Result<Output, RuntimeError>> {
    stream::once(std::future::ready(Ok(Output::Stdout(text.into())))).boxed()
}
