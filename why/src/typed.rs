//! Objects of the built-in kinds, as the rules read them. Only kinds that `kubus_proto::typed` compiles belong here.

use crate::object::Object;
use crate::text::message;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1 as apps;
use k8s_openapi::api::autoscaling::v2 as autoscaling;
use k8s_openapi::api::batch::v1 as batch;
use k8s_openapi::api::core::v1;
use k8s_openapi::api::networking::v1 as networking;
use k8s_openapi::api::policy::v1 as policy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::LazyLock;

pub type Labels = BTreeMap<String, String>;

/// An object with its spec and status, which are empty if it has none. It dereferences to the [`Object`].
pub struct Typed<'a, K: Parts> {
    pub object: &'a Object,
    pub whole: &'a K,
    pub spec: &'a K::Spec,
    pub status: &'a K::Status,
}

pub trait Parts: k8s_openapi::Resource + DeserializeOwned + Send + Sync + 'static {
    type Spec: 'static;
    type Status: 'static;
    fn parts(&self) -> (&Self::Spec, &Self::Status);
}

macro_rules! kinds {
    ($($alias:ident = $kind:ty, $spec:ty, $status:ty;)*) => {$(
        pub type $alias<'a> = Typed<'a, $kind>;

        impl Parts for $kind {
            type Spec = $spec;
            type Status = $status;

            fn parts(&self) -> (&$spec, &$status) {
                static EMPTY: LazyLock<($spec, $status)> = LazyLock::new(Default::default);
                // Some kinds require a spec.
                let spec: Option<&$spec> = (&self.spec).into();
                (spec.unwrap_or(&EMPTY.0), self.status.as_ref().unwrap_or(&EMPTY.1))
            }
        }
    )*};
}

kinds! {
    Autoscaler = autoscaling::HorizontalPodAutoscaler, autoscaling::HorizontalPodAutoscalerSpec, autoscaling::HorizontalPodAutoscalerStatus;
    Budget = policy::PodDisruptionBudget, policy::PodDisruptionBudgetSpec, policy::PodDisruptionBudgetStatus;
    Claim = v1::PersistentVolumeClaim, v1::PersistentVolumeClaimSpec, v1::PersistentVolumeClaimStatus;
    CronJob = batch::CronJob, batch::CronJobSpec, batch::CronJobStatus;
    DaemonSet = apps::DaemonSet, apps::DaemonSetSpec, apps::DaemonSetStatus;
    Deployment = apps::Deployment, apps::DeploymentSpec, apps::DeploymentStatus;
    Ingress = networking::Ingress, networking::IngressSpec, networking::IngressStatus;
    Job = batch::Job, batch::JobSpec, batch::JobStatus;
    Node = v1::Node, v1::NodeSpec, v1::NodeStatus;
    Pod = v1::Pod, v1::PodSpec, v1::PodStatus;
    Quota = v1::ResourceQuota, v1::ResourceQuotaSpec, v1::ResourceQuotaStatus;
    ReplicaSet = apps::ReplicaSet, apps::ReplicaSetSpec, apps::ReplicaSetStatus;
    ReplicationController = v1::ReplicationController, v1::ReplicationControllerSpec, v1::ReplicationControllerStatus;
    Service = v1::Service, v1::ServiceSpec, v1::ServiceStatus;
    StatefulSet = apps::StatefulSet, apps::StatefulSetSpec, apps::StatefulSetStatus;
    Volume = v1::PersistentVolume, v1::PersistentVolumeSpec, v1::PersistentVolumeStatus;
}

pub type Policy<'a> = Typed<'a, networking::NetworkPolicy>;

impl Parts for networking::NetworkPolicy {
    type Spec = networking::NetworkPolicySpec;
    type Status = ();

    fn parts(&self) -> (&Self::Spec, &()) {
        static EMPTY: LazyLock<networking::NetworkPolicySpec> = LazyLock::new(Default::default);
        (self.spec.as_ref().unwrap_or(&EMPTY), &())
    }
}

impl<'a, K: Parts> Typed<'a, K> {
    /// `None` for an object of another kind.
    pub fn of(object: &'a Object) -> Option<Self> {
        let whole: &K = (object.kind() == K::KIND).then(|| object.decoded())??;
        let (spec, status) = whole.parts();
        Some(Self { object, whole, spec, status })
    }
}

impl<K: Parts> Clone for Typed<'_, K> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K: Parts> Copy for Typed<'_, K> {}

impl<K: Parts> Deref for Typed<'_, K> {
    type Target = Object;

    fn deref(&self) -> &Object {
        self.object
    }
}

/// An event about an object.
#[derive(Clone, Copy)]
pub struct Event<'a> {
    pub reason: &'a str,
    /// The message, or else the reason.
    pub message: &'a str,
    pub is_warning: bool,
    /// The part of the object, such as `spec.containers{web}`.
    pub field_path: &'a str,
    pub created: Option<Timestamp>,
    pub last_seen: Option<Timestamp>,
}

impl<'a> Event<'a> {
    pub fn of(event: &'a v1::Event) -> Self {
        let (reason, created) = (event.reason.or_empty(), time(&event.metadata.creation_timestamp));
        let in_series = event.series.as_ref().and_then(|series| series.last_observed_time.as_ref()).map(|time| time.0);
        let first = event.event_time.as_ref().map(|time| time.0);
        Self {
            reason,
            message: message(event.message.or_empty(), reason),
            is_warning: event.type_.or_empty() == "Warning",
            field_path: event.involved_object.field_path.or_empty(),
            created,
            last_seen: in_series.or(time(&event.last_timestamp)).or(first).or(created),
        }
    }

    /// The last event with one of these reasons.
    pub fn last(events: &[Self], reasons: &[&str]) -> Option<Self> {
        events.iter().rev().copied().find(|event| reasons.contains(&event.reason))
    }
}

pub fn time(time: &Option<Time>) -> Option<Timestamp> {
    time.as_ref().map(|time| time.0)
}

/// Reads an optional string, list or map for which missing means empty.
pub trait OrEmpty<T: ?Sized> {
    fn or_empty(&self) -> &T;
}

impl OrEmpty<str> for Option<String> {
    fn or_empty(&self) -> &str {
        self.as_deref().unwrap_or_default()
    }
}

impl<T> OrEmpty<[T]> for Option<Vec<T>> {
    fn or_empty(&self) -> &[T] {
        self.as_deref().unwrap_or_default()
    }
}

impl OrEmpty<Labels> for Option<Labels> {
    fn or_empty(&self) -> &Labels {
        static EMPTY: Labels = Labels::new();
        self.as_ref().unwrap_or(&EMPTY)
    }
}
