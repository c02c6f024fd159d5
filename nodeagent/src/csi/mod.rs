//! The node's side of the Container Storage Interface: it registers drivers, and has them stage, publish and expand volumes.
//! <https://kubernetes-csi.github.io/docs/deploying.html>

mod block;
mod error;
mod expansion;
mod messages;
mod plan;
mod publish;
mod records;
mod registration;
mod republish;

pub use error::CsiError;
pub use publish::Request;
pub use records::abandon;

use crate::api::{ApiFailure, NodeApi};
use crate::event::Recorder;
use crate::grpc::Socket;
use crate::mounts::KubeletDir;
use crate::weak_map::WeakMap;
use kubus_proto::request::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

/// How often the registration directory is read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the node repeats its reports and looks for volumes to expand.
const RESYNC_INTERVAL: Duration = Duration::from_secs(15);
/// How long an operation waits for its driver, which registers shortly after the agent's start.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(3);
const STORAGE_API: &str = "/apis/storage.k8s.io/v1";

/// A registered driver.
#[derive(Clone, Debug, PartialEq)]
struct Driver {
    socket: Socket,
    info: messages::NodeInfo,
    capabilities: Vec<i32>,
}

impl Driver {
    fn can(&self, capability: i32) -> bool {
        self.capabilities.contains(&capability)
    }
}

/// The CSI drivers and volumes of one node.
pub struct Csi {
    api: Arc<dyn NodeApi>,
    node: String,
    directory: KubeletDir,
    drivers: watch::Sender<BTreeMap<String, Driver>>,
    /// One operation at a time for each volume, as the specification demands.
    operations: WeakMap<Mutex<()>>,
    /// Orders the writes of `volumesInUse`.
    reporting: Mutex<()>,
}

impl Csi {
    pub fn new(api: Arc<dyn NodeApi>, node: &str, directory: KubeletDir) -> Self {
        Self {
            api,
            node: node.to_owned(),
            directory,
            drivers: watch::Sender::default(),
            operations: WeakMap::default(),
            reporting: Mutex::default(),
        }
    }

    /// Follows the drivers' sockets, and expands and republishes volumes, until it is dropped.
    pub async fn run(self: Arc<Self>, recorder: Recorder) {
        let register = async {
            let (mut sockets, mut published, mut due) =
                (registration::Sockets::default(), BTreeMap::new(), Instant::now());
            let mut is_first = true;
            loop {
                let drivers = sockets.scan(&self, &recorder).await;
                self.drivers.send_replace(drivers.clone());
                if is_first || drivers != published || (!drivers.is_empty() && due <= Instant::now()) {
                    match self.publish_drivers(&drivers).await {
                        Ok(()) => (published, due, is_first) = (drivers, Instant::now() + RESYNC_INTERVAL, false),
                        Err(error) => tracing::debug!(%error, "cannot report the CSI drivers"),
                    }
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let expand = async {
            loop {
                tokio::time::sleep(RESYNC_INTERVAL).await;
                self.expand_all(&recorder).await;
            }
        };
        let republish = async {
            loop {
                tokio::time::sleep(republish::INTERVAL).await;
                self.republish_all(&recorder).await;
            }
        };
        tokio::join!(register, expand, republish);
    }

    async fn driver(&self, name: &str) -> Result<Driver, CsiError> {
        let mut drivers = self.drivers.subscribe();
        let _ = tokio::time::timeout(DRIVER_TIMEOUT, drivers.wait_for(|all| all.contains_key(name))).await;
        self.drivers.borrow().get(name).cloned().ok_or_else(|| CsiError::NoDriver(name.to_owned()))
    }

    /// An object of the storage API; null if there is none.
    async fn storage_object(&self, plural: &str, name: &str) -> Result<Value, ApiFailure> {
        match self.api.request(Method::Get, format!("{STORAGE_API}/{plural}/{name}"), Value::Null).await {
            Err(ApiFailure::Gone) => Ok(Value::Null),
            result => result,
        }
    }

    /// Tells the attach/detach controller which volumes must stay attached.
    async fn report_volumes_in_use(&self) -> Result<(), ApiFailure> {
        let _order = self.reporting.lock().await;
        let own = records::all(&self.directory)
            .filter(|mounted| mounted.record.claim.is_some() && self.directory.owns(&mounted.uid));
        let names: BTreeSet<String> = own.map(|mounted| mounted.record.unique_name()).collect();
        self.api.patch_node_status(json!({"status": {"volumesInUse": names}})).await
    }
}
