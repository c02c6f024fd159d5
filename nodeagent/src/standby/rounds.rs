//! Connects the two sides of a round, which block, with a NATS stream.

use super::Message;
use super::lag::Moment;
use super::task::{Event, Shared};
use bytes::BytesMut;
use kubus_client::peer;
use kubus_client::stream::{self, Received, StreamError, StreamReceiver, StreamSender};
use kubus_proto::stream::{StreamTicket, channel};
use kubus_proto::subject::node_identity;
use kubus_volumes::standby::{self, Request, RoundId, Source, Target, Unsent};
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// How long the primary waits for its standby to take an offer.
pub const OFFER_TIMEOUT: Duration = Duration::from_secs(4);
/// How much is read from a round's thread at once.
const READ_BYTES: usize = 128 << 10;

/// A round to send.
pub struct Outgoing {
    pub standby: String,
    /// The names of the PersistentVolumes, in the order of the sources.
    pub volumes: Vec<String>,
    pub sources: Vec<Source>,
    pub is_forced: bool,
    pub abandoned_round: String,
    pub began: Moment,
}

fn ticket(primary: &str, standby: &str, session: Uuid) -> StreamTicket {
    StreamTicket { node: primary.to_owned(), identity: node_identity(standby), session: session.simple().to_string() }
}

/// Blocks. Returns the round that the standby has, if it was asked.
pub fn send(shared: &Shared, round: &mut Outgoing, cancellation: &CancellationToken) -> io::Result<Option<RoundId>> {
    let Outgoing { standby, volumes, sources, is_forced, abandoned_round, began } = round;
    let session = Uuid::new_v4();
    let request = Request {
        id: RoundId::new(session.as_fields().0),
        is_forced: *is_forced,
        users: &shared.users,
        abandoned_round,
        on_compared: &|| _ = shared.events.blocking_send(Event::Compared(volumes.clone())),
    };
    let runtime = Handle::current();
    let is_full_copy = AtomicBool::new(false);
    let report = |unsent: Vec<Unsent>| {
        is_full_copy.store(unsent.contains(&Unsent::Everything), Ordering::Relaxed);
        let unsent = volumes.iter().cloned().zip(unsent).collect();
        _ = shared.events.blocking_send(Event::Checked { unsent, began: *began });
    };
    let connect = || {
        let open = async {
            let turn = match is_full_copy.load(Ordering::Relaxed) {
                true => Some(shared.full_copies.clone().acquire_owned().await.map_err(io::Error::other)?),
                false => None,
            };
            let halves = tokio::time::timeout(OFFER_TIMEOUT, offer(shared, standby, volumes, session)).await;
            let halves = halves.map_err(|_| io::Error::other(format!("{standby} does not take the round")))?;
            bridge(halves.map_err(io::Error::other)?, cancellation.clone(), turn)
        };
        runtime.block_on(cancellation.run_until_cancelled(open)).unwrap_or(Err(io::ErrorKind::Interrupted.into()))
    };
    standby::send(sources, &request, report, connect)
}

async fn offer(
    shared: &Shared,
    standby: &str,
    volumes: &[String],
    session: Uuid,
) -> Result<(StreamSender, StreamReceiver), StreamError> {
    let message = Message::Offer { session, volumes: volumes.to_vec() };
    let announce = peer::send(&shared.bus, &shared.node, standby, &message);
    let (mut sender, receiver) = stream::offer(&shared.bus, &ticket(&shared.node, standby, session), announce).await?;
    sender.ready().await?;
    Ok((sender, receiver))
}

/// Takes an offer, and returns when the round has ended.
pub async fn receive(
    shared: Arc<Shared>,
    (primary, session): (&str, Uuid),
    targets: Vec<Target>,
    cancellation: CancellationToken,
) -> io::Result<()> {
    let ticket = ticket(primary, &shared.node, session);
    let halves = tokio::time::timeout(OFFER_TIMEOUT, stream::connect(&shared.bus, &ticket)).await?;
    let socket = bridge(halves.map_err(io::Error::other)?, cancellation, None)?;
    tokio::task::spawn_blocking(move || shared.replicas.receive(&targets, socket)).await?
}

/// Returns a blocking socket that leads to the stream's peer. It is closed when the stream ends or is cancelled.
fn bridge(
    (mut sender, mut receiver): (StreamSender, StreamReceiver),
    cancellation: CancellationToken,
    turn: Option<OwnedSemaphorePermit>,
) -> io::Result<UnixStream> {
    let (blocking, socket) = UnixStream::pair()?;
    socket.set_nonblocking(true)?;
    let (mut input, mut output) = tokio::net::UnixStream::from_std(socket)?.into_split();
    tokio::spawn(async move {
        // After an error in one direction, the other still delivers the message that explains it.
        let outward = async {
            loop {
                let mut data = BytesMut::with_capacity(READ_BYTES);
                if !matches!(input.read_buf(&mut data).await, Ok(1..)) {
                    return;
                }
                if sender.send(channel::STDOUT, data.freeze()).await.is_err() {
                    return std::future::pending().await;
                }
            }
        };
        let inward = async {
            while let Ok(Received::Data { data, .. }) = receiver.next().await {
                _ = output.write_all(&data).await;
            }
        };
        tokio::select! {
            biased;
            () = cancellation.cancelled() => {}
            () = inward => {}
            () = outward => {}
        }
        drop((input, output, turn));
        _ = sender.end(None, "").await;
    });
    Ok(blocking)
}
