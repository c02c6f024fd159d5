//! Forwards queries for names outside the cluster to upstream servers, with a cache.

use super::cache::Cache;
use super::settings::Settings;
use super::upstream::{self, Upstreams};
use crate::api::NodeApi;
use hickory_proto::rr::{Name, Record, RecordType};
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

/// Namespace and name of the ConfigMap with the settings.
const SETTINGS: (&str, &str) = ("kube-system", "kube-dns");
/// How often it is read.
const REFRESH: Duration = Duration::from_secs(60);

/// Resolves names outside the cluster.
#[derive(Debug, Default)]
pub struct Forwarder {
    settings: RwLock<Settings>,
    cache: Mutex<Cache>,
    upstreams: Upstreams,
}

impl Forwarder {
    /// The response to a query for `name`; `None` if no upstream server responds.
    pub async fn forward(&self, name: &str, query: &[u8], stream: bool) -> Option<Vec<u8>> {
        let cache = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        // TCP bypasses the cache, because its responses may be too large for UDP.
        if let Some(known) = cache().find(query, Instant::now()).filter(|_| !stream) {
            return Some(known);
        }
        let response = self.upstreams.forward(query, stream, &self.servers(name)).await?;
        if !stream {
            cache().keep(query, &response, Instant::now());
        }
        Some(response)
    }

    /// Records of a name.
    pub async fn look_up(&self, name: &Name, kind: RecordType) -> Vec<Record> {
        self.upstreams.look_up(name, kind, &self.servers(&name.to_ascii())).await
    }

    fn servers(&self, name: &str) -> Vec<SocketAddr> {
        let settings = self.settings.read().unwrap_or_else(PoisonError::into_inner);
        settings.servers(name).map_or_else(upstream::servers, <[SocketAddr]>::to_vec)
    }

    /// Polls the ConfigMap. The last settings stay in effect while the API server is unreachable.
    pub async fn follow(&self, api: &dyn NodeApi) {
        let mut every = tokio::time::interval(REFRESH);
        loop {
            every.tick().await;
            let Ok(map) = api.config_map(SETTINGS.0, SETTINGS.1).await else { continue };
            let (settings, problems) = map.as_ref().map(Settings::read).unwrap_or_default();
            let mut known = self.settings.write().unwrap_or_else(PoisonError::into_inner);
            if *known != settings {
                for problem in problems {
                    tracing::warn!(%problem, "ignoring an invalid entry in the ConfigMap kube-dns");
                }
                *known = settings;
                *self.cache.lock().unwrap_or_else(PoisonError::into_inner) = Cache::default();
            }
        }
    }
}
