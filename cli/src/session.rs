//! A process in a container joined to this terminal: exec, attach, and whatever else runs something there.

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::server::{Duplex, StreamWriter};
use bytes::Bytes;
use crossterm::terminal;
use kubus_client::stream::Received;
use kubus_proto::stream::{FRAME_BYTES, STREAM_ACCEPT, StreamTicket, channel};
use kubus_proto::{ApiRequest, codec};
use serde_json::json;
use std::io::{IsTerminal, Read};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

/// Pieces of input that wait to be sent.
const INPUT_QUEUE: usize = 16;
/// What shells add to the number of a signal for the exit code of what it ended.
const SIGNALLED: i32 = 128;
/// How long saying goodbye may take, in milliseconds.
const GOODBYE_MS: u64 = 1_000;

/// Asks for a stream and enters it.
pub async fn open(mut request: ApiRequest, context: &Context) -> Result<Duplex> {
    request.accept = STREAM_ACCEPT.to_owned();
    let answer = context.send(request).await?;
    let ticket: StreamTicket = codec::decode(&answer.body)
        .map_err(|error| CliError::message(format!("the API server did not open a stream: {error}")))?;
    context.server.stream(ticket).await
}

/// Whether a terminal can be had where one is wanted; says so where it cannot.
pub fn terminal_wanted(tty: bool, stdin: bool, context: &Context) -> bool {
    let real = tty && stdin && std::io::stdin().is_terminal();
    if tty && !real {
        context.console.error_line("Unable to use a TTY - input is not a terminal or the right kind of file");
    }
    real
}

/// Carries input and output between this terminal and a process until it ends; gives its exit code. Where the user
/// leaves before that, it is an error that says nothing: [`CliError::Exit`].
pub async fn run(stdin: bool, tty: bool, duplex: Duplex, context: &Context) -> Result<i32> {
    // A signal that nobody hears would end this process with its terminal still raw.
    let leaving = leaving()?;
    let _raw = if tty { Some(RawTerminal::enter()?) } else { None };
    converse(stdin, tty, duplex, leaving, context).await
}

/// Waits until the user interrupts, somebody ends this process, or its terminal is gone; gives the exit code for that.
fn leaving() -> Result<impl Future<Output = i32>> {
    let kinds = (SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup());
    let (mut interrupted, mut ended, mut hung_up) = (signal(kinds.0)?, signal(kinds.1)?, signal(kinds.2)?);
    Ok(async move {
        let kind = tokio::select! {
            _ = interrupted.recv() => kinds.0,
            _ = ended.recv() => kinds.1,
            _ = hung_up.recv() => kinds.2,
        };
        SIGNALLED + kind.as_raw_value()
    })
}

/// Does work that the user may leave as a session. Once a process has listened to signals, they do not end it by
/// themselves any more.
pub async fn unless_left<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let leaving = leaving()?;
    tokio::select! {
        done = work => done,
        code = leaving => Err(CliError::Exit(code)),
    }
}

/// Raw mode of the terminal for as long as it lives, so that it is left on every way out.
struct RawTerminal;

impl RawTerminal {
    fn enter() -> Result<Self> {
        terminal::enable_raw_mode()?;
        Ok(Self)
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // There is nobody left to tell.
        let _ = terminal::disable_raw_mode();
    }
}

/// What goes to the container.
enum Outgoing {
    Input(Bytes),
    InputEnd,
    Resize,
}

/// Carries input and output until the process ends or the user has enough; gives the exit code.
async fn converse(
    stdin: bool,
    tty: bool,
    (mut writer, mut reader): Duplex,
    leaving: impl Future<Output = i32>,
    context: &Context,
) -> Result<i32> {
    let (outgoing, mut queue) = mpsc::channel(INPUT_QUEUE);
    if stdin {
        read_input(outgoing.clone());
    }
    if tty {
        send_size(&mut *writer).await?;
        watch_size(outgoing)?;
    }
    let sending = async {
        while let Some(message) = queue.recv().await {
            let sent = match message {
                Outgoing::Input(data) => writer.send(channel::STDIN, data).await,
                Outgoing::InputEnd => writer.close(channel::STDIN).await,
                Outgoing::Resize => send_size(&mut *writer).await,
            };
            if sent.is_err() {
                // Why it cannot be sent is told by the other direction.
                break;
            }
        }
        std::future::pending::<()>().await;
    };
    let receiving = async {
        loop {
            match reader.next().await? {
                Received::Data { channel: channel::STDERR, data } => context.console.write_error(&data),
                Received::Data { data, .. } => {
                    context.console.write(&data);
                    if context.console.is_closed() {
                        return Ok(None);
                    }
                }
                Received::Close { .. } => {}
                Received::End { exit_code } => return Ok(Some(exit_code.unwrap_or(0))),
            }
        }
    };
    let ended = tokio::select! {
        result = receiving => match result {
            // Nobody reads what the process says (`kubus exec x -- yes | head`); of a full disk the user is told.
            Ok(None) => {
                context.console.check().and(Err(CliError::Exit(SIGNALLED + SignalKind::pipe().as_raw_value())))
            }
            Ok(Some(code)) => return Ok(code),
            Err(error) => return Err(error),
        },
        () = sending => Ok(0),
        code = leaving => Err(CliError::Exit(code)),
    };
    leave(writer).await;
    ended
}

/// Ends a stream before the other side does.
pub async fn leave(writer: Box<dyn StreamWriter>) {
    // A cluster that cannot be told finds out by itself.
    let _ = tokio::time::timeout(Duration::from_millis(GOODBYE_MS), writer.end()).await;
}

/// Reads stdin in a thread of its own: a read of a terminal cannot be given up.
fn read_input(outgoing: mpsc::Sender<Outgoing>) {
    std::thread::spawn(move || {
        let mut buffer = vec![0; FRAME_BYTES];
        loop {
            let message = match std::io::stdin().read(&mut buffer) {
                Ok(0) | Err(_) => Outgoing::InputEnd,
                Ok(length) => Outgoing::Input(Bytes::copy_from_slice(&buffer[..length])),
            };
            let is_end = matches!(message, Outgoing::InputEnd);
            if outgoing.blocking_send(message).is_err() || is_end {
                return;
            }
        }
    });
}

fn watch_size(outgoing: mpsc::Sender<Outgoing>) -> Result<()> {
    let mut signals = signal(SignalKind::window_change())?;
    tokio::spawn(async move {
        while signals.recv().await.is_some() {
            if outgoing.send(Outgoing::Resize).await.is_err() {
                return;
            }
        }
    });
    Ok(())
}

async fn send_size(writer: &mut dyn StreamWriter) -> Result<()> {
    // A terminal that does not know its size keeps the default.
    let Ok((width, height)) = terminal::size() else { return Ok(()) };
    let size = json!({"Width": width, "Height": height}).to_string();
    writer.send(channel::RESIZE, Bytes::from(size)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::Console;
    use crate::fake::FakeServer;
    use crate::server::StreamReader;
    use futures::future::BoxFuture;
    use std::io::{Write, empty, sink};
    use std::sync::Arc;

    /// A process that says nothing and does not end.
    struct Silent;

    impl StreamReader for Silent {
        fn next(&mut self) -> BoxFuture<'_, Result<Received>> {
            Box::pin(std::future::pending())
        }
    }

    impl StreamWriter for Silent {
        fn send(&mut self, _channel: u8, _data: Bytes) -> BoxFuture<'_, Result<()>> {
            Box::pin(async { Ok(()) })
        }
        fn close(&mut self, _channel: u8) -> BoxFuture<'_, Result<()>> {
            Box::pin(async { Ok(()) })
        }
        fn end(self: Box<Self>) -> BoxFuture<'static, Result<()>> {
            Box::pin(async { Ok(()) })
        }
    }

    /// A process that has no end of words.
    struct Talker;

    impl StreamReader for Talker {
        fn next(&mut self) -> BoxFuture<'_, Result<Received>> {
            Box::pin(async { Ok(Received::Data { channel: channel::STDOUT, data: Bytes::from_static(b"y\n") }) })
        }
    }

    /// Output that cannot be written.
    struct Failing(std::io::ErrorKind);

    impl Write for Failing {
        fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
            Err(self.0.into())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn a_process_that_nobody_listens_to_is_left() {
        for (kind, code, text) in [
            (std::io::ErrorKind::BrokenPipe, 141, ""),
            (std::io::ErrorKind::StorageFull, 1, "error: write /dev/stdout: no storage space"),
        ] {
            let console = Console::new(Box::new(Failing(kind)), Box::new(sink()), Box::new(empty()), false);
            let context = Context { console: Arc::new(console), ..FakeServer::with(&[]).context() };
            let duplex: Duplex = (Box::new(Silent), Box::new(Talker));
            let ended = converse(false, false, duplex, std::future::pending(), &context).await;
            let error = ended.expect_err("it does not end by itself");
            assert_eq!((error.exit_code(), error.to_string().as_str()), (code, text));
        }
    }

    #[tokio::test]
    async fn who_leaves_ends_the_command_too() {
        let context = FakeServer::with(&[]).context();
        for code in [129, 130, 143] {
            let duplex: Duplex = (Box::new(Silent), Box::new(Silent));
            let ended = converse(false, false, duplex, std::future::ready(code), &context).await;
            assert!(matches!(ended, Err(CliError::Exit(left)) if left == code), "{ended:?}");
        }
    }
}
