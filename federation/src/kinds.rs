//! The kinds that the hub reads and writes.

/// In the order in which they are written, so that an object's dependencies exist before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
pub enum Kind {
    Namespace,
    ConfigMap,
    Secret,
    ServiceAccount,
    NetworkPolicy,
    Service,
    Ingress,
    PodDisruptionBudget,
    ServiceExport,
    ServiceImport,
    EndpointSlice,
    Deployment,
    StatefulSet,
    DaemonSet,
    CronJob,
    ReplicaSet,
    ControllerRevision,
    Pod,
    Node,
    MemberCluster,
    PlacementPolicy,
}

use Kind::*;

impl Kind {
    /// What a policy can select. None grants a permission or holds a volume's data.
    pub const PLACEABLE: [Self; 12] = [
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

    /// Its API group, version and resource.
    pub fn resource(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Namespace => ("", "v1", "namespaces"),
            ConfigMap => ("", "v1", "configmaps"),
            Secret => ("", "v1", "secrets"),
            ServiceAccount => ("", "v1", "serviceaccounts"),
            Service => ("", "v1", "services"),
            Pod => ("", "v1", "pods"),
            Node => ("", "v1", "nodes"),
            NetworkPolicy => ("networking.k8s.io", "v1", "networkpolicies"),
            Ingress => ("networking.k8s.io", "v1", "ingresses"),
            PodDisruptionBudget => ("policy", "v1", "poddisruptionbudgets"),
            ServiceExport => ("multicluster.x-k8s.io", "v1alpha1", "serviceexports"),
            ServiceImport => ("multicluster.x-k8s.io", "v1alpha1", "serviceimports"),
            EndpointSlice => ("discovery.k8s.io", "v1", "endpointslices"),
            Deployment => ("apps", "v1", "deployments"),
            StatefulSet => ("apps", "v1", "statefulsets"),
            DaemonSet => ("apps", "v1", "daemonsets"),
            ReplicaSet => ("apps", "v1", "replicasets"),
            ControllerRevision => ("apps", "v1", "controllerrevisions"),
            CronJob => ("batch", "v1", "cronjobs"),
            MemberCluster => ("federation.kubus.io", "v1alpha1", "memberclusters"),
            PlacementPolicy => ("federation.kubus.io", "v1alpha1", "placementpolicies"),
        }
    }

    pub fn api_version(self) -> String {
        let (group, version, _) = self.resource();
        format!("{group}/{version}").trim_start_matches('/').to_owned()
    }

    /// The path of its collection; of all namespaces if `namespace` is empty.
    pub fn path(self, namespace: &str) -> String {
        let (group, _, resource) = self.resource();
        let scope = if namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
        format!("/{}/{}{scope}/{resource}", if group.is_empty() { "api" } else { "apis" }, self.api_version())
    }

    /// Where a workload has its pod spec.
    pub fn pod_spec(self) -> Option<&'static str> {
        match self {
            Deployment | StatefulSet | DaemonSet => Some("/spec/template/spec"),
            CronJob => Some("/spec/jobTemplate/spec/template/spec"),
            _ => None,
        }
    }

    pub fn is_workload(self) -> bool {
        self.pod_spec().is_some()
    }

    pub fn has_replicas(self) -> bool {
        matches!(self, Deployment | StatefulSet)
    }
}
