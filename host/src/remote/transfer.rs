//! One request and its response, which continue on a new stream when NATS loses messages.
//!
//! The administrator opens every stream and names the transfer in its invitation. Each side first sends how many bytes
//! it has received, and then repeats what the other lacks.

use super::replay::Replay;
use super::{ADMIN, CONNECT_TIMEOUT, LISTENER};
use bytes::Bytes;
use kubus_client::Bus;
use kubus_client::stream::{self, Received, StreamError, StreamReceiver, StreamSender};
use kubus_proto::stream::{StreamTicket, channel};
use kubus_proto::subject;
use std::io;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use uuid::Uuid;

/// How long the administrator tries to open a stream.
const DIAL_TIMEOUT: Duration = Duration::from_secs(45);
/// How long a host waits for that. The administrator may be busy when the stream breaks.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Streams in a row that may break before a byte gets through.
const FRUITLESS_LIMIT: u32 = 20;
/// The start of an error with which one side ends a resumable transfer. Other errors are the stream's own.
const FAILED: &str = "failed: ";
/// The code after that if a disk is too full. Release 0.5.0 sends none, and shows it as a part of the text.
const NO_ROOM: &str = "StorageFull: ";
const UNKNOWN: &str = "the host no longer has the transfer; its supervisor may have restarted";

pub type Halves = (StreamSender, StreamReceiver);

/// Why a transfer ended early.
#[derive(Clone, Debug)]
pub enum Failure {
    /// The other side failed, and would do so again.
    Reported(String),
    /// The other side lacks disk space.
    NoRoom(String),
    /// The connection failed.
    Broken(String),
}

impl Failure {
    /// Whether a connection that failed is among the causes of an error.
    pub fn is_break(error: &anyhow::Error) -> bool {
        Self::among_causes(error).any(|failure| matches!(failure, Self::Broken(_)))
    }

    /// Whether a lack of disk space, here or on the other side, is among them.
    pub fn lacks_room(error: &anyhow::Error) -> bool {
        let mut local = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
        local.any(|error| error.kind() == io::ErrorKind::StorageFull)
            || Self::among_causes(error).any(|failure| matches!(failure, Self::NoRoom(_)))
    }

    /// What a host sends for an error of its work.
    pub fn encode(error: &anyhow::Error) -> String {
        let code = if Self::lacks_room(error) { NO_ROOM } else { "" };
        format!("{code}{error:#}")
    }

    fn decode(text: &str) -> Self {
        match text.strip_prefix(NO_ROOM) {
            Some(message) => Self::NoRoom(message.to_owned()),
            None => Self::Reported(text.to_owned()),
        }
    }

    fn among_causes(error: &anyhow::Error) -> impl Iterator<Item = &Self> {
        error.chain().filter_map(|cause| {
            let wrapped = cause.downcast_ref::<io::Error>().and_then(|error| error.get_ref()?.downcast_ref::<Self>());
            cause.downcast_ref::<Self>().or(wrapped)
        })
    }

    /// `None` if the transfer can resume.
    fn of_resumable(error: &StreamError) -> Option<Self> {
        match error {
            StreamError::Remote(text) if text == UNKNOWN => Some(Self::Broken(text.clone())),
            StreamError::Remote(text) => text.strip_prefix(FAILED).map(Self::decode),
            _ => None,
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Reported(text) | Self::NoRoom(text) | Self::Broken(text)) = self;
        formatter.write_str(text)
    }
}

impl std::error::Error for Failure {}

/// The message that asks a host to accept a stream: `SESSION`, or `SESSION TRANSFER new|resume`.
pub struct Invitation {
    pub session: Uuid,
    pub transfer: Option<Uuid>,
    /// Whether the transfer has not begun, so that a host that does not know it may start it.
    pub is_new: bool,
}

impl Invitation {
    pub fn parse(payload: &[u8]) -> Option<Self> {
        let mut words = std::str::from_utf8(payload).ok()?.split(' ');
        let session = words.next()?.parse().ok()?;
        let transfer = words.next().map(str::parse).transpose().ok()?;
        Some(Self { session, transfer, is_new: words.next() == Some("new") })
    }
}

/// Opens streams to one host.
pub struct Dialer {
    bus: Bus,
    node: String,
    transfer: Uuid,
}

impl Dialer {
    pub fn new(bus: Bus, node: String) -> Self {
        Self { bus, node, transfer: Uuid::new_v4() }
    }

    pub async fn open_single(&self, limit: Duration) -> Result<Halves, Failure> {
        self.open("", limit).await.map_err(|error| match error {
            StreamError::Silent => Failure::Broken("its supervisor does not respond".to_owned()),
            error => Failure::Broken(error.to_string()),
        })
    }

    async fn open(&self, suffix: &str, limit: Duration) -> Result<Halves, StreamError> {
        let session = Uuid::new_v4().to_string();
        let invitation = format!("{session}{suffix}");
        let ticket = StreamTicket { node: self.node.clone(), identity: ADMIN.to_owned(), session };
        let open = async {
            let nats = self.bus.nats().ok_or(StreamError::Silent)?;
            let listener = subject::stream_up(&self.node, ADMIN, LISTENER);
            nats.publish(listener, invitation.into()).await.map_err(|_| StreamError::Silent)?;
            stream::connect(&self.bus, &ticket).await
        };
        timeout(limit, open).await.unwrap_or(Err(StreamError::Silent))
    }
}

/// Where a transfer gets its next stream.
enum Source {
    None,
    Dial(Dialer),
    Wait(mpsc::Receiver<Halves>),
}

/// One side of a transfer.
pub struct Transfer {
    source: Source,
    /// `None` before the first stream, and after an end or a failure.
    halves: Option<Halves>,
    /// Why no stream will follow.
    failure: Option<Failure>,
    sent: Replay,
    received_bytes: u64,
    /// Whether this side has sent all its data.
    is_closed: bool,
    has_begun: bool,
    /// Streams since the last sign that data gets through.
    fruitless: u32,
    /// What the other side had received at the start of the current stream.
    delivered_bytes: u64,
}

impl Transfer {
    fn new(source: Source, halves: Option<Halves>) -> Self {
        Self {
            source,
            halves,
            failure: None,
            sent: Replay::default(),
            received_bytes: 0,
            is_closed: false,
            has_begun: false,
            fruitless: 0,
            delivered_bytes: 0,
        }
    }

    /// A transfer that ends with its stream. The other side's errors look like the stream's own and count as breaks, so
    /// its request must be safe to repeat.
    pub fn single(halves: Halves) -> Self {
        Self::new(Source::None, Some(halves))
    }

    /// The administrator's side.
    pub async fn dial(dialer: Dialer) -> Result<Self, Failure> {
        let mut transfer = Self::new(Source::Dial(dialer), None);
        transfer.resume(StreamError::Silent).await.map(|()| transfer)
    }

    /// The host's side.
    pub async fn accept(streams: mpsc::Receiver<Halves>) -> Result<Self, Failure> {
        let mut transfer = Self::new(Source::Wait(streams), None);
        transfer.resume(StreamError::Silent).await.map(|()| transfer)
    }

    /// Ends a stream whose transfer this host does not have.
    pub async fn refuse((sender, _receiver): Halves) {
        // If this is lost, the administrator opens another.
        _ = sender.end(Some(1), UNKNOWN).await;
    }

    /// Sends at most one frame's worth of data.
    pub async fn send(&mut self, data: Bytes) -> Result<(), Failure> {
        if !matches!(self.source, Source::None) {
            self.sent.push(data.clone());
        }
        match self.halves()?.0.send(channel::STDIN, data).await {
            Ok(()) => Ok(()),
            Err(error) => self.resume(error).await,
        }
    }

    /// Ends the request. If that fails, [`Self::receive`] resumes, or reports the host's early response.
    pub async fn close(&mut self) {
        self.is_closed = true;
        if let Ok((sender, _)) = self.halves() {
            _ = sender.close(channel::STDIN).await;
        }
    }

    pub async fn receive(&mut self) -> Result<Received, Failure> {
        loop {
            match self.halves()?.1.next().await {
                Ok(item) => {
                    if let Received::Data { data, .. } = &item {
                        self.received_bytes += data.len() as u64;
                        self.fruitless = 0;
                    }
                    return Ok(item);
                }
                Err(error) => self.resume(error).await?,
            }
        }
    }

    /// Sends the outcome of the request.
    pub async fn end(&mut self, error: Option<&str>) {
        let prefix = if matches!(self.source, Source::None) { "" } else { FAILED };
        let text = error.map(|error| format!("{prefix}{error}")).unwrap_or_default();
        if let Some((sender, _receiver)) = self.halves.take() {
            // The other side resumes or times out.
            _ = sender.end(Some(error.is_some().into()), &text).await;
        }
    }

    /// Sends the outcome again whenever the administrator resumes, until that has not happened for a while.
    pub async fn repeat_end(mut self, error: Option<&str>) {
        while self.failure.is_none() && self.resume(StreamError::Silent).await.is_ok() {
            self.end(error).await;
        }
    }

    /// Tells the host not to wait for another stream.
    pub async fn abort(mut self) {
        self.end(Some("the administrator has given up")).await;
    }

    fn halves(&mut self) -> Result<&mut Halves, Failure> {
        let ended = || Failure::Broken("the transfer has ended".to_owned());
        self.halves.as_mut().ok_or_else(|| self.failure.clone().unwrap_or_else(ended))
    }

    /// Replaces a stream that has failed with `error`.
    async fn resume(&mut self, mut error: StreamError) -> Result<(), Failure> {
        self.halves = None;
        let limit = if matches!(self.source, Source::Dial(_)) { DIAL_TIMEOUT } else { WAIT_TIMEOUT };
        let mut deadline = Instant::now() + limit;
        let failure = loop {
            if matches!(self.source, Source::None) {
                break Failure::Broken(error.to_string());
            } else if let Some(failure) = Failure::of_resumable(&error) {
                break failure;
            } else if Instant::now() >= deadline || self.fruitless >= FRUITLESS_LIMIT {
                break Failure::Broken(format!("the connection to the host keeps failing: {error}"));
            }
            error = match self.next_stream(deadline).await {
                Err(error) => error,
                Ok(mut halves) => match self.catch_up(&mut halves).await {
                    Ok(()) => {
                        self.halves = Some(halves);
                        return Ok(());
                    }
                    Err(error) => {
                        // A host that is busy with the request takes any time to respond.
                        deadline = Instant::now() + limit;
                        error
                    }
                },
            };
            sleep(RETRY_DELAY).await;
        };
        Err(self.failure.insert(failure).clone())
    }

    async fn next_stream(&mut self, deadline: Instant) -> Result<Halves, StreamError> {
        match &mut self.source {
            Source::Dial(dialer) => {
                let suffix = format!(" {} {}", dialer.transfer, if self.has_begun { "resume" } else { "new" });
                dialer.open(&suffix, CONNECT_TIMEOUT).await
            }
            Source::Wait(streams) => {
                timeout_at(deadline, streams.recv()).await.ok().flatten().ok_or(StreamError::Silent)
            }
            Source::None => Err(StreamError::Silent),
        }
    }

    /// Exchanges the positions on a new stream, and sends what was lost.
    async fn catch_up(&mut self, (sender, receiver): &mut Halves) -> Result<(), StreamError> {
        self.fruitless += 1;
        sender.send(channel::STDERR, Bytes::copy_from_slice(&self.received_bytes.to_be_bytes())).await?;
        let position = match receiver.next().await? {
            Received::Data { channel: channel::STDERR, data } => data[..].try_into().ok().map(u64::from_be_bytes),
            _ => None,
        };
        let Some((position, lost)) = position.and_then(|position| Some((position, self.sent.since(position)?))) else {
            return Err(StreamError::Remote(format!(
                "{FAILED}the transfer cannot resume where the other side stopped"
            )));
        };
        self.has_begun = true;
        if position > std::mem::replace(&mut self.delivered_bytes, position) {
            self.fruitless = 0;
        }
        for part in lost {
            sender.send(channel::STDIN, part).await?;
        }
        if self.is_closed {
            // The host may have ended the stream already, with a response that is still to be read.
            _ = sender.close(channel::STDIN).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_is_recognized_on_the_other_side_by_its_code() {
        for (kind, expected) in [(io::ErrorKind::StorageFull, true), (io::ErrorKind::InvalidData, false)] {
            let error = anyhow::Error::from(io::Error::new(kind, "a cause")).context("a step");
            let sent = StreamError::Remote(format!("{FAILED}{}", Failure::encode(&error)));
            let failure = Failure::of_resumable(&sent).expect("a failure");
            assert_eq!(failure.to_string(), "a step: a cause");
            assert_eq!(Failure::lacks_room(&io::Error::other(failure).into()), expected);
        }
    }

    #[test]
    fn only_a_failed_connection_counts_as_a_break() {
        let lost = StreamError::Lost { expected: 1, got: 2 };
        for error in [StreamError::Remote(lost.to_string()), StreamError::Silent, lost] {
            assert!(Failure::of_resumable(&error).is_none(), "{error}");
        }
        for (text, is_break) in [(UNKNOWN.to_owned(), true), (format!("{FAILED}No space left on device"), false)] {
            let failure = Failure::of_resumable(&StreamError::Remote(text)).expect("ends the transfer");
            let through_a_reader = anyhow::Error::from(std::io::Error::other(failure.clone())).context("a host");
            assert_eq!(Failure::is_break(&through_a_reader), is_break, "{failure}");
            assert_eq!(Failure::is_break(&failure.into()), is_break);
        }
    }
}
