//! Puts a simulated connection under the production connection manager.

use super::{Client, message};
use crate::runtime::random;
use futures::future::{BoxFuture, FutureExt};
use kubus_client::Bus;
use kubus_client::bus::transport::Transport;
use kubus_client::bus_token::OperatorKeys;
use kubus_client::connection::{Dialer, Traffic, manage, reconnected};
use kubus_client::identity::Role;
use kubus_proto::subject;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The client name with which the production dialer marks test connections.
const PROBE_NAME: &str = "probe";
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

struct SimulatedDialer {
    client: Arc<Client>,
    identity: String,
    node_token: Option<String>,
    servers: Vec<u64>,
    moved: Notify,
}

/// A managed bus. It prefers the client's present server, and then the others in a seeded order.
pub async fn connect(client: Arc<Client>, identity: &str) -> Bus {
    let bus = Bus::on(client.clone(), identity).await.expect("a simulated bus");
    let mut servers = client.nats.servers.clone();
    servers.sort_by_cached_key(|server| (*server != client.server(), random()));
    // Only the token's identity is read.
    let issue =
        |_| OperatorKeys::new().expect("keys").issue_token(identity, &Role::Scheduler, "U", None).expect("a token");
    let node_token = subject::node_of(identity).map(issue);
    let dialer =
        Arc::new(SimulatedDialer { client, identity: identity.to_owned(), node_token, servers, moved: Notify::new() });
    dialer.report_disconnects(&dialer.client, identity);
    manage(&bus, dialer.clone());
    // The bus owns the dialer, so the dialer must not own the bus.
    let managed = bus.clone();
    tokio::spawn(async move {
        loop {
            dialer.moved.notified().await;
            reconnected(&managed);
        }
    });
    bus
}

fn number(server: &str) -> u64 {
    server.parse().expect("the number of a server")
}

impl SimulatedDialer {
    /// Makes NATS report the end of a node's connection. To the controller manager, a move thus looks like an exit.
    fn report_disconnects(&self, client: &Client, name: &str) {
        if let Some(token) = &self.node_token {
            let event = json!({"client": {"name": name, "jwt": token}, "reason": "Client Closed"});
            _ = client.disconnect_event.set(message(subject::DISCONNECTS.into(), event.to_string().into(), None));
        }
    }
}

impl Dialer for SimulatedDialer {
    fn servers(&self) -> Vec<String> {
        self.servers.iter().map(u64::to_string).collect()
    }

    fn current(&self) -> String {
        self.client.server().to_string()
    }

    fn traffic(&self) -> Traffic {
        self.client.traffic()
    }

    fn greets<'a>(&'a self, server: &'a str) -> BoxFuture<'a, bool> {
        self.client.nats.links.round_trip(self.client.host, number(server)).map(|()| true).boxed()
    }

    fn dial<'a>(&'a self, server: &'a str) -> BoxFuture<'a, Option<Arc<dyn Transport>>> {
        Box::pin(async move {
            tokio::time::timeout(DIAL_TIMEOUT, self.greets(server)).await.ok()?;
            let client = Client::new(&self.client.nats, self.client.host, number(server));
            self.report_disconnects(&client, PROBE_NAME);
            Some(client as Arc<dyn Transport>)
        })
    }

    fn move_to<'a>(&'a self, server: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            tracing::info!(identity = self.identity, host = self.client.host, server, "moving");
            self.client.move_to(number(server));
            self.moved.notify_one();
        })
    }
}
