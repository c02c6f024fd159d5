//! Processes beside the apiservers: schedulers, controller managers and node agents. They end without a word and are started anew.

use super::connection::Connection;
use super::node::{self, Machines};
use crate::raft::simulation::group::Group;
use crate::raft::simulation::runtime::random;
use kubus_client::Bus;
use kubus_client::election::ElectionConfig;
use kubus_controllers::settings::Settings;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Longest time that a process is away or cut off, in milliseconds.
const AWAY_MS: u64 = 6_000;
/// The same for nodes, which lose their pods meanwhile: they count as lost after [`NODE_GRACE`].
const NODE_AWAY_MS: u64 = 15_000;
const NODE_GRACE: Duration = Duration::from_secs(3);
/// A frozen process wakes after this time, when another has long taken its lease.
const FROZEN: Duration = Duration::from_millis(7_000);

/// What a process does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Scheduler,
    Controllers,
    Node,
}

/// One process on a host of its own.
pub struct Process {
    part: Part,
    host: u64,
    /// As the bus knows it.
    identity: String,
    life: Mutex<Option<(Connection, CancellationToken)>>,
}

impl Process {
    /// One that does not run yet.
    pub fn new(part: Part, host: u64) -> Self {
        let identity = match part {
            Part::Scheduler => format!("scheduler-{host}"),
            Part::Controllers => format!("controllers-{host}"),
            Part::Node => format!("node:{}", node_name(host)),
        };
        Self { part, host, identity, life: Mutex::default() }
    }

    /// Whether it is a node's agent, with everything that runs there.
    pub fn is_node(&self) -> bool {
        self.part == Part::Node
    }

    /// Starts it.
    pub fn start(&self, group: &Arc<Group>, machines: &Arc<Machines>) {
        let power = CancellationToken::new();
        let connection = Connection::new(group.clone(), self.host, power.clone());
        *self.life.lock().unwrap_or_else(PoisonError::into_inner) = Some((connection.clone(), power.clone()));
        let (part, identity, name) = (self.part, self.identity.clone(), node_name(self.host));
        let (machines, ledger) = (machines.clone(), group.ledger.clone());
        tokio::spawn(async move {
            let bus = Bus::on(Arc::new(connection), &identity).await.expect("a simulated bus");
            let stop = power.cancelled();
            match part {
                Part::Scheduler => {
                    let election = ElectionConfig::new(kubus_scheduler::replica::LEASE, &identity);
                    let profiles = kubus_scheduler::configuration::load(None).expect("profiles");
                    _ = kubus_scheduler::replica::run(&bus, election, profiles, stop).await;
                }
                Part::Controllers => {
                    let election = ElectionConfig::new(kubus_controllers::replica::LEASE, &identity);
                    let settings = Settings { node_grace: NODE_GRACE, eviction_rate: 1.0, ..Settings::default() };
                    _ = kubus_controllers::replica::run(&bus, election, settings, false, stop).await;
                }
                Part::Node => _ = power.run_until_cancelled(node::run(bus, name, machines, ledger)).await,
            }
        });
    }

    /// Ends it without a word, with everything that ran on its host.
    pub fn end(&self, machines: &Machines) {
        if let Some((_, power)) = self.life.lock().unwrap_or_else(PoisonError::into_inner).take() {
            power.cancel();
        }
        machines.lose(&node_name(self.host));
    }

    /// Lets one thing go wrong with it, and mends that.
    pub async fn strike(&self, group: &Arc<Group>, machines: &Arc<Machines>) {
        let away = Duration::from_millis(random() % if self.is_node() { NODE_AWAY_MS } else { AWAY_MS });
        tracing::info!(identity = self.identity, "struck");
        // A frozen process is dangerous only while it leads, and a node never does.
        let kinds = if self.is_node() { 2 } else { 4 };
        match random() % kinds {
            0 => {
                self.end(machines);
                tokio::time::sleep(away).await;
                self.start(group, machines);
            }
            1 => {
                // From everybody: heartbeats go past the apiservers.
                group.network.set_alone(self.host, true);
                tokio::time::sleep(away).await;
                group.network.set_alone(self.host, false);
            }
            _ => {
                let life = self.life.lock().unwrap_or_else(PoisonError::into_inner).clone();
                let Some((connection, _)) = life else { return };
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
