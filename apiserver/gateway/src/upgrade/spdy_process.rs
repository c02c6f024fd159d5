//! Exec and attach over SPDY, with one stream for each standard stream and one for the exit status.

use super::draining::Draining;
use super::process::{Disconnected, FromClient, StreamOptions, ToClient, exit_message, join};
use super::spdy::{Connection, Stream, StreamReader, StreamWriter};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use kubus_client::stream::{StreamReceiver, StreamSender};
use kubus_proto::stream::channel;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the client may take to open its streams.
const STREAM_CREATION_TIMEOUT_MS: u64 = 30_000;
/// Maximum length of a terminal size message.
const SIZE_LIMIT_BYTES: usize = 1_024;

/// A version of the protocol.
#[derive(Debug)]
pub struct Protocol {
    /// The name in `X-Stream-Protocol-Version`.
    pub name: &'static str,
    /// A TTY has a resize stream.
    resize: bool,
    /// The exit status is a `Status` object instead of text.
    status: bool,
}

/// All versions. The first is the default for clients that offer none.
pub static PROTOCOLS: [Protocol; 4] = [
    Protocol { name: "channel.k8s.io", resize: false, status: false },
    Protocol { name: "v2.channel.k8s.io", resize: false, status: false },
    Protocol { name: "v3.channel.k8s.io", resize: true, status: false },
    Protocol { name: "v4.channel.k8s.io", resize: true, status: true },
];

/// The stream types that the client must open.
fn expected(options: StreamOptions, protocol: &Protocol) -> Vec<&'static str> {
    let all = [
        ("error", true),
        ("stdin", options.stdin),
        ("stdout", options.stdout),
        ("stderr", options.stderr),
        ("resize", options.tty && protocol.resize),
    ];
    all.into_iter().filter(|(_, wanted)| *wanted).map(|(name, _)| name).collect()
}

/// Serves a connection until the process exits or the client disconnects.
pub async fn serve(
    upgraded: Upgraded,
    bus: (StreamSender, StreamReceiver),
    options: StreamOptions,
    protocol: &'static Protocol,
    command: &[String],
) {
    let (io, disconnected) = Draining::new(TokioIo::new(upgraded));
    let mut connection = Connection::new(io);
    let collecting = collect(&mut connection, expected(options, protocol));
    let Ok(Some(mut streams)) =
        tokio::time::timeout(Duration::from_millis(STREAM_CREATION_TIMEOUT_MS), collecting).await
    else {
        return;
    };
    let Some(error) = streams.remove("error") else { return };
    let mut reader = |name: &str| streams.remove(name).map(|stream| (stream.reader, stream.writer));
    // Keep the unused halves, so that the streams are not reset while the process runs.
    let (stdin, resize) = (reader("stdin"), reader("resize"));
    let (stdin, _stdin) = stdin.unzip();
    let (resize, _resize) = resize.unzip();
    let mut writer = |name: &str| streams.remove(name).map(|stream| (stream.writer, stream.reader));
    let (stdout, _stdout) = writer("stdout").unzip();
    let (stderr, _stderr) = writer("stderr").unzip();
    let output = Streams { protocol, stdout, stderr, error: error.writer };
    // EOF on stdin must not end the session, because the process may still write output.
    let until_disconnected = stream::pending().take_until(disconnected.cancelled());
    let input = stream::select(stdin_input(stdin, options.tty), sizes(resize)).chain(until_disconnected);
    let watching = async {
        // Reset any further streams until the connection closes.
        while connection.next().await.is_some() {}
        disconnected.cancel();
        std::future::pending().await
    };
    tokio::select! {
        () = join(bus, input, output, command, &disconnected) => {}
        () = watching => {}
    }
    connection.close().await;
}

/// Accepts the expected streams. Returns `None` if the client disconnects first.
async fn collect(
    connection: &mut Connection,
    mut expected: Vec<&'static str>,
) -> Option<BTreeMap<&'static str, Stream>> {
    let mut streams = BTreeMap::new();
    while !expected.is_empty() {
        let stream = connection.next().await?;
        let name = stream.headers.get("streamtype");
        // Unexpected and duplicate streams are dropped, which resets them.
        if let Some(position) = expected.iter().position(|wanted| *wanted == name) {
            stream.accept().await.ok()?;
            streams.insert(expected.swap_remove(position), stream);
        }
    }
    Some(streams)
}

/// Reads stdin. A reset is EOF, except on a terminal, whose output Docker would close.
fn stdin_input(reader: Option<StreamReader>, is_terminal: bool) -> BoxStream<'static, FromClient> {
    let Some(reader) = reader else { return stream::empty().boxed() };
    stream::unfold(Some(reader), move |reader| async move {
        let mut reader = reader?;
        match reader.next().await {
            Ok(Some(data)) => Some((FromClient::Input(data), Some(reader))),
            Ok(None) => Some((FromClient::InputEnd, None)),
            Err(_) if is_terminal => None,
            Err(_) => Some((FromClient::InputEnd, None)),
        }
    })
    .boxed()
}

/// Reads terminal sizes, which arrive as lines of JSON in arbitrary chunks.
fn sizes(reader: Option<StreamReader>) -> BoxStream<'static, FromClient> {
    let Some(reader) = reader else { return stream::empty().boxed() };
    stream::unfold((reader, BytesMut::new()), |(mut reader, mut rest)| async move {
        loop {
            if let Some(line) = line(&mut rest) {
                return Some((FromClient::Resize(line), (reader, rest)));
            }
            let data = reader.next().await.ok()??;
            rest.extend_from_slice(&data);
        }
    })
    .boxed()
}

/// Removes the first complete line from `rest`. Discards an overlong partial line.
fn line(rest: &mut BytesMut) -> Option<Bytes> {
    if let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
        return Some(rest.split_to(end + 1).freeze());
    }
    if rest.len() > SIZE_LIMIT_BYTES {
        rest.clear();
    }
    None
}

struct Streams {
    protocol: &'static Protocol,
    stdout: Option<StreamWriter>,
    stderr: Option<StreamWriter>,
    error: StreamWriter,
}

impl ToClient for Streams {
    async fn output(&mut self, channel: u8, data: Bytes) -> Result<(), Disconnected> {
        let writer = if channel == channel::STDERR { &mut self.stderr } else { &mut self.stdout };
        match writer {
            Some(writer) => writer.send(data).await.map_err(|_| Disconnected),
            None => Ok(()),
        }
    }

    async fn finish(mut self, status: &Value) -> Result<(), Disconnected> {
        let closed = |_| Disconnected;
        for writer in [&mut self.stdout, &mut self.stderr].into_iter().flatten() {
            writer.finish().await.map_err(closed)?;
        }
        if let Some(text) = exit_message(status, self.protocol.status) {
            self.error.send(text.into()).await.map_err(closed)?;
        }
        self.error.finish().await.map_err(closed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_has_its_streams() {
        let all = StreamOptions { stdin: true, stdout: true, stderr: true, tty: false };
        let terminal = StreamOptions { stdin: true, stdout: true, stderr: false, tty: true };
        for (options, version, streams) in [
            (all, 0, "error stdin stdout stderr"),
            (all, 3, "error stdin stdout stderr"),
            (terminal, 1, "error stdin stdout"),
            (terminal, 2, "error stdin stdout resize"),
            (StreamOptions { stdout: true, ..StreamOptions::default() }, 3, "error stdout"),
        ] {
            assert_eq!(expected(options, &PROTOCOLS[version]).join(" "), streams);
        }
    }

    #[test]
    fn sizes_are_lines() {
        let mut rest = BytesMut::from(&b"{\"Width\":1}\n{\"Wi"[..]);
        assert_eq!(line(&mut rest).as_deref(), Some(&b"{\"Width\":1}\n"[..]));
        assert_eq!(line(&mut rest), None);
        rest.extend_from_slice(b"dth\":2}\n");
        assert_eq!(line(&mut rest).as_deref(), Some(&b"{\"Width\":2}\n"[..]));
        rest.extend_from_slice(&[b'x'; SIZE_LIMIT_BYTES + 1]);
        assert_eq!((line(&mut rest), rest.len()), (None, 0));
    }
}
