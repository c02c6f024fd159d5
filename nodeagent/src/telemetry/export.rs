//! Starts the node's exporters, once it knows the name of its cluster.

use super::{LazyLogStore, MAINTENANCE_INTERVAL};
use anyhow::Context;
use k8s_openapi::api::core::v1::Namespace;
use kubus_client::{Api, Bus};
use kubus_export::{Destinations, LogExport, Origin, UsageExport};
use kubus_telemetry::archive::UsageStore;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const RETRY: Duration = Duration::from_secs(5);

pub(super) struct Export {
    pub destinations: Destinations,
    pub directory: PathBuf,
    pub logs: Option<Arc<LazyLogStore>>,
    pub usage: Option<Arc<UsageStore>>,
}

impl Export {
    pub async fn start(self, bus: Bus, node: String) {
        let Destinations { logs, usage, cluster_name } = self.destinations;
        if logs.is_none() && usage.is_none() {
            return;
        }
        let cluster = match cluster_name {
            Some(name) => name,
            None => loop {
                match cluster_uid(&bus).await {
                    Ok(uid) => break uid,
                    Err(error) => {
                        tracing::warn!(%error, "export waits for the cluster's UID; see --export-cluster-name")
                    }
                }
                tokio::time::sleep(RETRY).await;
            },
        };
        let origin = Origin { cluster, node };
        if let Some((to, store)) = usage.zip(self.usage) {
            UsageExport::new(to, origin.clone(), &self.directory).spawn(store);
        }
        let Some((to, store)) = logs.zip(self.logs) else { return };
        loop {
            // Its maintenance reports why it cannot be opened.
            if let Ok(store) = store.get().await {
                return LogExport::new(to, origin, &self.directory).spawn(store);
            }
            tokio::time::sleep(MAINTENANCE_INTERVAL).await;
        }
    }
}

async fn cluster_uid(bus: &Bus) -> anyhow::Result<String> {
    let namespace = Api::<Namespace>::all(bus).get("kube-system").await?;
    namespace.metadata.uid.context("kube-system has no UID")
}
