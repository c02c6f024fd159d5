//! A hub and three members in memory, each with an API server, a garbage collector and workload controllers.

use crate::api::{Consent, HUB, HUB_LABEL, Member, MemberSpec, MemberStatus, NAMESPACE};
use crate::body::{Body, REVISION};
use crate::client::Propagation;
use crate::health::State;
use crate::kinds::Kind;
use crate::mirror::Mirror;
use crate::objects::{Key, Object};
use crate::plan::{Cluster, Handovers, Operation, Shortfalls, View, Write, adopted, plan};
use crate::queue::Queue;
use crate::reviews::{Check, Reviews, Verdict};
use crate::views::Autoscaler;
use crate::writer::{adoption, classify};
use jiff::{SignedDuration, Timestamp};
use kubus_client::BusError;
use kubus_proto::json::{number, text};
use kubus_proto::status::Cause;
use kubus_proto::{ApiError, PLACEMENT, Reason};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub const MEMBERS: [&str; 3] = ["east", "north", "west"];
pub const ID: &str = "id";
/// What the hub's admission refuses.
pub const UNAPPROVED: &str = "unapproved";
pub const IMAGE: &str = "/spec/template/spec/containers/0/image";
const ROUNDS_LIMIT: usize = 100;

pub type Backup = BTreeMap<Key, Value>;

#[derive(Default)]
pub struct Site {
    pub store: BTreeMap<Key, Value>,
    pub mirror: Mirror,
    pub state: State,
    pub spec: MemberSpec,
    /// The available pods of each workload, of which its status learns later.
    pub pods: BTreeMap<Key, i64>,
    /// Whether no pod starts.
    pub is_full: bool,
    /// How many pods each workload may create.
    pub quota: Option<i64>,
    /// What each workload has last rolled out.
    pub images: BTreeMap<Key, Value>,
    pub refused: BTreeSet<Kind>,
    /// What the watches have not delivered yet, and whether it is a deletion.
    events: VecDeque<(Kind, Value, bool)>,
}

#[derive(Default)]
pub struct World {
    pub sites: BTreeMap<&'static str, Site>,
    /// The kinds that a policy's author may not use.
    pub forbidden: BTreeSet<Kind>,
    pub deletions: Vec<(String, Key, Propagation)>,
    queue: Queue,
    reviews: Reviews,
    handovers: Handovers,
    shortfalls: Shortfalls,
    epoch: u64,
    now: Timestamp,
    version: u64,
}

pub fn key(kind: Kind, name: &str) -> Key {
    Key::new(kind, "shop", name)
}

pub fn web() -> Key {
    key(Kind::Deployment, "web")
}

pub fn policy_key() -> Key {
    key(Kind::PlacementPolicy, "web")
}

pub fn workload(name: &str, replicas: i64, pod: &Value) -> Value {
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    json!({"spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}})
}

pub fn image(name: &str) -> Value {
    json!({"spec": {"template": {"spec": {"containers": [{"name": "web", "image": name}]}}}})
}

pub fn marked(mut object: Value) -> Value {
    object["metadata"]["annotations"][PLACEMENT] = "web".into();
    object
}

fn refused(reason: Reason, message: &str) -> BusError {
    ApiError::new(reason, message).into()
}

impl World {
    /// The hub has the Deployment `web`, and a policy that selects it unless it says otherwise. `north` is not a member yet.
    pub fn new(policy: &Value) -> Self {
        let mut world = Self::default();
        [HUB, "east", "west"].into_iter().for_each(|name| world.join(name));
        let mut spec = json!({"resources": [{"kind": "Deployment"}], "author": {"username": "jane"}});
        json_patch::merge(&mut spec, policy);
        let container = json!({"name": "web", "image": "v1", "resources": {"requests": {"cpu": "1"}}});
        let mut source = workload("web", 6, &json!({"serviceAccountName": "robot", "containers": [container]}));
        source["metadata"] = json!({"annotations": {PLACEMENT: "web"}});
        world.add(HUB, &web(), source);
        world.add(HUB, &policy_key(), json!({"spec": spec}));
        world.add(HUB, &key(Kind::Namespace, "shop"), json!({}));
        world.add(HUB, &key(Kind::ServiceAccount, "robot"), json!({"imagePullSecrets": [{"name": "pull"}]}));
        ["pull", "unused"].iter().for_each(|name| world.add(HUB, &key(Kind::Secret, name), json!({})));
        world.add(HUB, &Key::new(Kind::Deployment, "other", "web"), workload("web", 1, &json!({})));
        world
    }

    pub fn join(&mut self, name: &'static str) {
        let spec = MemberSpec {
            multi_cluster_services: name != HUB,
            shared_namespaces: Some(Vec::new()),
            confined: true,
            ..MemberSpec::default()
        };
        let mut site = Site { state: State::Ready, spec, ..Site::default() };
        let kinds = Kind::placeable().chain([Kind::ServiceImport, Kind::EndpointSlice]);
        kinds.for_each(|kind| site.mirror.set_listed(kind, "", Vec::new()));
        self.sites.insert(name, site);
        let record = if name == HUB { key(Kind::Namespace, NAMESPACE) } else { key(Kind::MemberCluster, name) };
        self.add(HUB, &record, json!({}));
    }

    pub fn site(&mut self, cluster: &str) -> &mut Site {
        self.sites.get_mut(cluster).expect("a cluster")
    }

    /// Null if it does not exist.
    pub fn get(&self, cluster: &str, key: &Key) -> &Value {
        self.sites.get(cluster).and_then(|site| site.store.get(key)).unwrap_or(&Value::Null)
    }

    /// Creates or replaces an object.
    pub fn add(&mut self, cluster: &str, key: &Key, mut object: Value) {
        let old = self.get(cluster, key).clone();
        self.version += 1;
        let generation =
            number(&old["metadata"]["generation"]) + i64::from(old.is_null() || old["spec"] != object["spec"]);
        let uid = old["metadata"]["uid"].as_str().map_or(self.version.to_string(), str::to_owned);
        let created = old["metadata"]["creationTimestamp"].as_str().map_or(self.now.to_string(), str::to_owned);
        let metadata = json!({"name": key.name, "namespace": key.namespace, "uid": uid, "generation": generation,
            "resourceVersion": self.version.to_string(), "creationTimestamp": created});
        json_patch::merge(&mut object, &json!({"metadata": metadata}));
        let site = self.site(cluster);
        let limit =
            if object["metadata"]["deletionTimestamp"].is_null() { number(&object["spec"]["replicas"]) } else { 0 };
        site.pods.entry(key.clone()).and_modify(|pods| *pods = limit.min(*pods));
        site.events.push_back((key.kind, object.clone(), false));
        site.store.insert(key.clone(), object);
    }

    pub fn patch(&mut self, cluster: &str, key: &Key, patch: &Value) -> &mut Self {
        let mut object = self.get(cluster, key).clone();
        assert!(!object.is_null(), "{cluster} has no {key}");
        json_patch::merge(&mut object, patch);
        if object != *self.get(cluster, key) {
            self.add(cluster, key, object);
        }
        self
    }

    pub fn set_policy(&mut self, spec: &Value) -> &mut Self {
        self.patch(HUB, &policy_key(), &json!({"spec": spec}))
    }

    pub fn remove(&mut self, cluster: &str, key: &Key) -> &mut Self {
        self.version += 1;
        let version = self.version.to_string();
        let site = self.site(cluster);
        site.pods.remove(key);
        if let Some(mut object) = site.store.remove(key) {
            object["metadata"]["resourceVersion"] = version.into();
            site.events.push_back((key.kind, object, true));
        }
        self
    }

    pub fn deliver_events(&mut self, cluster: &str) {
        use Kind::*;
        let site = self.site(cluster);
        for (kind, json, is_deletion) in std::mem::take(&mut site.events) {
            let object = Object::new(kind, json);
            let is_whole =
                matches!(kind, Namespace | Node | Service | ServiceExport | EndpointSlice | HorizontalPodAutoscaler);
            if is_deletion {
                site.mirror.apply_deletion(&object);
            } else if cluster == HUB || is_whole || object.label(HUB_LABEL).is_some() {
                site.mirror.apply_event(object);
            }
        }
    }

    pub fn run_controllers(&mut self, cluster: &str) {
        let objects: Vec<Object> =
            self.sites[cluster].store.iter().map(|(key, json)| Object::new(key.kind, json.clone())).collect();
        for object in &objects {
            let key = object.key();
            let has_lost_owner = object.owner().is_some_and(|uid| objects.iter().all(|other| other.meta.uid != uid));
            if has_lost_owner || (object.is_deleting() && object.placement().is_none()) {
                self.remove(cluster, &key);
            } else if key.kind.has_replicas() && object.placement().is_none() {
                self.run_pods(cluster, object);
            } else if key.kind == Kind::PodDisruptionBudget {
                self.patch(cluster, &key, &json!({"status": {"observedGeneration": object.meta.generation}}));
            }
        }
        for autoscaler in objects.iter().filter(|object| cluster != HUB && object.kind == Kind::HorizontalPodAutoscaler)
        {
            let limits = autoscaler.view::<Autoscaler>().spec;
            let replicas = number(&self.get(cluster, &web())["spec"]["replicas"]);
            if replicas > 0 && limits.max_replicas > 0 {
                self.patch(
                    cluster,
                    &web(),
                    &json!({"spec": {"replicas": replicas.clamp(limits.min_replicas, limits.max_replicas)}}),
                );
            }
        }
    }

    fn run_pods(&mut self, cluster: &str, workload: &Object) {
        let key = workload.key();
        let replicas = workload.workload.replicas();
        let mut holder = key.clone();
        // On the hub, the pods outlast the mark.
        if cluster == HUB && !workload.is_of_hub(ID) {
            holder = Key::new(Kind::ReplicaSet, &key.namespace, &format!("{}-own", key.name));
            let owner = json!({"uid": workload.meta.uid, "controller": true});
            if self.get(HUB, &holder)["spec"]["replicas"] != replicas {
                self.add(
                    HUB,
                    &holder,
                    json!({"metadata": {"ownerReferences": [owner]}, "spec": {"replicas": replicas}}),
                );
            }
        }
        let site = self.site(cluster);
        let is_paused = workload.workload.spec.paused;
        let image = workload.json.pointer(IMAGE).cloned().unwrap_or_default();
        site.images.extend((!is_paused).then(|| (key.clone(), image.clone())));
        let has_revision = !is_paused || workload.annotation(REVISION).is_some();
        let pods = site.pods.entry(holder).or_default();
        let created =
            if has_revision { site.quota.map_or(replicas, |quota| replicas.min(quota.max(*pods))) } else { 0 };
        *pods = if site.is_full { *pods } else { created.min(*pods + 3) };
        let updated = if site.images.get(&key) == Some(&image) { created } else { 0 };
        let mut status = json!({"observedGeneration": workload.meta.generation, "replicas": created,
            "updatedReplicas": updated, "readyReplicas": pods, "availableReplicas": pods});
        if cluster != HUB && key.kind == Kind::Deployment && !is_paused {
            let failure = json!([{"type": "ReplicaFailure", "status": "True", "message": "exceeded quota"}]);
            status["conditions"] = json!((created < replicas).then_some(failure));
            self.patch(cluster, &key, &json!({"metadata": {"annotations": {REVISION: "1"}}}));
        }
        self.patch(cluster, &key, &json!({"status": status}));
    }

    pub fn backup(&self) -> Backup {
        self.sites[HUB].store.clone()
    }

    /// Replaces the hub's store, as a snapshot of its disk does.
    pub fn roll_back(&mut self, backup: &Backup) -> &mut Self {
        self.join(HUB);
        let hub = self.site(HUB);
        hub.store.clone_from(backup);
        hub.events = backup.iter().map(|(key, object)| (key.kind, object.clone(), false)).collect();
        self.forget();
        self
    }

    pub fn restore(&mut self, backup: &Backup) -> &mut Self {
        self.now += SignedDuration::from_secs(1);
        self.epoch = self.now.as_second().unsigned_abs();
        self.roll_back(backup)
    }

    pub fn member(&self, name: &str) -> MemberStatus {
        self.source(&key(Kind::MemberCluster, name)).view::<Member>().status
    }

    /// As `kubus federation adopt --all --member`.
    pub fn adopt(&mut self, member: &str) -> &mut Self {
        for difference in self.member(member).differences.iter().filter(|difference| difference.obstacle.is_empty()) {
            let key = difference.key().expect("a key");
            let source = self.sites[HUB].mirror.get(&key);
            self.add(HUB, &key, adopted(&key, self.get(member, &key).clone(), source, difference.replicas));
        }
        self
    }

    /// As `kubus federation overwrite --all --delete-data`.
    pub fn overwrite(&mut self) -> &mut Self {
        for name in self.sites.keys().copied().collect::<Vec<_>>() {
            let MemberStatus { epoch, differences, .. } = self.member(name);
            let objects = differences.into_iter().map(|difference| difference.object).collect();
            self.site(name).spec.overwrite = Some(Consent { epoch, objects });
        }
        self
    }

    fn assert_reports_only_observed_pods(&self, Write { key, operation, .. }: &Write) {
        let Operation::PatchStatus(patch) = operation else { return };
        let ready = self.sites.iter().filter(|(_, site)| site.state == State::Ready);
        let copies = ready.filter_map(|(name, site)| site.mirror.get(&crate::plan::copies::key_in(name, key)));
        let observed: i64 = copies.map(|copy| copy.workload.status.available_replicas).sum();
        assert!(number(&patch["status"]["availableReplicas"]) <= observed, "{key} has {observed} pods: {patch}");
    }

    /// As when another control plane becomes the leader.
    pub fn forget(&mut self) {
        self.queue = Queue::default();
        self.reviews = Reviews::default();
        self.handovers.clear();
        self.shortfalls.clear();
    }

    /// Plans, a little later. Returns the writes that start, and whether nothing is left to do.
    pub fn plan(&mut self) -> (Vec<Write>, bool) {
        self.now += SignedDuration::from_secs(3);
        self.deliver_events(HUB);
        let names = MEMBERS.into_iter().chain([HUB]).filter(|name| self.sites.contains_key(name));
        let cluster = |name| {
            let Site { state, mirror, spec, .. } = &self.sites[name];
            Cluster { name, state: *state, fault: "", mirror, spec }
        };
        let outcome = plan(&View {
            id: ID,
            hub: &self.sites[HUB].mirror,
            clusters: names.map(cluster).collect(),
            queue: &self.queue,
            reviews: &self.reviews,
            handovers: &self.handovers,
            shortfalls: &self.shortfalls,
            epoch: self.epoch,
            revision: self.sites[HUB].mirror.revision,
            now: self.now,
        });
        let has_failed = |write: &Write| self.queue.failure(&write.cluster, &write.key).is_some();
        let mut is_idle = outcome.writes.iter().all(has_failed) && !outcome.is_timed;
        outcome.writes.iter().for_each(|write| self.assert_reports_only_observed_pods(write));
        self.shortfalls = outcome.shortfalls;
        self.handovers = outcome.handovers;
        self.reviews.submit(outcome.reviews);
        for (review, object) in self.reviews.start(self.now) {
            let verdict = match review.check {
                Check::Verbs(_) if self.forbidden.contains(&review.key.kind) => {
                    Verdict::Denied("jane may not".to_owned())
                }
                Check::Verbs(_) => Verdict::Allowed,
                Check::Admission(_) if object.to_string().contains(UNAPPROVED) => {
                    Verdict::Denied(UNAPPROVED.to_owned())
                }
                Check::Admission(_) => {
                    Verdict::Admitted(Arc::new(Body::from_object(&Object::new(review.key.kind, object))))
                }
            };
            is_idle &= !self.reviews.finish(review, Some(verdict), self.now);
        }
        for (name, needs) in outcome.needs {
            let mirror = &mut self.site(&name).mirror;
            let is_new = |kind: &&Kind| !mirror.knows(**kind) && !mirror.unlisted.contains_key(*kind);
            for kind in needs.kinds.iter().filter(is_new).copied().collect::<Vec<_>>() {
                let known =
                    mirror.objects.values().filter(|object| object.kind == kind).map(|object| (**object).clone());
                mirror.set_listed(kind, "", known.collect());
                is_idle = false;
            }
        }
        self.queue.submit(outcome.writes, self.now);
        (self.queue.start(), is_idle)
    }

    pub fn execute(&mut self, write: &Write) {
        let result = self.serve(write).map_err(|error| classify(&error, write));
        self.queue.finish(write, result, self.now);
    }

    fn serve(&mut self, Write { cluster, key, operation }: &Write) -> Result<(), BusError> {
        let site = &self.sites[cluster.as_str()];
        if site.state != State::Ready || site.refused.contains(&key.kind) {
            return Err(refused(Reason::Timeout, "no response"));
        }
        let old = self.get(cluster, key).clone();
        let is_stale = |sent: &Value| {
            let differs =
                |field| !sent["metadata"][field].is_null() && sent["metadata"][field] != old["metadata"][field];
            differs("uid") || differs("resourceVersion")
        };
        match operation {
            Operation::Create(object) if old.is_null() => self.add(cluster, key, object.clone()),
            Operation::Create(_) => return Err(refused(Reason::AlreadyExists, "already exists")),
            _ if old.is_null() => return Err(refused(Reason::NotFound, "not found")),
            Operation::Replace(sent) | Operation::Patch(sent) | Operation::PatchStatus(sent) if is_stale(sent) => {
                return Err(refused(Reason::Conflict, "conflict"));
            }
            Operation::Replace(new)
                if new["spec"]["selector"] != old["spec"]["selector"] || old["immutable"] == true =>
            {
                let message = "field is immutable".to_owned();
                let cause = Cause { reason: "FieldValueInvalid".to_owned(), message, field: "spec".to_owned() };
                return Err(ApiError::invalid("", key.kind.name(), &key.name, vec![cause]).into());
            }
            Operation::Replace(object) => {
                let mut object = object.clone();
                object["status"] = old["status"].clone();
                object["metadata"]["managedFields"] = old["metadata"]["managedFields"].clone();
                self.add(cluster, key, object);
            }
            Operation::Patch(patch) | Operation::PatchStatus(patch) => _ = self.patch(cluster, key, patch),
            Operation::Adopt { hub_id, policy } => {
                self.patch(cluster, key, &adoption(&Object::new(key.kind, old), hub_id, policy)?);
            }
            Operation::Delete { uid, propagation } | Operation::Recreate { uid, propagation, .. } => {
                return self.delete(cluster, key, uid, *propagation);
            }
            Operation::DeleteWithPods { uid, .. } => return self.delete(cluster, key, uid, Propagation::Background),
        }
        let response = self.get(cluster, key).clone();
        let is_whole = matches!(operation, Operation::Create(_) | Operation::Replace(_));
        self.site(cluster).mirror.apply_response(key.kind, response, is_whole);
        Ok(())
    }

    fn delete(&mut self, cluster: &str, key: &Key, uid: &str, propagation: Propagation) -> Result<(), BusError> {
        if text(&self.get(cluster, key)["metadata"]["uid"]) != uid {
            return Err(refused(Reason::Conflict, "conflict"));
        }
        match propagation {
            Propagation::Foreground => self.patch(cluster, key, &json!({"metadata": {"deletionTimestamp": "now"}})),
            _ => self.remove(cluster, key),
        };
        self.deletions.push((cluster.to_owned(), key.clone(), propagation));
        self.site(cluster).mirror.apply_accepted_deletion(key, uid);
        Ok(())
    }

    /// Runs everything until nothing changes but writes that keep failing.
    #[track_caller]
    pub fn settle(&mut self) -> &mut Self {
        let mut idle_rounds = 0;
        let mut last = Vec::new();
        for _ in 0..ROUNDS_LIMIT {
            let version = self.version;
            for name in self.sites.keys().copied().collect::<Vec<_>>() {
                self.run_controllers(name);
                self.deliver_events(name);
            }
            let (writes, is_idle) = self.plan();
            writes.iter().for_each(|write| self.execute(write));
            last = writes;
            idle_rounds = if is_idle && version == self.version { idle_rounds + 1 } else { 0 };
            // Longer than a backoff.
            if idle_rounds == 5 {
                return self;
            }
        }
        panic!("the hub does not come to rest: {last:?}\n{}\n{:?}", self.report(), self.shortfalls);
    }

    /// A field of the copies in `east` and `west`.
    pub fn field(&self, key: &Key, path: &str) -> [Value; 2] {
        ["east", "west"].map(|name| self.get(name, key).pointer(path).cloned().unwrap_or_default())
    }

    /// Those of `web` in `east` and `west`; -1 without a copy.
    pub fn replicas(&self) -> [i64; 2] {
        self.field(&web(), "/spec/replicas").map(|count| count.as_i64().unwrap_or(-1))
    }

    /// The available ones in `east` and `west`.
    pub fn pods(&self, key: &Key) -> [i64; 2] {
        ["east", "west"].map(|name| self.sites[name].pods.get(key).copied().unwrap_or(0))
    }

    pub fn has(&self, key: &Key) -> [bool; 2] {
        self.field(key, "").map(|copy| !copy.is_null())
    }

    pub fn source(&self, key: &Key) -> Object {
        Object::new(key.kind, self.get(HUB, key).clone())
    }

    /// The reason of the condition `Placed`.
    pub fn placed(&self, key: &Key) -> String {
        self.source(key).condition("Placed").map(|placed| placed.reason.clone()).unwrap_or_default()
    }

    /// The status of the policy.
    pub fn report(&self) -> String {
        self.get(HUB, &policy_key())["status"].to_string()
    }

    #[track_caller]
    pub fn assert_reports(&self, text: &str) {
        assert!(self.report().contains(text), "{text:?} is not in {}", self.report());
    }
}
