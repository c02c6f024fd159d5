//! The task for one member: probes, mirrors and measures it, and renews its token.

use crate::api::HUB_LABEL;
use crate::cache::Cache;
use crate::client::Client;
use crate::credentials::{self, Access};
use crate::kinds::Kind;
use crate::measure::measure;
use crate::sharing;
use anyhow::Context;
use jiff::Timestamp;
use std::time::Duration;
use tokio::time::sleep;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// So many probes in a row must fail, so that an election in the member is no outage.
const PROBE_FAILURES: usize = 2;
/// So many must succeed after an outage. A member that was off reports its old pods as ready at first.
const PROBE_SUCCESSES: usize = 10;
const RENEWAL_RETRY: Duration = Duration::from_secs(60);

pub struct Task {
    pub name: String,
    pub access: Access,
    pub cache: Cache,
    pub hub: Client,
    pub hub_id: String,
}

impl Task {
    pub async fn run(self) {
        let mut successes = 1;
        loop {
            let Err(error) = self.follow(successes).await;
            let error = format!("{error:#}");
            if self.cache.lock().error != error {
                self.cache.update(|state| state.error = error);
            }
            successes = PROBE_SUCCESSES;
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Each call has new connections, because a partition leaves the old ones open and silent.
    async fn follow(&self, successes: usize) -> anyhow::Result<std::convert::Infallible> {
        let client = self.access.connect()?;
        for count in 1..=successes {
            self.probe(&client).await?;
            sleep(if count < successes { PROBE_INTERVAL } else { Duration::ZERO }).await;
        }
        let probes = async {
            let mut failures = 0;
            loop {
                sleep(PROBE_INTERVAL).await;
                match self.probe(&client).await {
                    Ok(()) => failures = 0,
                    Err(error) if failures + 1 == PROBE_FAILURES => return error,
                    Err(_) => failures += 1,
                }
            }
        };
        let work = async {
            tokio::join!(self.mirror(&client), measure(&self.cache, &client, &self.hub_id), self.renew(&client))
        };
        let error = tokio::select! {
            error = probes => error,
            _ = work => anyhow::anyhow!("the watches ended"),
        };
        self.cache.update(|state| state.client = None);
        Err(error)
    }

    /// Unlike `/readyz`, a read needs a valid token and the member's quorum.
    async fn probe(&self, client: &Client) -> anyhow::Result<()> {
        let read = tokio::time::timeout(PROBE_TIMEOUT, client.cluster_id()).await;
        let id = read.ok().context("its API server does not respond")??;
        anyhow::ensure!(id == self.access.spec.id, "another cluster has its address");
        Ok(())
    }

    async fn mirror(&self, client: &Client) {
        let mut whole = vec![Kind::Namespace, Kind::Node];
        if self.access.spec.multi_cluster_services {
            whole.extend([Kind::Service, Kind::EndpointSlice, Kind::ServiceExport, Kind::ServiceImport]);
        }
        let copies = Kind::BASIC.into_iter().filter(|kind| *kind != Kind::ServiceExport);
        let selector = |kind| {
            // The member's own autoscalers may scale copies.
            let is_whole = whole.contains(&kind) || kind == Kind::HorizontalPodAutoscaler;
            if is_whole { String::new() } else { format!("{HUB_LABEL}={}", self.hub_id) }
        };
        self.cache.reset(client, copies.chain(whole.iter().copied()).collect(), true);
        let namespaces = sharing::follow(&self.cache, client, &self.hub_id, self.access.spec.confined);
        tokio::join!(self.cache.follow(client, selector), namespaces);
    }

    /// The controller restarts this task when it sees the new token.
    async fn renew(&self, client: &Client) {
        loop {
            if self.access.renew_after <= Timestamp::now() {
                let renewed = async {
                    let secret = credentials::issue(client, &self.name, &self.access.spec, &self.hub_id).await?;
                    anyhow::Ok(self.hub.apply(&secret).await?)
                };
                if let Err(error) = renewed.await {
                    tracing::warn!(member = self.name, "cannot renew the token: {error:#}");
                }
            }
            sleep(RENEWAL_RETRY).await;
        }
    }
}
