//! Starts the production components on the simulated NATS cluster. Each member has a worker that prefers its server.

use super::cases::End;
use crate::cluster::{Cluster, Member};
use crate::control_plane::node::{self, Containers};
use crate::control_plane::record_applied;
use crate::nats::{Client, Nats, RaftTransport, connect, serve_raft};
use crate::network::Network;
use crate::runtime::random;
use async_nats::Message;
use futures::StreamExt;
use kubus_apiserver::server::Dispatcher;
use kubus_apiserver::{monitor_routes, request_subject, submit_request};
use kubus_client::Bus;
use kubus_client::election::{ElectionConfig, Role};
use kubus_client::heartbeat::witness;
use kubus_controllers::settings::Settings;
use kubus_proto::chunk;
use kubus_proto::subject::{self, Route};
use kubus_storage::store::Consensus;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

/// Added to a member's id, the host of its worker.
const WORKER_OFFSET: u64 = 100;
/// Long enough for the first election and for a leadership transfer.
const ELECTION_TIME: Duration = Duration::from_secs(1);

pub struct Hosts {
    pub nats: Arc<Nats>,
    pub cluster: Arc<Cluster>,
    /// The members' ids, the leader first.
    pub ids: Vec<u64>,
}

impl Hosts {
    /// Starts the API servers and the nodes.
    pub async fn start(members: usize, bits_per_second: u64) -> Result<Self, String> {
        let nats = Nats::start(members as u64, bits_per_second);
        let cluster = Cluster::with_apis(Network::new(0), Arc::default());
        let mut ids = nats.servers.clone();
        for &id in ids.iter().rev() {
            let client = Client::new(&nats, id, id);
            let member = cluster.start_on(id, Arc::default(), RaftTransport::new(client.clone()), &ids).await?;
            let bus = connect(client.clone(), &format!("apiserver-{id}")).await;
            tokio::spawn(monitor_routes(bus.clone(), client.clone(), member.replica.liveness()));
            tokio::spawn(witness(bus));
            tokio::spawn(serve_raft(client.clone(), member.simulated.clone()));
            tokio::spawn(serve_api(client, member));
        }
        tokio::spawn(record_applied(cluster.clone()));
        for _ in 0..random() % 3 {
            leader(&cluster).await.simulated.transfer_leadership().await;
        }
        let leader = leader(&cluster).await.id;
        ids.sort_by_cached_key(|id| (*id != leader, random()));
        let hosts = Self { nats, cluster, ids };
        let containers = Arc::new(Containers::default());
        for worker in (0..members).map(End::Worker) {
            let name = format!("n{}", hosts.host(worker));
            let bus = hosts.connect(worker, &subject::node_identity(&name)).await;
            tokio::spawn(node::run(bus, name, containers.clone(), hosts.cluster.history.clone()));
        }
        Ok(hosts)
    }

    pub fn host(&self, end: End) -> u64 {
        match end {
            End::Member(position) => self.ids[position],
            End::Worker(position) => self.ids[position] + WORKER_OFFSET,
        }
    }

    pub async fn connect(&self, end: End, identity: &str) -> Bus {
        let host = self.host(end);
        connect(Client::new(&self.nats, host, host % WORKER_OFFSET), identity).await
    }

    /// Starts a controller manager and a scheduler at these positions.
    pub async fn start_elected(&self, (controllers, scheduler): (usize, usize)) {
        let bus = self.connect(End::Member(controllers), &format!("controllers-{}", self.ids[controllers])).await;
        tokio::spawn(async move {
            let election = ElectionConfig::new(kubus_controllers::replica::LEASE, bus.identity());
            _ = kubus_controllers::replica::run(&bus, election, Settings::default(), true, pending()).await;
        });
        let bus = self.connect(End::Member(scheduler), &format!("scheduler-{}", self.ids[scheduler])).await;
        tokio::spawn(async move {
            let election = ElectionConfig::new(kubus_scheduler::replica::LEASE, bus.identity());
            let profiles = kubus_scheduler::configuration::load(None).expect("profiles");
            _ = kubus_scheduler::replica::run(Role::OneOfSeveral, &bus, election, profiles, pending()).await;
        });
    }

    /// The highest Raft term.
    pub fn term(&self) -> u64 {
        self.cluster.members().iter().map(|member| member.replica.status().term).max().unwrap_or_default()
    }
}

async fn leader(cluster: &Cluster) -> Member {
    loop {
        tokio::time::sleep(ELECTION_TIME).await;
        if let Some(leader) = cluster.leader() {
            return leader;
        }
    }
}

/// Subscribes as `apiserver/src/server` does: to reads in the queue group, to pulls, and to writes while the member leads.
async fn serve_api(client: Arc<Client>, member: Member) {
    let dispatcher = member.dispatcher.expect("an API server");
    tokio::spawn(serve_route(client.clone(), dispatcher.clone(), Some(Route::Read)));
    tokio::spawn(serve_route(client.clone(), dispatcher.clone(), None));
    let mut leadership = member.replica.leadership();
    while leadership.wait_for(|is_leader| *is_leader).await.is_ok() {
        let writes = tokio::spawn(serve_route(client.clone(), dispatcher.clone(), Some(Route::Write)));
        _ = leadership.wait_for(|is_leader| !is_leader).await;
        writes.abort();
    }
}

async fn serve_route(client: Arc<Client>, dispatcher: Dispatcher, route: Option<Route>) {
    let mut requests = client.listen(&request_subject(&dispatcher, route), matches!(route, Some(Route::Read)));
    while let Some(Message { subject, reply, payload, .. }) = requests.next().await {
        let Some(identity) = subject::api_identity(&subject) else { continue };
        let response = submit_request(&dispatcher, route, identity, payload);
        let client = client.clone();
        tokio::spawn(async move {
            let response = response.await;
            let Some(reply) = reply else { return };
            for part in chunk::split_response(&response).expect("a response encodes") {
                client.send(reply.clone(), None, part);
            }
        });
    }
}
