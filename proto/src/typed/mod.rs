//! Decodes API objects into their Rust types.
//!
//! A decoder for `Pod` is hundreds of kilobytes of code for each deserializer and each crate that instantiates it. So
//! components decode only through this module, and share the instances that this crate compiles.

pub(crate) mod decoder;
mod input;
pub mod msgpack;
mod salvage;

pub use salvage::{fill_condition_times, salvage};

use crate::codec::{self, CodecError};
use k8s_openapi::api::{
    apps, autoscaling, batch, certificates, coordination, core, discovery, networking, policy, rbac, storage,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Decodes an object from MessagePack.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    Ok(msgpack::from_slice(bytes)?)
}

/// Decodes an object from a JSON value.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T, CodecError> {
    decode(&encode(value)?)
}

/// Not generic, so that this crate compiles the encoder for untyped objects, and other crates share it.
#[inline(never)]
fn encode(value: &Value) -> Result<Vec<u8>, CodecError> {
    codec::encode(value)
}

macro_rules! instantiate {
    ($($kind:ty),* $(,)?) => {
        /// Makes this crate compile the decoders that several components use.
        pub static SHARED: &[fn(&[u8]) -> bool] = &[$(|bytes| decode::<$kind>(bytes).is_ok()),*];
    };
}

instantiate!(
    apps::v1::DaemonSet,
    apps::v1::Deployment,
    apps::v1::ReplicaSet,
    apps::v1::StatefulSet,
    autoscaling::v2::HorizontalPodAutoscaler,
    certificates::v1::CertificateSigningRequest,
    coordination::v1::Lease,
    core::v1::ConfigMap,
    core::v1::Endpoints,
    core::v1::Event,
    core::v1::LimitRange,
    core::v1::Namespace,
    core::v1::Node,
    core::v1::PersistentVolume,
    core::v1::PersistentVolumeClaim,
    core::v1::Pod,
    core::v1::PodTemplate,
    core::v1::PodTemplateSpec,
    core::v1::ReplicationController,
    core::v1::ResourceQuota,
    core::v1::Secret,
    core::v1::Service,
    core::v1::ServiceAccount,
    batch::v1::CronJob,
    batch::v1::Job,
    discovery::v1::EndpointSlice,
    networking::v1::Ingress,
    networking::v1::IngressClass,
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
    rbac::v1::ClusterRole,
    storage::v1::CSIDriver,
    storage::v1::CSINode,
    storage::v1::StorageClass,
    storage::v1::VolumeAttachment,
);
