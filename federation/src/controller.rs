//! The executor: while this host leads, it keeps a task for each member, plans after every change, and sends the writes.

use crate::api::{HUB, MemberSpec};
use crate::cache::{Cache, Mirror};
use crate::client::{Client, Error};
use crate::credentials::{self, Access};
use crate::health::{Health, State};
use crate::kinds::Kind;
use crate::member::{self, Task};
use crate::objects::{Key, is_ready_node, of_kind, owner};
use crate::plan::{self, Cluster, Operation, Refusals, View, Write};
use futures::{StreamExt, TryStreamExt};
use http::Method;
use kubus_client::Bus;
use kubus_client::election::{self, ElectionConfig};
use kubus_client::internal::task::SpawnBoxed;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::JoinSet;

const LEASE: &str = "kubus-federation";
const TICK: Duration = Duration::from_secs(1);
/// Changes within this time share one plan.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// For each cluster.
const WRITES_IN_FLIGHT: usize = 32;
/// How long a refused write is not repeated.
const REFUSAL_DELAY: Duration = Duration::from_secs(10);

/// The UID of `kube-system`, which a restored hub keeps.
pub async fn cluster_id(client: &Client) -> Result<String, Error> {
    let namespace = client.get("/api/v1/namespaces/kube-system").await?;
    Ok(kubus_proto::internal::json::text(&namespace["metadata"]["uid"]).to_owned())
}

pub async fn run(bus: Bus) -> anyhow::Result<()> {
    let election = election::start(&bus, ElectionConfig::new(LEASE, uuid::Uuid::new_v4().to_string()));
    let mut leads = election.leads();
    loop {
        leads.wait_for(|leads| *leads).await?;
        tracing::info!("leading");
        tokio::select! {
            Err(error) = lead(Client(bus.kube())) => tracing::warn!("cannot read the hub: {error}"),
            _ = leads.wait_for(|leads| !*leads) => tracing::info!("no longer leading"),
        }
        tokio::time::sleep(TICK).await;
    }
}

async fn lead(client: Client) -> Result<std::convert::Infallible, Error> {
    let (id, changed) = (cluster_id(&client).await?, Arc::new(Notify::new()));
    let (hub, mut tasks) = (Cache::new(changed.clone()), JoinSet::new());
    let (cache, own) = (hub.clone(), client.clone());
    tasks.spawn_boxed(async move {
        use Kind::{ControllerRevision, MemberCluster, Namespace, Node, PlacementPolicy, ReplicaSet};
        let kinds = Kind::PLACEABLE.into_iter().chain([Namespace, Node, ReplicaSet, ControllerRevision]);
        let kinds = kinds.chain([MemberCluster, PlacementPolicy]).map(|kind| (kind, String::new()));
        tokio::join!(cache.follow(&own, kinds.collect()), member::measure(&cache, &own));
    });
    let mut controller = Controller { id, client, hub, changed, members: BTreeMap::new(), refusals: Refusals::new() };
    // A write that changes nothing causes no event, so a plan with writes is always followed by another.
    let mut is_due = false;
    loop {
        is_due |= tokio::time::timeout(TICK, controller.changed.notified()).await.is_ok();
        tokio::time::sleep(BATCH_DELAY).await;
        if controller.hub.lock().is_current() {
            controller.follow_members();
            is_due = (controller.step_health() || is_due) && controller.pass().await;
        }
    }
}

struct Member {
    access: Access,
    cache: Cache,
    health: Health,
    _task: JoinSet<()>,
}

struct Controller {
    id: String,
    client: Client,
    hub: Cache,
    changed: Arc<Notify>,
    members: BTreeMap<String, Member>,
    refusals: Refusals,
}

/// Why a member cannot run workloads, if it cannot.
fn fault(mirror: &Mirror) -> Option<&str> {
    match mirror.is_current() {
        true if of_kind(&mirror.objects, Kind::Node).any(|(_, node)| is_ready_node(node)) => None,
        true => Some("none of its nodes is Ready"),
        false if mirror.error.is_empty() => Some("the hub is connecting"),
        false => Some(&mirror.error),
    }
}

impl Controller {
    fn follow_members(&mut self) {
        let (hub, mut before) = (self.hub.lock(), std::mem::take(&mut self.members));
        for (key, object) in of_kind(&hub.objects, Kind::MemberCluster) {
            let secret = hub.objects.get(&credentials::secret_key(&key.name)).unwrap_or(&Value::Null);
            let access = Access::new(MemberSpec::deserialize(&object["spec"]).unwrap_or_default(), secret);
            let start = || {
                let (name, cache, mut task) = (key.name.clone(), Cache::new(self.changed.clone()), JoinSet::new());
                let (hub, hub_id) = (self.client.clone(), self.id.clone());
                task.spawn_boxed(Task { name, access: access.clone(), cache: cache.clone(), hub, hub_id }.run());
                // A new leader takes over its predecessor's verdict.
                let state = State::deserialize(&object["status"]["state"]).unwrap_or_default();
                Member { access: access.clone(), cache, health: Health { state, since: Instant::now() }, _task: task }
            };
            let member = before.remove(&key.name).filter(|member| member.access == access).unwrap_or_else(start);
            self.members.insert(key.name.clone(), member);
        }
    }

    /// Returns whether a member's state changed.
    fn step_health(&mut self) -> bool {
        let are_up: Vec<bool> = self.members.values().map(|member| fault(&member.cache.lock()).is_none()).collect();
        let mut has_changed = false;
        for ((name, member), is_up) in self.members.iter_mut().zip(&are_up) {
            let grace = Duration::from_secs(member.access.spec.grace_period_seconds);
            let next = member.health.step(*is_up, are_up.contains(&true), grace, Instant::now());
            if next.state != std::mem::replace(&mut member.health, next).state {
                tracing::info!(member = name, state = ?next.state);
                has_changed = true;
            }
        }
        has_changed
    }

    fn plan(&self) -> Vec<Write> {
        let (mut hub, mut mirrors) =
            (self.hub.lock(), self.members.values().map(|own| own.cache.lock()).collect::<Vec<_>>());
        let wants_capacity = plan::needs_capacity(&hub.objects);
        for mirror in mirrors.iter_mut().chain([&mut hub]) {
            mirror.wants_capacity = wants_capacity;
            mirror.free = mirror.free.take().filter(|_| wants_capacity);
        }
        let members = self.members.iter().zip(&mirrors).map(|((name, member), mirror)| Cluster {
            name,
            // The member may have gone since its health was stepped.
            state: if fault(mirror).is_some() && member.health.state == State::Ready {
                State::Unreachable
            } else {
                member.health.state
            },
            fault: fault(mirror).unwrap_or_default(),
            objects: &mirror.objects,
            free: mirror.free.as_deref(),
            has_services: member.access.spec.multi_cluster_services,
        });
        let (objects, free) = (&hub.objects, hub.free.as_deref());
        let own = Cluster { name: HUB, state: State::Ready, fault: "", objects, free, has_services: false };
        let (clusters, now) = (members.chain([own]).collect(), jiff::Timestamp::now());
        plan::plan(&View { id: &self.id, hub: objects, clusters, refusals: &self.refusals, now })
    }

    /// Plans and writes. Returns whether there was anything to write.
    async fn pass(&mut self) -> bool {
        let writes = tokio::task::block_in_place(|| self.plan());
        let (has_writes, now) = (!writes.is_empty(), Instant::now());
        let (mut before, mut by_cluster) = (std::mem::take(&mut self.refusals), BTreeMap::<_, Vec<_>>::new());
        for write in writes {
            let id = (write.cluster.clone(), write.key.clone());
            let refusal = before.remove(&id);
            let is_waiting = refusal.as_ref().is_some_and(|(_, time)| now - *time < REFUSAL_DELAY);
            match refusal.filter(|_| is_waiting) {
                Some(refusal) => _ = self.refusals.insert(id, refusal),
                None => by_cluster.entry(id.0).or_default().push(write),
            }
        }
        let sent = by_cluster
            .into_iter()
            .map(|(name, writes)| send_all(self.members.get(&name).map_or(&self.hub, |member| &member.cache), writes));
        for (write, message) in futures::future::join_all(sent).await.into_iter().flatten() {
            tracing::warn!(cluster = write.cluster, path = write.key.path(), "{message}");
            self.refusals.insert((write.cluster, write.key), (message, Instant::now()));
        }
        has_writes
    }
}

/// Returns the writes that were refused. It stops when the cluster does not respond, so as not to delay the next plan.
async fn send_all(cache: &Cache, writes: Vec<Write>) -> Vec<(Write, String)> {
    let (Some(client), mut refused) = (cache.lock().client.clone(), Vec::new()) else { return Vec::new() };
    let (dependencies, workloads): (Vec<_>, Vec<_>) =
        writes.into_iter().partition(|own| own.key.kind < Kind::Deployment);
    for phase in [dependencies, workloads] {
        let results = futures::stream::iter(phase).map(|write| async {
            match send(&client, cache, &write.key, &write.operation).await {
                Err(Error::Refused { code, message }) if code != 429 && code != 503 => {
                    Ok(refusal(code, message, &write).map(|own| (write, own)))
                }
                result => result.map(|()| None),
            }
        });
        let collected = results.buffer_unordered(WRITES_IN_FLIGHT).try_for_each(|one| {
            refused.extend(one);
            std::future::ready(Ok(()))
        });
        if collected.await.is_err() {
            break;
        }
    }
    refused
}

/// The message for users, unless the mirror was just behind.
fn refusal(code: u16, message: String, write: &Write) -> Option<String> {
    match (code, &write.operation) {
        (409, Operation::Create(_)) => Some(plan::FOREIGN.to_owned()),
        (_, Operation::Create(_)) => Some(message),
        (404 | 409, _) => None,
        _ => Some(message),
    }
}

async fn send(client: &Client, cache: &Cache, key: &Key, operation: &Operation) -> Result<(), Error> {
    // A member of an older version must not drop fields silently.
    let strict = |path: String| format!("{path}?fieldValidation=Strict");
    let result = match operation {
        Operation::Create(object) => client.send(Method::POST, &strict(key.kind.path(&key.namespace)), object).await,
        Operation::Replace(object) => client.send(Method::PUT, &strict(key.path()), object).await,
        Operation::Patch(patch) => client.send(Method::PATCH, &key.path(), patch).await,
        Operation::PatchStatus(patch) => client.send(Method::PATCH, &format!("{}/status", key.path()), patch).await,
        Operation::Delete { uid } => client.delete(&key.path(), uid).await,
        Operation::DeleteWithPods { uid, workload } => {
            let mut pods = Vec::new();
            let own = |pod: &Value| {
                (owner(pod) == Some(workload)).then(|| (Key::of(Kind::Pod, pod), pod["metadata"]["uid"].clone()))
            };
            client.list(Kind::Pod, &key.namespace, "", |pod| pods.extend(own(pod))).await?;
            for (pod, uid) in pods {
                client.delete(&pod.path(), &uid).await?;
            }
            client.delete(&key.path(), uid).await
        }
    };
    match operation {
        Operation::Delete { .. } | Operation::DeleteWithPods { .. } => result.map(drop),
        _ => result.map(|object| cache.update(|mirror| mirror.insert(key.kind, object))),
    }
}
