//! Decodes API objects into their Rust types.
//!
//! A decoder for `Pod` is most of a megabyte of code for each format and each crate that instantiates it. So components decode
//! only MessagePack, through [`decode`], and share the instances that this crate compiles.

mod salvage;

pub use salvage::{fill_condition_times, salvage};

use crate::codec::{self, CodecError};
use k8s_openapi::api::{apps, batch, core, discovery, networking, policy, storage};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Decodes an object from MessagePack.
// rustc reuses an upstream crate's instance of a generic function only if it is never inlined.
#[inline(never)]
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    codec::decode(bytes)
}

/// Decodes an object from a JSON value.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T, CodecError> {
    decode(&codec::encode(value)?)
}

macro_rules! instantiate {
    ($($kind:ty),* $(,)?) => {
        /// Makes this crate compile the decoders that several components use.
        #[doc(hidden)]
        pub static SHARED: &[fn(&[u8]) -> bool] = &[$(|bytes| decode::<$kind>(bytes).is_ok()),*];
    };
}

instantiate!(
    apps::v1::DaemonSet,
    apps::v1::Deployment,
    apps::v1::ReplicaSet,
    apps::v1::StatefulSet,
    core::v1::Namespace,
    core::v1::Node,
    core::v1::PersistentVolume,
    core::v1::PersistentVolumeClaim,
    core::v1::Pod,
    core::v1::PodTemplateSpec,
    core::v1::ReplicationController,
    core::v1::Secret,
    core::v1::Service,
    batch::v1::CronJob,
    batch::v1::Job,
    discovery::v1::EndpointSlice,
    networking::v1::Ingress,
    networking::v1::IngressClass,
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
    storage::v1::StorageClass,
);
