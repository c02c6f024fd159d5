//! The task for one member: probes it, mirrors it, measures its free capacity, and renews its token.

use crate::api::HUB_LABEL;
use crate::cache::Cache;
use crate::client::Client;
use crate::credentials::{self, Access};
use crate::kinds::Kind;
use crate::objects::{is_ready_node, of_kind};
use anyhow::Context;
use jiff::Timestamp;
use kubus_proto::internal::json::{items, text};
use kubus_proto::pod_resources::{self, Amounts, PodResources};
use kubus_proto::quantity::Quantity;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// So many probes in a row must fail, so that an election in the member is no outage.
const PROBE_FAILURES: usize = 2;
/// So many must succeed after an outage. A member that was off reports its old pods as ready at first.
const PROBE_SUCCESSES: usize = 10;
const CAPACITY_INTERVAL: Duration = Duration::from_secs(10);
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
                self.cache.update(|mirror| (mirror.client, mirror.free, mirror.error) = (None, None, error));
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
            tokio::join!(self.cache.follow(&client, self.kinds()), measure(&self.cache, &client), self.renew(&client))
        };
        let error = tokio::select! {
            error = probes => error,
            _ = work => anyhow::anyhow!("the watches ended"),
        };
        self.cache.update(|mirror| mirror.client = None);
        Err(error)
    }

    /// Unlike `/readyz`, a read needs a valid token and the member's quorum.
    async fn probe(&self, client: &Client) -> anyhow::Result<()> {
        let read = tokio::time::timeout(PROBE_TIMEOUT, client.get("/api/v1/namespaces/kube-system")).await;
        let namespace = read.ok().context("its API server does not respond")??;
        anyhow::ensure!(namespace["metadata"]["uid"] == self.access.spec.id, "another cluster has its address");
        Ok(())
    }

    fn kinds(&self) -> Vec<(Kind, String)> {
        let mut whole = vec![Kind::Namespace, Kind::Node];
        if self.access.spec.multi_cluster_services {
            whole.extend([Kind::Service, Kind::EndpointSlice, Kind::ServiceExport, Kind::ServiceImport]);
        }
        let copies = Kind::PLACEABLE.into_iter().filter(|kind| *kind != Kind::ServiceExport && !whole.contains(kind));
        let copies = copies.map(|kind| (kind, format!("{HUB_LABEL}={}", self.hub_id)));
        copies.chain(whole.iter().map(|kind| (*kind, String::new()))).collect()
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

/// Keeps the mirror's free capacity current while a policy needs it.
pub async fn measure(cache: &Cache, client: &Client) {
    loop {
        if !matches!(&*cache.lock(), mirror if mirror.wants_capacity && mirror.is_current()) {
            sleep(PROBE_INTERVAL).await;
            continue;
        }
        let mut used = BTreeMap::<String, Amounts>::new();
        let query = "fieldSelector=status.phase!%3DSucceeded,status.phase!%3DFailed";
        let listed = client.list(Kind::Pod, "", query, |pod| {
            let mut requests = PodResources::from_json(&pod["spec"]).requests();
            requests.insert("pods".to_owned(), Quantity::from_milli(1_000));
            pod_resources::add(used.entry(text(&pod["spec"]["nodeName"]).to_owned()).or_default(), &requests);
        });
        match listed.await {
            Ok(()) => {
                let free = Some(free(&cache.lock().objects, &used));
                if cache.lock().free != free {
                    cache.update(|mirror| mirror.free = free);
                }
            }
            Err(error) => tracing::warn!("cannot measure a cluster's free capacity: {error}"),
        }
        sleep(CAPACITY_INTERVAL).await;
    }
}

fn free(objects: &crate::objects::Objects, used: &BTreeMap<String, Amounts>) -> Vec<Amounts> {
    let is_open =
        |node| is_ready_node(node) && items(&node["spec"]["taints"]).all(|own| own["effect"] == "PreferNoSchedule");
    let nodes = of_kind(objects, Kind::Node).filter(|(_, node)| is_open(node));
    let left = nodes.map(|(key, node)| {
        let mut free = pod_resources::amounts(&node["status"]["allocatable"]);
        for (name, used) in used.get(&key.name).into_iter().flatten() {
            let less =
                |all: &mut Quantity| *all = Quantity::from_milli(all.milli_value().saturating_sub(used.milli_value()));
            free.get_mut(name).map(less);
        }
        free
    });
    left.collect()
}
