//! The kinds that the hub reads and writes.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

const RBAC: &str = "rbac.authorization.k8s.io";
/// How many other kinds a controller learns before it restarts. Their names are never freed.
const OTHER_KINDS_LIMIT: usize = 1_000;

/// The names of a kind that the hub has no rules for.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Resource {
    pub group: String,
    pub version: String,
    pub plural: String,
    pub kind: String,
    pub namespaced: bool,
}

/// In the order in which they are planned, so that an object's dependencies come before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Namespace,
    ConfigMap,
    Secret,
    PersistentVolumeClaim,
    CustomResourceDefinition,
    ClusterRole,
    Role,
    ClusterRoleBinding,
    RoleBinding,
    ServiceAccount,
    NetworkPolicy,
    Service,
    Ingress,
    PodDisruptionBudget,
    HorizontalPodAutoscaler,
    ServiceExport,
    ServiceImport,
    EndpointSlice,
    Other(&'static Resource),
    Deployment,
    StatefulSet,
    DaemonSet,
    CronJob,
    Job,
    ReplicaSet,
    ControllerRevision,
    Pod,
    Node,
    MemberCluster,
    PlacementPolicy,
}

use Kind::*;

impl Kind {
    /// The kinds whose copies are always mirrored. Members that joined with release 0.3.0 grant only these.
    pub const BASIC: [Self; 12] = [
        ConfigMap,
        Secret,
        ServiceAccount,
        NetworkPolicy,
        Service,
        Ingress,
        PodDisruptionBudget,
        ServiceExport,
        Deployment,
        StatefulSet,
        DaemonSet,
        CronJob,
    ];
    /// The other kinds that `kubus federation join` grants.
    pub const GRANTED: [Self; 5] = [PersistentVolumeClaim, Role, RoleBinding, HorizontalPodAutoscaler, Job];
    /// The kinds that the hub may read only in shared namespaces, so that it watches them in each.
    pub const PRIVATE: [Self; 2] = [ConfigMap, Secret];
    /// The kinds with rules of their own that a member must grant explicitly.
    pub const CLUSTER_WIDE: [Self; 3] = [CustomResourceDefinition, ClusterRole, ClusterRoleBinding];
    /// The built-in kinds that are copied without rules of their own. The rest describe one cluster's own state.
    pub const OTHER_BUILT_IN: [&str; 17] = [
        "APIService",
        "CSIDriver",
        "DeviceClass",
        "IngressClass",
        "LimitRange",
        "MutatingAdmissionPolicy",
        "MutatingAdmissionPolicyBinding",
        "MutatingWebhookConfiguration",
        "PodTemplate",
        "PriorityClass",
        "ResourceClaimTemplate",
        "ResourceQuota",
        "RuntimeClass",
        "StorageClass",
        "ValidatingAdmissionPolicy",
        "ValidatingAdmissionPolicyBinding",
        "ValidatingWebhookConfiguration",
    ];

    /// The kinds with rules of their own that a policy can select.
    pub fn placeable() -> impl Iterator<Item = Self> {
        Self::BASIC.into_iter().chain(Self::GRANTED).chain(Self::CLUSTER_WIDE)
    }

    /// The namespaced kinds that `kubus federation join` lets the hub write.
    pub fn written() -> impl Iterator<Item = Self> {
        Self::BASIC.into_iter().chain(Self::GRANTED).chain([ServiceImport, EndpointSlice])
    }

    pub fn is_private(self) -> bool {
        Self::PRIVATE.contains(&self)
    }

    pub fn is_granted_by_default(self) -> bool {
        matches!(self, Namespace | Pod) || Self::written().any(|kind| kind == self)
    }

    /// `None` beyond [`OTHER_KINDS_LIMIT`].
    pub fn from_resource(resource: &Resource) -> Option<Self> {
        static OTHERS: Mutex<BTreeSet<&'static Resource>> = Mutex::new(BTreeSet::new());
        if let Some(kind) =
            Self::placeable().find(|kind| kind.group() == resource.group && kind.name() == resource.kind)
        {
            return Some(kind);
        }
        let mut others = OTHERS.lock().unwrap_or_else(PoisonError::into_inner);
        if !others.contains(resource) && others.len() < OTHER_KINDS_LIMIT {
            others.insert(Box::leak(Box::new(resource.clone())));
        }
        others.get(resource).map(|resource| Other(resource))
    }

    pub fn from_row(row: &kubus_proto::KindRow) -> Option<Self> {
        let [group, version, plural, kind] = [row.group, row.version, row.plural, row.kind].map(str::to_owned);
        Self::from_resource(&Resource { group, version, plural, kind, namespaced: row.namespaced })
    }

    pub fn to_resource(self) -> Resource {
        let [group, version, plural, kind] = self.names().map(str::to_owned);
        Resource { group, version, plural, kind, namespaced: self.is_namespaced() }
    }

    /// Its API group, version, resource and kind.
    fn names(self) -> [&'static str; 4] {
        match self {
            Namespace => ["", "v1", "namespaces", "Namespace"],
            ConfigMap => ["", "v1", "configmaps", "ConfigMap"],
            Secret => ["", "v1", "secrets", "Secret"],
            PersistentVolumeClaim => ["", "v1", "persistentvolumeclaims", "PersistentVolumeClaim"],
            ServiceAccount => ["", "v1", "serviceaccounts", "ServiceAccount"],
            Service => ["", "v1", "services", "Service"],
            Pod => ["", "v1", "pods", "Pod"],
            Node => ["", "v1", "nodes", "Node"],
            CustomResourceDefinition => {
                ["apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition"]
            }
            ClusterRole => [RBAC, "v1", "clusterroles", "ClusterRole"],
            Role => [RBAC, "v1", "roles", "Role"],
            ClusterRoleBinding => [RBAC, "v1", "clusterrolebindings", "ClusterRoleBinding"],
            RoleBinding => [RBAC, "v1", "rolebindings", "RoleBinding"],
            NetworkPolicy => ["networking.k8s.io", "v1", "networkpolicies", "NetworkPolicy"],
            Ingress => ["networking.k8s.io", "v1", "ingresses", "Ingress"],
            PodDisruptionBudget => ["policy", "v1", "poddisruptionbudgets", "PodDisruptionBudget"],
            HorizontalPodAutoscaler => ["autoscaling", "v2", "horizontalpodautoscalers", "HorizontalPodAutoscaler"],
            ServiceExport => ["multicluster.x-k8s.io", "v1alpha1", "serviceexports", "ServiceExport"],
            ServiceImport => ["multicluster.x-k8s.io", "v1alpha1", "serviceimports", "ServiceImport"],
            EndpointSlice => ["discovery.k8s.io", "v1", "endpointslices", "EndpointSlice"],
            Deployment => ["apps", "v1", "deployments", "Deployment"],
            StatefulSet => ["apps", "v1", "statefulsets", "StatefulSet"],
            DaemonSet => ["apps", "v1", "daemonsets", "DaemonSet"],
            ReplicaSet => ["apps", "v1", "replicasets", "ReplicaSet"],
            ControllerRevision => ["apps", "v1", "controllerrevisions", "ControllerRevision"],
            CronJob => ["batch", "v1", "cronjobs", "CronJob"],
            Job => ["batch", "v1", "jobs", "Job"],
            MemberCluster => ["federation.kubus.io", "v1alpha1", "memberclusters", "MemberCluster"],
            PlacementPolicy => ["federation.kubus.io", "v1alpha1", "placementpolicies", "PlacementPolicy"],
            Other(Resource { group, version, plural, kind, .. }) => [group, version, plural, kind],
        }
    }

    pub fn group(self) -> &'static str {
        self.names()[0]
    }

    pub fn plural(self) -> &'static str {
        self.names()[2]
    }

    pub fn name(self) -> &'static str {
        self.names()[3]
    }

    pub fn api_version(self) -> String {
        let [group, version, ..] = self.names();
        format!("{group}/{version}").trim_start_matches('/').to_owned()
    }

    pub fn is_namespaced(self) -> bool {
        match self {
            Other(resource) => resource.namespaced,
            Namespace | Node | MemberCluster | CustomResourceDefinition | ClusterRole | ClusterRoleBinding => false,
            _ => true,
        }
    }

    /// The path of its collection; of all namespaces if `namespace` is empty.
    pub fn path(self, namespace: &str) -> String {
        let root = if self.group().is_empty() { "api" } else { "apis" };
        let scope = if namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
        format!("/{root}/{}{scope}/{}", self.api_version(), self.plural())
    }

    /// Where a workload has its pod spec.
    pub fn pod_spec(self) -> Option<String> {
        if !self.is_workload() {
            return None;
        }
        kubus_proto::kinds::by_plural(self.group(), self.plural())?.pod_spec_pointer()
    }

    pub fn is_workload(self) -> bool {
        matches!(self, Deployment | StatefulSet | DaemonSet | Job | CronJob)
    }

    pub fn has_replicas(self) -> bool {
        matches!(self, Deployment | StatefulSet)
    }

    /// Whether it keeps pods running, and replaces them in rollouts.
    pub fn has_rollouts(self) -> bool {
        matches!(self, Deployment | StatefulSet | DaemonSet)
    }

    /// Whether one is placed with the objects that need it.
    pub fn is_dependency(self) -> bool {
        self <= ServiceAccount
    }

    /// Whether deleting one destroys data, so that the hub never does.
    pub fn holds_data(self) -> bool {
        matches!(self, PersistentVolumeClaim | CustomResourceDefinition)
    }
}
