//! The supervisor's side: listens for the administrator's requests.

use super::streams::{Reader, Writer};
use super::transfer::{Failure, Halves, Invitation, Transfer};
use super::{ADMIN, LISTENER, execute, member_listener};
use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::processes::ingress;
use crate::security::{identity, pki};
use anyhow::Context;
use futures::StreamExt;
use futures::future::BoxFuture;
use kubus_client::identity::Role;
use kubus_client::{Bus, Credentials, stream};
use kubus_proto::stream::{OpenStream, Operation, StreamTicket};
use kubus_proto::subject;
use std::cell::RefCell;
use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use uuid::Uuid;

const REQUESTS_IN_FLIGHT: usize = 8;
/// Transfers that can resume have their own limit, since one whose sender is gone lasts until its timeout.
const TRANSFERS_IN_FLIGHT: usize = 16;
/// Finished transfers that are kept, in case the end of their response was lost.
const FINISHED_LIMIT: usize = 8;
/// New streams that wait for their transfer to take them.
const QUEUED_STREAMS_LIMIT: usize = 4;
const REQUEST_LIMIT_BYTES: u64 = 4 << 10;
const RETRY: Duration = Duration::from_secs(1);
/// After this long without a connection, the credentials and the servers' addresses are read again.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The requests in progress. They outlast a connection to NATS.
struct Requests {
    single: Arc<Semaphore>,
    resumable: Arc<Semaphore>,
    finished: Arc<Semaphore>,
    /// Where each resumable transfer receives its streams.
    transfers: HashMap<Uuid, mpsc::Sender<Halves>>,
}

impl Requests {
    /// Accepts the stream that the administrator has opened, unless there are too many.
    fn accept(&mut self, home: &Home, bus: &Bus, node: &str, invitation: Invitation) -> Option<()> {
        let session = invitation.session.to_string();
        let stream = open(bus.clone(), StreamTicket { node: node.to_owned(), identity: ADMIN.to_owned(), session });
        let home = home.clone();
        let finished = self.finished.clone();
        let Some(id) = invitation.transfer else {
            let slot = self.single.clone().try_acquire_owned().ok()?;
            tokio::spawn(async move { serve(home, Transfer::single(stream.await?), slot, finished).await });
            return Some(());
        };
        self.transfers.retain(|_, streams| !streams.is_closed());
        if invitation.is_new && !self.transfers.contains_key(&id) {
            let slot = self.resumable.clone().try_acquire_owned().ok()?;
            let (sender, streams) = mpsc::channel(QUEUED_STREAMS_LIMIT);
            self.transfers.insert(id, sender);
            tokio::spawn(async move { serve(home, Transfer::accept(streams).await?, slot, finished).await });
        }
        let transfer = self.transfers.get(&id).cloned();
        tokio::spawn(async move {
            let halves = stream.await?;
            match transfer {
                // If the queue is full, dropping the stream makes the administrator open another.
                Some(transfer) => _ = transfer.try_send(halves),
                None => Transfer::refuse(halves).await,
            }
            anyhow::Ok(())
        });
        Some(())
    }
}

/// Other work that needs the host's connection and the name of its node.
pub type Companion = for<'a> fn(&'a Home, &'a Bus, &'a str) -> BoxFuture<'a, anyhow::Result<()>>;

/// Serves requests until it is dropped.
pub async fn follow(home: Home, companion: Companion) {
    let mut requests = Requests {
        single: Arc::new(Semaphore::new(REQUESTS_IN_FLIGHT)),
        resumable: Arc::new(Semaphore::new(TRANSFERS_IN_FLIGHT)),
        finished: Arc::new(Semaphore::new(FINISHED_LIMIT)),
        transfers: HashMap::new(),
    };
    loop {
        // The agent's log and `kubus status` report a host that cannot connect.
        _ = listen(&home, &mut requests, companion).await;
        tokio::time::sleep(RETRY).await;
    }
}

fn credentials(spec: &ClusterSpec, home: &Home) -> anyhow::Result<Credentials> {
    match spec.replica() {
        Some(id) => listener_credentials(spec, home, member_listener(id)),
        None => Ok(Credentials::load(&home.credentials(&identity::own_node(spec)?))?),
    }
}

/// A control plane issues itself the token of a node that does not exist.
pub fn listener_credentials(spec: &ClusterSpec, home: &Home, node: String) -> anyhow::Result<Credentials> {
    // The admin's key is revoked when the member is removed.
    let admin = Credentials::load(&home.credentials(ADMIN))?;
    let (identity, key) = (subject::node_identity(&node), pki::public_key(home, ADMIN)?);
    let token = pki::operator(home)?.issue_token(&identity, &Role::Node(node), &key, Some(spec.settings.lifetime()))?;
    Ok(Credentials { identity, token, ..admin })
}

async fn listen(home: &Home, requests: &mut Requests, companion: Companion) -> anyhow::Result<()> {
    let spec = ClusterSpec::existing(home)?;
    let bus = Bus::connect(&credentials(&spec, home)?).await?;
    let node = subject::node_of(bus.identity()).context("these are not a node's credentials")?.to_owned();
    let nats = bus.nats().context("not connected to NATS")?;
    let mut sessions = nats.subscribe(subject::stream_up(&node, ADMIN, LISTENER)).await?;
    let accept = async {
        while let Some(message) = sessions.next().await {
            if let Some(invitation) = Invitation::parse(&message.payload) {
                requests.accept(home, &bus, &node, invitation);
            }
        }
    };
    let outage = async {
        let mut was_connected = true;
        while std::mem::replace(&mut was_connected, bus.is_connected()) || was_connected {
            tokio::time::sleep(RECONNECT_TIMEOUT / 2).await;
        }
    };
    tokio::select! {
        () = accept => {}
        () = outage => {}
        served = companion(home, &bus, &node) => served?,
        () = ingress::follow_label(home, &bus), if !spec.is_control_plane() && spec.runs_containers() => {}
    }
    Ok(())
}

async fn open(bus: Bus, ticket: StreamTicket) -> anyhow::Result<Halves> {
    let (namespace, pod, uid) = Default::default();
    let open = OpenStream { ticket, namespace, pod, uid, operation: Operation::PortForward { port: 0 } };
    let (mut sender, receiver) = stream::accept(&bus, &open).await?;
    sender.ready().await?;
    Ok((sender, receiver))
}

async fn serve(
    home: Home,
    transfer: Transfer,
    slot: OwnedSemaphorePermit,
    finished: Arc<Semaphore>,
) -> anyhow::Result<()> {
    let runtime = Handle::current();
    let work = move || {
        let transfer = RefCell::new(transfer);
        let result = (|| {
            let mut input = BufReader::new(Reader::until_close(&transfer, &runtime));
            let mut line = String::new();
            input.by_ref().take(REQUEST_LIMIT_BYTES).read_line(&mut line)?;
            let request = serde_json::from_str(&line).context(crate::refusal::UNKNOWN_REQUEST)?;
            let mut output = Writer::new(&transfer, &runtime);
            execute(&home, request, &mut input, &mut output)?;
            io::copy(&mut input, &mut io::sink())?;
            anyhow::Ok(output.flush()?)
        })();
        (transfer.into_inner(), result.err().as_ref().map(Failure::encode))
    };
    let (mut transfer, error) = tokio::task::spawn_blocking(work).await?;
    transfer.end(error.as_deref()).await;
    drop(slot);
    if let Ok(_slot) = finished.try_acquire() {
        transfer.repeat_end(error.as_deref()).await;
    }
    Ok(())
}
