//! The supervisor's side: listens for the administrator's requests.

use super::streams::{Reader, Writer};
use super::{ADMIN, LISTENER, execute, member_listener};
use crate::spec::ClusterSpec;
use crate::{Home, ingress, pki, ready};
use anyhow::Context;
use futures::StreamExt;
use kubus_client::identity::Role;
use kubus_client::{Bus, Credentials, stream};
use kubus_proto::stream::{OpenStream, Operation, StreamTicket};
use kubus_proto::subject;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

const REQUESTS_IN_FLIGHT: usize = 8;
const REQUEST_LIMIT_BYTES: u64 = 4 << 10;
const RETRY: Duration = Duration::from_secs(1);
/// After this long without a connection, the credentials and the servers' addresses are read again.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves requests until it is dropped.
pub async fn follow(home: Home) {
    loop {
        // The agent's log and `kubus status` report a host that cannot connect.
        _ = listen(&home).await;
        tokio::time::sleep(RETRY).await;
    }
}

/// A control plane issues itself the token of a node that does not exist.
fn credentials(spec: &ClusterSpec, home: &Home) -> anyhow::Result<Credentials> {
    let Some(id) = spec.replica() else { return Ok(Credentials::load(&home.credentials(&ready::own_node(spec)?))?) };
    // The admin's key is revoked when the member is removed.
    let (admin, node) = (Credentials::load(&home.credentials(ADMIN))?, member_listener(id));
    let (identity, key) = (subject::node_identity(&node), pki::public_key(home, ADMIN)?);
    let token = pki::operator(home)?.issue_token(&identity, &Role::Node(node), &key, Some(spec.settings.lifetime()))?;
    Ok(Credentials { identity, token, ..admin })
}

async fn listen(home: &Home) -> anyhow::Result<()> {
    let spec = ClusterSpec::existing(home)?;
    let bus = Bus::connect(&credentials(&spec, home)?).await?;
    let node = subject::node_of(bus.identity()).context("these are not a node's credentials")?.to_owned();
    let nats = bus.nats().context("not connected to NATS")?;
    let mut sessions = nats.subscribe(subject::stream_up(&node, ADMIN, LISTENER)).await?;
    let slots = Arc::new(Semaphore::new(REQUESTS_IN_FLIGHT));
    let accept = async {
        while let Some(message) = sessions.next().await {
            let session = uuid::Uuid::try_parse_ascii(&message.payload);
            let (Ok(session), Ok(slot)) = (session, slots.clone().try_acquire_owned()) else { continue };
            let ticket = StreamTicket { node: node.clone(), identity: ADMIN.to_owned(), session: session.to_string() };
            let served = serve(bus.clone(), home.clone(), ticket);
            tokio::spawn(async move { drop((served.await, slot)) });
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
        () = ingress::follow_label(home, &bus), if !spec.is_control_plane() && spec.runs_containers() => {}
    }
    Ok(())
}

async fn serve(bus: Bus, home: Home, ticket: StreamTicket) -> anyhow::Result<()> {
    let (namespace, pod, uid) = Default::default();
    let open = OpenStream { ticket, namespace, pod, uid, operation: Operation::PortForward { port: 0 } };
    let ((mut sender, mut receiver), runtime) = (stream::accept(&bus, &open).await?, Handle::current());
    sender.ready().await?;
    let work = move || {
        let result = (|| {
            let (mut input, mut line) = (BufReader::new(Reader::until_close(&mut receiver, &runtime)), String::new());
            input.by_ref().take(REQUEST_LIMIT_BYTES).read_line(&mut line)?;
            let request = serde_json::from_str(&line).context(super::UNKNOWN_REQUEST)?;
            let mut output = Writer::new(&mut sender, &runtime);
            execute(&home, request, &mut input, &mut output)?;
            io::copy(&mut input, &mut io::sink())?;
            anyhow::Ok(output.flush()?)
        })();
        let error = result.err().map(|error| format!("{error:#}"));
        runtime.block_on(sender.end(Some(error.is_some().into()), &error.unwrap_or_default()))
    };
    Ok(tokio::task::spawn_blocking(work).await??)
}
