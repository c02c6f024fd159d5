//! Schedulers, controller managers and node agents as processes that can crash, freeze or be partitioned.

use super::connection::Connection;
use super::node::{self, Containers};
use crate::cluster::Cluster;
use crate::runtime::random;
use kubus_client::Bus;
use kubus_client::election::{ElectionConfig, Role};
use kubus_controllers::settings::Settings;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Maximum duration of a crash or partition, in milliseconds.
const OUTAGE_MS: u64 = 6_000;
/// The same for nodes. It is long enough for their pods to be evicted after [`NODE_GRACE`].
const NODE_OUTAGE_MS: u64 = 15_000;
const NODE_GRACE: Duration = Duration::from_secs(3);
/// How long a process is frozen: long enough for another to take its Lease.
const FROZEN: Duration = Duration::from_millis(7_000);

/// The component that a process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    Scheduler,
    Controllers,
    Node,
}

/// One process on a host of its own.
pub struct Process {
    component: Component,
    host: u64,
    /// Its identity on NATS.
    identity: String,
    running: Mutex<Option<(Connection, CancellationToken)>>,
}

impl Process {
    /// Creates the process without starting it.
    pub fn new(component: Component, host: u64) -> Self {
        let identity = match component {
            Component::Scheduler => format!("scheduler-{host}"),
            Component::Controllers => format!("controllers-{host}"),
            Component::Node => format!("node:{}", node_name(host)),
        };
        Self { component, host, identity, running: Mutex::default() }
    }

    /// Whether it is a node agent.
    pub fn is_node(&self) -> bool {
        self.component == Component::Node
    }

    /// Starts it.
    pub fn start(&self, cluster: &Arc<Cluster>, containers: &Arc<Containers>) {
        let power = CancellationToken::new();
        let connection = Connection::new(cluster.clone(), self.host, power.clone());
        *self.running.lock().unwrap_or_else(PoisonError::into_inner) = Some((connection.clone(), power.clone()));
        let (component, identity, name) = (self.component, self.identity.clone(), node_name(self.host));
        let (containers, history) = (containers.clone(), cluster.history.clone());
        tokio::spawn(async move {
            let bus = Bus::on(Arc::new(connection), &identity).await.expect("a simulated bus");
            let stop = power.cancelled();
            match component {
                Component::Scheduler => {
                    let election = ElectionConfig::new(kubus_scheduler::replica::LEASE, &identity);
                    let profiles = kubus_scheduler::configuration::load(None).expect("profiles");
                    _ = kubus_scheduler::replica::run(Role::OneOfSeveral, &bus, election, profiles, stop).await;
                }
                Component::Controllers => {
                    let election = ElectionConfig::new(kubus_controllers::replica::LEASE, &identity);
                    let settings = Settings { node_grace: NODE_GRACE, eviction_rate: 1.0, ..Settings::default() };
                    _ = kubus_controllers::replica::run(&bus, election, settings, false, stop).await;
                }
                Component::Node => _ = power.run_until_cancelled(node::run(bus, name, containers, history)).await,
            }
        });
    }

    /// Kills the process and every pod on its host.
    pub fn end(&self, containers: &Containers) {
        if let Some((_, power)) = self.running.lock().unwrap_or_else(PoisonError::into_inner).take() {
            power.cancel();
        }
        containers.lose(&node_name(self.host));
    }

    /// Injects one fault, and returns once it is healed.
    pub async fn inject_fault(&self, cluster: &Arc<Cluster>, containers: &Arc<Containers>) {
        let outage = Duration::from_millis(random() % if self.is_node() { NODE_OUTAGE_MS } else { OUTAGE_MS });
        tracing::info!(identity = self.identity, "injecting a fault");
        // Freezing matters only for leader-elected components, so nodes are never frozen.
        let kinds = if self.is_node() { 2 } else { 4 };
        match random() % kinds {
            0 => {
                self.end(containers);
                tokio::time::sleep(outage).await;
                self.start(cluster, containers);
            }
            1 => {
                // Isolate it from all hosts, because heartbeats bypass the API servers.
                cluster.network.set_isolated(self.host, true);
                tokio::time::sleep(outage).await;
                cluster.network.set_isolated(self.host, false);
            }
            _ => {
                let running = self.running.lock().unwrap_or_else(PoisonError::into_inner).clone();
                let Some((connection, _)) = running else { return };
                connection.hold(true);
                tokio::time::sleep(FROZEN).await;
                connection.hold(false);
            }
        }
    }
}

fn node_name(host: u64) -> String {
    format!("n{host}")
}
