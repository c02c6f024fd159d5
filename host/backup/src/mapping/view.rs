//! The types into which an [`Object`](super::Object) is decoded.

use k8s_openapi::api::admissionregistration::v1::{MutatingWebhookConfiguration, ValidatingWebhookConfiguration};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{
    ConfigMap, LimitRange, Node, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, PodTemplateSpec,
    ReplicationController, ResourceQuota, Secret, Service, ServiceAccount,
};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass, NetworkPolicy};
use k8s_openapi::api::node::v1::RuntimeClass;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_proto::typed;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeSet;

/// A type that [`View`] can hold.
pub trait Viewed {
    fn from_view(view: &View) -> Option<&Self>;
}

macro_rules! views {
    ($($kind:ident),* $(,)?) => {
        #[derive(Clone, Debug)]
        pub enum View {
            $($kind(Box<$kind>),)*
            Other(Box<OtherKind>),
        }

        impl View {
            /// Adds the fields that do not fit their type to `damaged`.
            pub fn decode(builtin_kind: &str, json: &Value, damaged: &mut BTreeSet<String>) -> Self {
                match builtin_kind {
                    $(stringify!($kind) => Self::$kind(Box::new(decode(json, damaged))),)*
                    // A custom kind is free to give these fields another meaning.
                    _ => Self::Other(Box::new(decode(json, &mut BTreeSet::new()))),
                }
            }
        }

        $(impl Viewed for $kind {
            fn from_view(view: &View) -> Option<&Self> {
                match view {
                    View::$kind(object) => Some(object.as_ref()),
                    _ => None,
                }
            }
        })*
    };
}

views!(
    ClusterRole,
    ClusterRoleBinding,
    ConfigMap,
    CronJob,
    CustomResourceDefinition,
    DaemonSet,
    Deployment,
    HorizontalPodAutoscaler,
    Ingress,
    IngressClass,
    Job,
    LimitRange,
    MutatingWebhookConfiguration,
    NetworkPolicy,
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    ReplicaSet,
    ReplicationController,
    ResourceQuota,
    Role,
    RoleBinding,
    RuntimeClass,
    Secret,
    Service,
    ServiceAccount,
    StatefulSet,
    StorageClass,
    ValidatingWebhookConfiguration,
);

impl View {
    pub fn pod_spec(&self) -> Option<&PodSpec> {
        let template = match self {
            Self::Pod(pod) => return pod.spec.as_ref(),
            Self::CronJob(job) => &job.spec.job_template.spec.as_ref()?.template,
            Self::DaemonSet(set) => &set.spec.template,
            Self::Deployment(deployment) => &deployment.spec.template,
            Self::Job(job) => &job.spec.as_ref()?.template,
            Self::ReplicaSet(set) => set.spec.template.as_ref()?,
            Self::ReplicationController(controller) => controller.spec.as_ref()?.template.as_ref()?,
            Self::StatefulSet(set) => &set.spec.template,
            Self::Other(other) => other.spec.template.as_ref()?,
            _ => return None,
        };
        template.spec.as_ref()
    }
}

/// Decodes what fits `K`, and adds the paths of the other fields to `damaged`.
pub fn decode<K: DeserializeOwned + Default>(json: &Value, damaged: &mut BTreeSet<String>) -> K {
    if let Ok(decoded) = typed::from_value(json) {
        return decoded;
    }
    let mut rest = json.clone();
    damaged.extend(typed::salvage(&mut rest, &|value| typed::from_value::<K>(value).is_ok()));
    typed::from_value(&rest).unwrap_or_else(|_| {
        damaged.insert("all of its fields".to_owned());
        K::default()
    })
}

/// Without the schemas, which are large and decide nothing here.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct CustomResourceDefinition {
    pub spec: DefinitionSpec,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct DefinitionSpec {
    pub group: String,
    pub names: DefinitionNames,
    pub versions: Vec<DefinitionVersion>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct DefinitionNames {
    pub kind: String,
    pub plural: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct DefinitionVersion {
    pub name: String,
    pub served: bool,
    pub storage: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct OtherKind {
    pub spec: CustomSpec,
}

/// The fields that have a common meaning in custom resources.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CustomSpec {
    /// A custom workload may have these where a StatefulSet has them.
    pub template: Option<PodTemplateSpec>,
    pub volume_claim_templates: Vec<PersistentVolumeClaim>,
    pub ingress_class_name: Option<String>,
    /// Of a Gateway.
    pub gateway_class_name: Option<String>,
    /// Of a GatewayClass.
    pub controller_name: Option<String>,
    /// Of cert-manager's Certificate.
    pub issuer_ref: Option<KindAndName>,
    /// Of an ExternalSecret.
    pub secret_store_ref: Option<KindAndName>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct KindAndName {
    pub kind: String,
    pub name: String,
}
