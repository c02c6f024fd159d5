//! The scheduler's writes to the API.

use crate::condition::ConditionWrite;
use crate::plugins::VolumeStep;
use crate::pod::{PREEMPTED_REASON, PodInfo, Refusal};
use crate::recorder::EventWrite;
use crate::volume::SELECTED_NODE;
use k8s_openapi::api::core::v1::{Event, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{ApiResource, DynamicObject};
use kubus_client::election::LEASE_LOST;
use kubus_client::{Bus, BusError};
use kubus_proto::binding::{BindingBatch, BindingResults};
use kubus_proto::clock;
use kubus_proto::request::FencingToken;
use kubus_proto::time::timestamp;
use serde_json::json;

/// Attempts to write a condition when the pod changes concurrently.
const CONDITION_ATTEMPTS: usize = 3;
/// The field manager of the scheduler's writes.
const FIELD_MANAGER: &str = "kube-scheduler";

/// The writes that the scheduler makes. Tests substitute a fake.
pub trait Cluster: Clone + Send + Sync + 'static {
    /// Binds pods.
    fn bind(&self, batch: BindingBatch) -> impl Future<Output = Result<BindingResults, BusError>> + Send;
    /// Sets a pod's PodScheduled condition to False.
    fn write_condition(&self, write: ConditionWrite) -> impl Future<Output = Result<(), kube::Error>> + Send;
    /// Preempts `victim` on behalf of the profile `scheduler`.
    fn evict(&self, victim: &PodInfo, scheduler: &str) -> impl Future<Output = Result<(), kube::Error>> + Send;
    /// Reserves or requests a volume for one claim of a pod that is assigned to `node`.
    fn prepare_volume(&self, step: &VolumeStep, node: &str) -> impl Future<Output = Result<(), kube::Error>> + Send;
    /// Writes an event.
    fn write_event(&self, write: EventWrite) -> impl Future<Output = Result<(), kube::Error>> + Send;
}

/// The API over the bus.
#[derive(Clone)]
pub struct BusCluster {
    bus: Bus,
    client: kube::Client,
    /// A client without the fencing token.
    events: kube::Client,
}

impl BusCluster {
    /// Fences all writes except events with the token `holding`.
    pub fn new(bus: &Bus, holding: FencingToken) -> Self {
        let (events, bus) = (bus.kube(), bus.with_fencing_token(holding));
        Self { client: bus.kube(), bus, events }
    }
}

fn parameters() -> PatchParams {
    PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() }
}

/// The API of `K` without its JSON decoders, which are slow to compile. The responses are hardly read.
fn untyped<K: kube::Resource<DynamicType = ()>>(client: &kube::Client, namespace: &str) -> Api<DynamicObject> {
    Api::namespaced_with(client.clone(), namespace, &ApiResource::erase::<K>(&()))
}

fn has_code(error: &kube::Error, code: u16) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == code)
}

fn has_lost_lease(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    status.details.iter().flat_map(|details| &details.causes).any(|cause| cause.reason == LEASE_LOST)
}

impl Cluster for BusCluster {
    async fn bind(&self, batch: BindingBatch) -> Result<BindingResults, BusError> {
        self.bus.bind(batch).await
    }

    async fn write_condition(&self, mut write: ConditionWrite) -> Result<(), kube::Error> {
        let pods = untyped::<Pod>(&self.client, &write.namespace);
        let parameters = parameters();
        // The cache does not keep generations. Few pods change before they are scheduled; those are written twice.
        let mut generation = 1;
        for attempt in 1.. {
            let patch = Patch::Strategic(write.patch_for(generation));
            match pods.patch_status(&write.name, &parameters, &patch).await {
                Ok(pod) if pod.metadata.generation > Some(generation) && attempt < CONDITION_ATTEMPTS => {}
                Err(error) if has_code(&error, 409) && attempt < CONDITION_ATTEMPTS => {}
                Err(error) if !has_code(&error, 404) => return Err(error),
                Ok(_) | Err(_) => return Ok(()),
            }
            let Some(pod) = pods.get_opt(&write.name).await? else { return Ok(()) };
            let same = pod.metadata.uid.as_deref() == Some(&*write.uid) && pod.metadata.deletion_timestamp.is_none();
            let bound = pod.data["spec"]["nodeName"].as_str().is_some_and(|node| !node.is_empty());
            if !same || bound {
                return Ok(());
            }
            generation = pod.metadata.generation.unwrap_or(generation);
            write.resource_version = pod.metadata.resource_version.unwrap_or_default();
        }
        Ok(())
    }

    async fn evict(&self, victim: &PodInfo, scheduler: &str) -> Result<(), kube::Error> {
        let pods = untyped::<Pod>(&self.client, &victim.traits.namespace);
        let condition = json!({
            "type": "DisruptionTarget",
            "status": "True",
            "reason": PREEMPTED_REASON,
            "message": format!("{scheduler}: preempting to accommodate a higher priority pod"),
            "lastTransitionTime": timestamp(clock::now()),
        });
        let patch = json!({"metadata": {"uid": &*victim.uid}, "status": {"conditions": [condition]}});
        let preconditions = Preconditions { uid: Some(victim.uid.to_string()), resource_version: None };
        let told = async {
            pods.patch_status(&victim.name, &parameters(), &Patch::Strategic(patch)).await?;
            let how = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
            pods.delete(&victim.name, &how).await
        };
        match told.await {
            Err(error) if has_lost_lease(&error) => Err(error),
            // The victim is already gone, or another pod has its name.
            Err(error) if has_code(&error, 404) || has_code(&error, 409) => Ok(()),
            result => result.map(|_| ()),
        }
    }

    async fn prepare_volume(&self, step: &VolumeStep, node: &str) -> Result<(), kube::Error> {
        match step {
            VolumeStep::Make { claim } => {
                let claims = untyped::<PersistentVolumeClaim>(&self.client, &claim.namespace);
                let patch = json!({"metadata": {"uid": &*claim.uid, "resourceVersion": &*claim.resource_version,
                    "annotations": {SELECTED_NODE: node}}});
                claims.patch(&claim.name, &parameters(), &Patch::Merge(patch)).await.map(|_| ())
            }
            VolumeStep::Keep { volume, claim } => {
                let volumes: Api<DynamicObject> =
                    Api::all_with(self.client.clone(), &ApiResource::erase::<PersistentVolume>(&()));
                let reference = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "uid": &*claim.uid,
                    "namespace": &*claim.namespace, "name": &*claim.name, "resourceVersion": &*claim.resource_version});
                let mut patch = json!({"metadata": {"resourceVersion": &*volume.resource_version},
                    "spec": {"claimRef": reference}});
                // Without this annotation, a user's own reservation outlives the claim.
                if !volume.is_reserved() {
                    patch["metadata"]["annotations"] = json!({"pv.kubernetes.io/bound-by-controller": "yes"});
                }
                volumes.patch(&volume.name, &parameters(), &Patch::Merge(patch)).await.map(|_| ())
            }
        }
    }

    async fn write_event(&self, write: EventWrite) -> Result<(), kube::Error> {
        let EventWrite { event, repeated } = write;
        let events: Api<Event> =
            Api::namespaced(self.events.clone(), event.metadata.namespace.as_deref().unwrap_or_default());
        if repeated {
            let name = event.metadata.name.as_deref().unwrap_or_default();
            let patch = json!({"count": event.count, "lastTimestamp": event.last_timestamp});
            match events.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await {
                Err(error) if has_code(&error, 404) => {}
                result => return result.map(|_| ()),
            }
        }
        match events.create(&PostParams::default(), &event).await {
            Err(error) if has_code(&error, 409) => Ok(()),
            result => result.map(|_| ()),
        }
    }
}

/// A best-effort report of a scheduling result.
#[derive(Clone, Debug)]
pub enum Report {
    /// A pod condition.
    Condition(ConditionWrite),
    /// An event.
    Event(Box<EventWrite>),
}

impl Report {
    /// Writes it.
    pub async fn write(self, cluster: &impl Cluster) -> Result<(), kube::Error> {
        match self {
            Report::Condition(write) => {
                let Refusal { reason, message } = &write.refusal;
                tracing::debug!(pod = write.name, reason, message, "pod is unschedulable");
                cluster.write_condition(write).await
            }
            Report::Event(write) => cluster.write_event(*write).await,
        }
    }
}
