//! The fields that the hub's rules read, by kind. Copies are made from the JSON, so they keep every other field.

use crate::api::Labels;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, OwnerReference};
use kubus_proto::selector::Selector;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Declares structs whose fields are camelCase in JSON, and may be missing.
macro_rules! views {
    ($($(#[$doc:meta])* $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty,)* })*) => {$(
        #[derive(Clone, Debug, Default, Deserialize)]
        $(#[$doc])*
        #[serde(rename_all = "camelCase", default)]
        pub struct $name { $($(#[$attribute])* pub $field: $type,)* }
    )*};
}

views! {
    Meta {
        name: String,
        namespace: String,
        uid: String,
        resource_version: String,
        generation: i64,
        creation_timestamp: String,
        deletion_timestamp: Option<String>,
        labels: Labels,
        annotations: Labels,
        finalizers: Vec<String>,
        owner_references: Vec<OwnerReference>,
        managed_fields: Vec<Manager>,
    }
    List {
        metadata: Meta,
    }
    /// An entry of `managedFields`.
    #[derive(PartialEq)]
    Manager {
        manager: String,
        fields_v1: Value,
    }
    #[derive(Serialize)]
    Condition {
        r#type: String,
        status: String,
        reason: String,
        message: String,
        last_transition_time: String,
    }
    /// A Deployment, StatefulSet, DaemonSet, ReplicaSet, Job or CronJob.
    Workload {
        spec: WorkloadSpec,
        status: WorkloadStatus,
    }
    WorkloadSpec {
        replicas: Option<i64>,
        selector: LabelSelector,
        template: Template,
        update_strategy: UpdateStrategy,
        volume_claim_templates: Vec<Template>,
        revision_history_limit: Option<usize>,
        suspend: bool,
        paused: bool,
        persistent_volume_claim_retention_policy: Retention,
    }
    Retention {
        when_deleted: String,
        when_scaled: String,
    }
    Template {
        metadata: Meta,
    }
    UpdateStrategy {
        r#type: String,
        rolling_update: RollingUpdate,
    }
    RollingUpdate {
        partition: i64,
    }
    WorkloadStatus {
        observed_generation: i64,
        replicas: i64,
        updated_replicas: i64,
        ready_replicas: i64,
        available_replicas: i64,
        desired_number_scheduled: i64,
        current_number_scheduled: i64,
        updated_number_scheduled: i64,
        number_ready: i64,
        number_available: i64,
        current_replicas: i64,
        current_revision: String,
        update_revision: String,
        /// A Job's number of pods, or a CronJob's list of Jobs.
        active: Value,
        succeeded: i64,
        failed: i64,
        start_time: Option<String>,
        completion_time: Option<String>,
        last_schedule_time: Option<String>,
        last_successful_time: Option<String>,
    }
    Service {
        spec: ServiceSpec,
    }
    ServiceSpec {
        r#type: String,
        selector: Labels,
        #[serde(rename = "clusterIP")]
        cluster_ip: String,
        #[serde(rename = "clusterIPs")]
        cluster_ips: Vec<String>,
        ports: Vec<ServicePort>,
        session_affinity: Option<String>,
        session_affinity_config: Value,
    }
    #[derive(PartialEq, Serialize)]
    ServicePort {
        name: Option<String>,
        protocol: Option<String>,
        app_protocol: Option<String>,
        port: i64,
        target_port: Value,
    }
    ServiceImport {
        status: ImportStatus,
    }
    ImportStatus {
        clusters: Vec<ImportCluster>,
    }
    #[derive(PartialEq, Serialize)]
    ImportCluster {
        cluster: String,
    }
    /// The fields that mean the same in another cluster.
    EndpointSlice {
        address_type: String,
        ports: Value,
        endpoints: Vec<Endpoint>,
    }
    #[derive(Serialize)]
    Endpoint {
        addresses: Vec<String>,
        conditions: Option<EndpointConditions>,
        hostname: Option<String>,
    }
    #[derive(Serialize)]
    EndpointConditions {
        ready: Option<bool>,
        serving: Option<bool>,
        terminating: Option<bool>,
    }
    /// The Secret with a member's token.
    TokenSecret {
        data: Token,
    }
    TokenRequest {
        status: Token,
    }
    Token {
        token: String,
        expiration_timestamp: String,
    }
    AccessReview {
        status: AccessReviewStatus,
    }
    AccessReviewStatus {
        allowed: bool,
    }
    Node {
        spec: NodeSpec,
        status: NodeStatus,
    }
    NodeSpec {
        #[serde(rename = "podCIDRs")]
        pod_cidrs: Vec<String>,
        taints: Vec<Taint>,
    }
    Taint {
        effect: String,
    }
    NodeStatus {
        allocatable: Value,
    }
    /// A RoleBinding or ClusterRoleBinding.
    Binding {
        subjects: Vec<Reference>,
    }
    Reference {
        kind: String,
        name: String,
        namespace: String,
    }
    /// A service account, or a pod spec.
    Identity {
        image_pull_secrets: Vec<Reference>,
    }
    Claim {
        status: ClaimStatus,
    }
    ClaimStatus {
        phase: String,
    }
    Autoscaler {
        spec: AutoscalerSpec,
    }
    AutoscalerSpec {
        scale_target_ref: Reference,
        min_replicas: i64,
        max_replicas: i64,
        metrics: Vec<Metric>,
    }
    Metric {
        resource: Option<ResourceMetric>,
        container_resource: Option<ResourceMetric>,
    }
    ResourceMetric {
        name: String,
        container: Option<String>,
    }
    /// A CustomResourceDefinition.
    Definition {
        spec: DefinitionSpec,
    }
    DefinitionSpec {
        group: String,
        scope: String,
        names: DefinitionNames,
        versions: Vec<DefinitionVersion>,
    }
    DefinitionNames {
        kind: String,
        plural: String,
    }
    DefinitionVersion {
        name: String,
        served: bool,
        storage: bool,
    }
    /// A Pod or its PodMetrics.
    Pod {
        spec: PodSpec,
        containers: Vec<Container>,
    }
    PodSpec {
        node_name: String,
        containers: Vec<Container>,
        init_containers: Vec<Container>,
    }
    Container {
        name: String,
        resources: Resources,
        usage: Value,
    }
    Resources {
        requests: Value,
    }
}

impl Workload {
    pub fn replicas(&self) -> i64 {
        self.spec.replicas.unwrap_or(0)
    }

    pub fn selects(&self, labels: &Labels) -> bool {
        Selector::from_label_selector(&self.spec.selector).is_ok_and(|selector| selector.matches(labels))
    }
}

impl Service {
    pub fn is_headless(&self) -> bool {
        self.spec.cluster_ip == "None"
    }
}
