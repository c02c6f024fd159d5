//! The table of references by name between objects. Federation, `kubus why`, undo, the node authorizer and the
//! dashboard read it.

use Role::{Drawn, Hidden, Informational};
use kubus_proto::KindRow;
use kubus_proto::json::text;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Stands for a pod spec, wherever its kind has one.
pub(crate) const POD: &str = "pod spec";
const CONTAINER: &str = "container";
const CLAIM: &str = "claim spec";
const ROUTES: &str = "HTTPRoute|GRPCRoute|TLSRoute|TCPRoute|UDPRoute";

/// Who follows a row of the table.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// A dependency that the dashboard's graph draws.
    Drawn,
    /// A dependency that would crowd the graph.
    Hidden,
    /// No dependency, so only the graph has it.
    Informational,
}

/// The referring kinds, the path, the kind or part that it leads to, and its role. Spaces separate a path's steps, `|`
/// separates alternatives, and `*` is any field. A step into a list visits each item.
///
/// A node may read the Secrets, ConfigMaps, claims and ServiceAccount that its pods' specs lead to, so those rows must
/// match Kubernetes' `VisitPodSecretNames` and `VisitPodConfigmapNames`.
const TABLE: &[(&str, &str, &str, Role)] = &[
    (POD, "initContainers|containers|ephemeralContainers", CONTAINER, Drawn),
    (POD, "volumes configMap name", "ConfigMap", Drawn),
    (POD, "volumes secret|azureFile secretName", "Secret", Drawn),
    (POD, "volumes projected sources configMap name", "ConfigMap", Drawn),
    (POD, "volumes projected sources secret name", "Secret", Drawn),
    (POD, "volumes * secretRef|nodePublishSecretRef name", "Secret", Drawn),
    (POD, "volumes persistentVolumeClaim claimName", "PersistentVolumeClaim", Drawn),
    (POD, "volumes ephemeral volumeClaimTemplate spec", CLAIM, Hidden),
    (POD, "imagePullSecrets name", "Secret", Drawn),
    (POD, "serviceAccountName", "ServiceAccount", Drawn),
    (POD, "nodeName", "Node", Informational),
    (POD, "priorityClassName", "PriorityClass", Hidden),
    (POD, "runtimeClassName", "RuntimeClass", Hidden),
    (POD, "resourceClaims resourceClaimName", "ResourceClaim", Hidden),
    (POD, "resourceClaims resourceClaimTemplateName", "ResourceClaimTemplate", Hidden),
    (CONTAINER, "envFrom configMapRef name", "ConfigMap", Drawn),
    (CONTAINER, "envFrom secretRef name", "Secret", Drawn),
    (CONTAINER, "env valueFrom configMapKeyRef name", "ConfigMap", Drawn),
    (CONTAINER, "env valueFrom secretKeyRef name", "Secret", Drawn),
    ("StatefulSet", "spec serviceName", "Service", Hidden),
    ("StatefulSet", "spec volumeClaimTemplates spec", CLAIM, Hidden),
    ("PersistentVolumeClaim", "spec", CLAIM, Drawn),
    (CLAIM, "storageClassName", "StorageClass", Drawn),
    (CLAIM, "volumeAttributesClassName", "VolumeAttributesClass", Hidden),
    (CLAIM, "volumeName", "PersistentVolume", Drawn),
    ("PersistentVolume", "spec storageClassName", "StorageClass", Informational),
    ("ServiceAccount", "imagePullSecrets|secrets name", "Secret", Hidden),
    ("RoleBinding", "roleRef name", "Role", Drawn),
    ("RoleBinding|ClusterRoleBinding", "roleRef name", "ClusterRole", Drawn),
    ("RoleBinding|ClusterRoleBinding", "subjects name", "ServiceAccount", Informational),
    ("HorizontalPodAutoscaler", "spec scaleTargetRef name", "Deployment", Drawn),
    ("HorizontalPodAutoscaler", "spec scaleTargetRef name", "StatefulSet", Drawn),
    ("Ingress", "spec tls secretName", "Secret", Drawn),
    ("Ingress", "metadata annotations nginx.ingress.kubernetes.io/auth-secret", "Secret", Hidden),
    ("Ingress", "metadata annotations nginx.ingress.kubernetes.io/auth-tls-secret", "Secret", Hidden),
    ("Ingress", "metadata annotations nginx.ingress.kubernetes.io/proxy-ssl-secret", "Secret", Hidden),
    ("Ingress", "spec ingressClassName", "IngressClass", Hidden),
    ("Ingress", "spec defaultBackend service name", "Service", Drawn),
    ("Ingress", "spec rules http paths backend service name", "Service", Drawn),
    ("Gateway|ListenerSet", "spec listeners tls certificateRefs name", "Secret", Drawn),
    ("BackendTLSPolicy", "spec validation caCertificateRefs name", "ConfigMap", Hidden),
    (ROUTES, "spec rules backendRefs name", "Service", Drawn),
    (
        "MutatingWebhookConfiguration|ValidatingWebhookConfiguration",
        "webhooks clientConfig service name",
        "Service",
        Hidden,
    ),
    ("APIService", "spec service name", "Service", Hidden),
];

/// An object that another one names. It need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// A built-in kind.
    pub kind: &'static str,
    /// The referring object's, unless the reference has its own. Ignore it if the kind has none.
    pub namespace: String,
    /// Never empty.
    pub name: String,
    /// Whether the referring object works without it.
    pub is_optional: bool,
}

impl Reference {
    /// `None` if Kubus does not serve the kind.
    pub fn row(&self) -> Option<&'static KindRow> {
        row(self.kind)
    }
}

fn row(kind: &str) -> Option<&'static KindRow> {
    kubus_proto::KIND_TABLE.iter().copied().find(|row| row.kind == kind)
}

/// What an object of `kind` in `namespace` refers to.
pub fn find(kind: &str, namespace: &str, object: &Value) -> Vec<Reference> {
    let mut found = Vec::new();
    walk(kind, object, &mut |target, holder, name| {
        if holder["kind"].as_str().is_some_and(|kind| kind != target) {
            return;
        }
        let namespace = holder["namespace"].as_str().filter(|name| !name.is_empty()).unwrap_or(namespace);
        let name = name.trim();
        let (namespace, name) = name.split_once('/').unwrap_or((namespace, name));
        let is_optional = holder["optional"] == true;
        found.push(Reference { kind: target, namespace: namespace.into(), name: name.into(), is_optional });
    });
    found.retain(|reference| !reference.name.is_empty());
    found
}

/// Calls `each` with the kind, the holder and the name, exactly as it is written, of every reference in `object`.
pub(crate) fn walk(kind: &str, object: &Value, each: &mut dyn FnMut(&'static str, &Value, &str)) {
    if let Some(template) = row(kind).and_then(|row| row.pod_template_in(object)) {
        walk(POD, &template["spec"], each);
    }
    for (path, target, _) in rows_from(kind).filter(|(.., role)| *role != Informational) {
        visit(object, path, &mut |holder, value| match target {
            CONTAINER | CLAIM => walk(target, value, each),
            _ if text(value).is_empty() => {}
            _ => each(target, holder, text(value)),
        });
    }
}

/// The path, target and role of each row that starts at a kind or part.
fn rows_from(kind: &str) -> impl Iterator<Item = (&'static str, &'static str, Role)> {
    let rows = TABLE.iter().filter(move |(kinds, ..)| kinds.split('|').any(|other| other == kind));
    rows.map(|&(_, path, target, role)| (path, target, role))
}

/// Calls `each` with every value at `path`, and with the object that holds it.
fn visit(holder: &Value, path: &str, each: &mut dyn FnMut(&Value, &Value)) {
    let (step, rest) = path.split_once(' ').unwrap_or((path, ""));
    let fields = holder.as_object().into_iter().flatten();
    for (_, field) in fields.filter(|(name, _)| step == "*" || step.split('|').any(|wanted| wanted == *name)) {
        for value in field.as_array().map_or(std::slice::from_ref(field), Vec::as_slice) {
            if rest.is_empty() { each(holder, value) } else { visit(value, rest, each) }
        }
    }
}

/// A field that the dashboard's graph follows.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Edge {
    /// From the object's root to the name, in the table's notation.
    path: String,
    group: &'static str,
    kind: &'static str,
}

/// The edges of the graph by referring kind. Workloads have none for their templates, since the graph has their pods.
pub fn graph_edges() -> BTreeMap<&'static str, Vec<Edge>> {
    let kinds = TABLE.iter().flat_map(|&(kinds, ..)| kinds.split('|'));
    let kinds = kinds.filter(|kind| ![POD, CONTAINER, CLAIM].contains(kind));
    let mut all: BTreeMap<_, _> = kinds.map(|kind| (kind, edges_from(kind, ""))).collect();
    all.insert("Pod", edges_from(POD, "spec "));
    all
}

/// The edges of a kind, or of a part that is at `prefix`.
fn edges_from(kind: &str, prefix: &str) -> Vec<Edge> {
    let mut edges = Vec::new();
    for (path, target, _) in rows_from(kind).filter(|(.., role)| *role != Hidden) {
        let path = format!("{prefix}{path}");
        match target {
            CONTAINER | CLAIM => edges.extend(edges_from(target, &format!("{path} "))),
            _ => edges.push(Edge { path, group: row(target).map_or("", |row| row.group), kind: target }),
        }
    }
    edges
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn graph_has_whole_paths_and_no_hidden_edges() {
        let all = graph_edges();
        let has = |kind: &str, path: &str| all[kind].iter().any(|edge| edge.path == path);
        assert!(has("Pod", "spec initContainers|containers|ephemeralContainers envFrom secretRef name"));
        assert!(has("Pod", "spec nodeName") && has("PersistentVolumeClaim", "spec volumeName"));
        assert!(!has("Pod", "spec priorityClassName"));
        let class = Edge { path: "spec storageClassName".to_owned(), group: "storage.k8s.io", kind: "StorageClass" };
        assert_eq!(all["PersistentVolume"], [class]);
    }

    #[test]
    fn node_of_a_pod_is_no_dependency() {
        let pod = json!({"spec": {"nodeName": "one", "priorityClassName": "high"}});
        let kinds: Vec<&str> = find("Pod", "a", &pod).iter().map(|reference| reference.kind).collect();
        assert_eq!(kinds, ["PriorityClass"]);
    }
}
