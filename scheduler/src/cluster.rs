//! The scheduler's writes to the API.

use crate::condition::ConditionWrite;
use crate::plugins::VolumeStep;
use crate::pod::{PREEMPTED_REASON, PodInfo, Refusal};
use crate::recorder::EventWrite;
use crate::volume::SELECTED_NODE;
use k8s_openapi::api::core::v1::{Event, PersistentVolume, PersistentVolumeClaim, Pod};
use kubus_client::election::LEASE_LOST;
use kubus_client::{Api, Bus, BusError, HasMetadata, Patch};
use kubus_proto::binding::{BindingBatch, BindingResults};
use kubus_proto::clock;
use kubus_proto::request::FencingToken;
use kubus_proto::time::timestamp;
use serde::de::IgnoredAny;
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
    fn write_condition(&self, write: ConditionWrite) -> impl Future<Output = Result<(), BusError>> + Send;
    /// Preempts `victim` on behalf of the profile `scheduler`.
    fn evict(&self, victim: &PodInfo, scheduler: &str) -> impl Future<Output = Result<(), BusError>> + Send;
    /// Reserves or requests a volume for one claim of a pod that is assigned to `node`.
    fn prepare_volume(&self, step: &VolumeStep, node: &str) -> impl Future<Output = Result<(), BusError>> + Send;
    /// Writes an event.
    fn write_event(&self, write: EventWrite) -> impl Future<Output = Result<(), BusError>> + Send;
}

/// The API over the bus.
#[derive(Clone)]
pub struct BusCluster {
    bus: Bus,
    /// The same connection without the fencing token.
    events: Bus,
}

impl BusCluster {
    /// Fences all writes except events with the token `holding`.
    pub fn new(bus: &Bus, holding: FencingToken) -> Self {
        Self { bus: bus.with_fencing_token(holding), events: bus.clone() }
    }
}

fn with_field_manager<K>(api: Api<K>) -> Api<K> {
    api.parameter("fieldManager", FIELD_MANAGER)
}

fn has_code(error: &BusError, code: u16) -> bool {
    error.reason().is_some_and(|reason| reason.code() == code)
}

fn has_lost_lease(error: &BusError) -> bool {
    matches!(error, BusError::Api(error) if error.causes.iter().any(|cause| cause.reason == LEASE_LOST))
}

impl Cluster for BusCluster {
    async fn bind(&self, batch: BindingBatch) -> Result<BindingResults, BusError> {
        self.bus.bind(batch).await
    }

    async fn write_condition(&self, mut write: ConditionWrite) -> Result<(), BusError> {
        let pods = Api::<Pod>::namespaced(&self.bus, &write.namespace);
        // The cache does not keep generations. Few pods change before they are scheduled; those are written twice.
        let mut generation = 1;
        for attempt in 1.. {
            let patch = write.patch_for(generation);
            match with_field_manager(pods.clone()).patch_status(&write.name, Patch::Strategic(&patch)).await {
                Ok(pod) if pod.metadata.generation > Some(generation) && attempt < CONDITION_ATTEMPTS => {}
                Err(error) if has_code(&error, 409) && attempt < CONDITION_ATTEMPTS => {}
                Err(error) if !has_code(&error, 404) => return Err(error),
                Ok(_) | Err(_) => return Ok(()),
            }
            let Some(pod) = pods.get_opt(&write.name).await? else { return Ok(()) };
            let same = pod.metadata.uid.as_deref() == Some(&*write.uid) && pod.metadata.deletion_timestamp.is_none();
            let bound = pod.spec.and_then(|spec| spec.node_name).is_some_and(|node| !node.is_empty());
            if !same || bound {
                return Ok(());
            }
            generation = pod.metadata.generation.unwrap_or(generation);
            write.resource_version = pod.metadata.resource_version.unwrap_or_default();
        }
        Ok(())
    }

    async fn evict(&self, victim: &PodInfo, scheduler: &str) -> Result<(), BusError> {
        let pods = Api::<Pod>::namespaced(&self.bus, &victim.traits.namespace).cast::<IgnoredAny>();
        let condition = json!({
            "type": "DisruptionTarget",
            "status": "True",
            "reason": PREEMPTED_REASON,
            "message": format!("{scheduler}: preempting to accommodate a higher priority pod"),
            "lastTransitionTime": timestamp(clock::now()),
        });
        let patch = json!({"metadata": {"uid": &*victim.uid}, "status": {"conditions": [condition]}});
        let told = async {
            with_field_manager(pods.clone()).patch_status(&victim.name, Patch::Strategic(&patch)).await?;
            pods.delete_with_uid(&victim.name, &victim.uid).await
        };
        match told.await {
            Err(error) if has_lost_lease(&error) => Err(error),
            // The victim is already gone, or another pod has its name.
            Err(error) if has_code(&error, 404) || has_code(&error, 409) => Ok(()),
            result => result,
        }
    }

    async fn prepare_volume(&self, step: &VolumeStep, node: &str) -> Result<(), BusError> {
        match step {
            VolumeStep::Make { claim } => {
                let claims = Api::<PersistentVolumeClaim>::namespaced(&self.bus, &claim.namespace).cast::<IgnoredAny>();
                let patch = json!({"metadata": {"uid": &*claim.uid, "resourceVersion": &*claim.resource_version,
                    "annotations": {SELECTED_NODE: node}}});
                with_field_manager(claims).patch(&claim.name, Patch::Merge(&patch)).await.map(|_| ())
            }
            VolumeStep::Keep { volume, claim } => {
                let volumes = Api::<PersistentVolume>::all(&self.bus).cast::<IgnoredAny>();
                let reference = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "uid": &*claim.uid,
                    "namespace": &*claim.namespace, "name": &*claim.name, "resourceVersion": &*claim.resource_version});
                let mut patch = json!({"metadata": {"resourceVersion": &*volume.resource_version},
                    "spec": {"claimRef": reference}});
                // Without this annotation, a user's own reservation outlives the claim.
                if !volume.is_reserved() {
                    patch["metadata"]["annotations"] = json!({"pv.kubernetes.io/bound-by-controller": "yes"});
                }
                with_field_manager(volumes).patch(&volume.name, Patch::Merge(&patch)).await.map(|_| ())
            }
        }
    }

    async fn write_event(&self, write: EventWrite) -> Result<(), BusError> {
        let EventWrite { event, repeated } = write;
        let events = Api::<Event>::namespaced(&self.events, event.namespace()).cast::<IgnoredAny>();
        if repeated {
            let patch = json!({"count": event.count, "lastTimestamp": event.last_timestamp});
            match events.patch(event.name(), Patch::Merge(&patch)).await {
                Err(error) if has_code(&error, 404) => {}
                result => return result.map(|_| ()),
            }
        }
        match events.create(&event).await {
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
    pub async fn write(self, cluster: &impl Cluster) -> Result<(), BusError> {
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
