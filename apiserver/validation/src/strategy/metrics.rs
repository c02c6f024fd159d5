//! The NodeMetrics and PodMetrics strategies. Both kinds are computed on request and never stored.
//! <https://kubernetes.io/docs/reference/external-api/metrics.v1beta1/>

use super::{PLAIN, Strategy, schema_of};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::{ClusterResourceScope, NamespaceResourceScope, Resource};
use kubus_proto::kinds::{node_metrics, pod_metrics};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Strategy of NodeMetrics.
pub static NODE: Strategy = Strategy { row: &node_metrics::ROW, schema: schema_of!(NodeMetrics), ..PLAIN };
/// Strategy of PodMetrics.
pub static POD: Strategy = Strategy { row: &pod_metrics::ROW, schema: schema_of!(PodMetrics), ..PLAIN };

/// Stands in for the schema of a Kubernetes type, which a release does not compile. A generator that already has the real
/// schema under this name refers to that.
macro_rules! stand_in {
    ($stand_in:ident, $name:literal, $json_type:literal) => {
        enum $stand_in {}

        impl JsonSchema for $stand_in {
            fn schema_name() -> Cow<'static, str> {
                $name.into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({"type": $json_type})
            }
        }
    };
}

stand_in!(ObjectMetaSchema, "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta", "object");
stand_in!(TimeSchema, "io.k8s.apimachinery.pkg.apis.meta.v1.Time", "string");
stand_in!(QuantitySchema, "io.k8s.apimachinery.pkg.api.resource.Quantity", "string");

/// NodeMetrics sets resource usage metrics of a node.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "io.k8s.metrics.pkg.apis.metrics.v1beta1.NodeMetrics")]
#[serde(rename_all = "camelCase")]
#[allow(dead_code, reason = "only its shape is of use")]
pub struct NodeMetrics {
    api_version: Option<String>,
    kind: Option<String>,
    /// Standard object's metadata.
    #[schemars(with = "ObjectMetaSchema")]
    metadata: ObjectMeta,
    /// The end of the interval in which the metrics were collected.
    #[schemars(with = "TimeSchema")]
    timestamp: Time,
    /// The length of the interval in which the metrics were collected.
    window: String,
    /// The memory usage is the memory working set.
    #[schemars(with = "BTreeMap<String, QuantitySchema>")]
    usage: BTreeMap<String, Quantity>,
}

/// PodMetrics sets resource usage metrics of a pod.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "io.k8s.metrics.pkg.apis.metrics.v1beta1.PodMetrics")]
#[serde(rename_all = "camelCase")]
#[allow(dead_code, reason = "only its shape is of use")]
pub struct PodMetrics {
    api_version: Option<String>,
    kind: Option<String>,
    /// Standard object's metadata.
    #[schemars(with = "ObjectMetaSchema")]
    metadata: ObjectMeta,
    /// The end of the interval in which the metrics were collected.
    #[schemars(with = "TimeSchema")]
    timestamp: Time,
    /// The length of the interval in which the metrics were collected.
    window: String,
    /// Metrics for all containers are collected within the same time window.
    containers: Vec<ContainerMetrics>,
}

/// ContainerMetrics sets resource usage metrics of a container.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "io.k8s.metrics.pkg.apis.metrics.v1beta1.ContainerMetrics")]
#[allow(dead_code, reason = "only its shape is of use")]
pub struct ContainerMetrics {
    /// Container name corresponding to the one from pod.spec.containers.
    name: String,
    /// The memory usage is the memory working set.
    #[schemars(with = "BTreeMap<String, QuantitySchema>")]
    usage: BTreeMap<String, Quantity>,
}

impl Resource for NodeMetrics {
    const API_VERSION: &'static str = "metrics.k8s.io/v1beta1";
    const GROUP: &'static str = "metrics.k8s.io";
    const KIND: &'static str = "NodeMetrics";
    const VERSION: &'static str = "v1beta1";
    const URL_PATH_SEGMENT: &'static str = "nodes";
    type Scope = ClusterResourceScope;
}

impl Resource for PodMetrics {
    const API_VERSION: &'static str = "metrics.k8s.io/v1beta1";
    const GROUP: &'static str = "metrics.k8s.io";
    const KIND: &'static str = "PodMetrics";
    const VERSION: &'static str = "v1beta1";
    const URL_PATH_SEGMENT: &'static str = "pods";
    type Scope = NamespaceResourceScope;
}
