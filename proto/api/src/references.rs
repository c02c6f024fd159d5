//! The table of references by name between objects. Federation, `kubus why`, undo and the node authorizer read it.

use kubus_proto::KindRow;
use kubus_proto::json::text;
use serde_json::Value;

/// Stands for a pod spec, wherever its kind has one.
pub(crate) const POD: &str = "pod spec";
const CONTAINER: &str = "container";
const CLAIM: &str = "claim spec";
const ROUTES: &str = "HTTPRoute|GRPCRoute|TLSRoute|TCPRoute|UDPRoute";

/// The referring kinds, the path, and the kind or part that it leads to. Spaces separate a path's steps, `|` separates
/// alternatives, and `*` is any field. A step into a list visits each item.
///
/// A node may read the Secrets, ConfigMaps, claims and ServiceAccount that its pods' specs lead to, so those rows must
/// match Kubernetes' `VisitPodSecretNames` and `VisitPodConfigmapNames`.
const TABLE: &[(&str, &str, &str)] = &[
    (POD, "initContainers|containers|ephemeralContainers", CONTAINER),
    (POD, "volumes configMap name", "ConfigMap"),
    (POD, "volumes secret|azureFile secretName", "Secret"),
    (POD, "volumes projected sources configMap name", "ConfigMap"),
    (POD, "volumes projected sources secret name", "Secret"),
    (POD, "volumes * secretRef|nodePublishSecretRef name", "Secret"),
    (POD, "volumes persistentVolumeClaim claimName", "PersistentVolumeClaim"),
    (POD, "volumes ephemeral volumeClaimTemplate spec", CLAIM),
    (POD, "imagePullSecrets name", "Secret"),
    (POD, "serviceAccountName", "ServiceAccount"),
    (POD, "priorityClassName", "PriorityClass"),
    (POD, "runtimeClassName", "RuntimeClass"),
    (POD, "resourceClaims resourceClaimName", "ResourceClaim"),
    (POD, "resourceClaims resourceClaimTemplateName", "ResourceClaimTemplate"),
    (CONTAINER, "envFrom configMapRef name", "ConfigMap"),
    (CONTAINER, "envFrom secretRef name", "Secret"),
    (CONTAINER, "env valueFrom configMapKeyRef name", "ConfigMap"),
    (CONTAINER, "env valueFrom secretKeyRef name", "Secret"),
    ("StatefulSet", "spec serviceName", "Service"),
    ("StatefulSet", "spec volumeClaimTemplates spec", CLAIM),
    ("PersistentVolumeClaim", "spec", CLAIM),
    (CLAIM, "storageClassName", "StorageClass"),
    (CLAIM, "volumeAttributesClassName", "VolumeAttributesClass"),
    (CLAIM, "volumeName", "PersistentVolume"),
    ("ServiceAccount", "imagePullSecrets|secrets name", "Secret"),
    ("RoleBinding", "roleRef name", "Role"),
    ("RoleBinding|ClusterRoleBinding", "roleRef name", "ClusterRole"),
    ("HorizontalPodAutoscaler", "spec scaleTargetRef name", "Deployment"),
    ("HorizontalPodAutoscaler", "spec scaleTargetRef name", "StatefulSet"),
    ("Ingress", "spec tls secretName", "Secret"),
    ("Ingress", "metadata annotations nginx.ingress.kubernetes.io/auth-secret", "Secret"),
    ("Ingress", "metadata annotations nginx.ingress.kubernetes.io/auth-tls-secret", "Secret"),
    ("Ingress", "metadata annotations nginx.ingress.kubernetes.io/proxy-ssl-secret", "Secret"),
    ("Ingress", "spec ingressClassName", "IngressClass"),
    ("Ingress", "spec defaultBackend service name", "Service"),
    ("Ingress", "spec rules http paths backend service name", "Service"),
    ("Gateway|ListenerSet", "spec listeners tls certificateRefs name", "Secret"),
    ("BackendTLSPolicy", "spec validation caCertificateRefs name", "ConfigMap"),
    (ROUTES, "spec rules backendRefs name", "Service"),
    ("MutatingWebhookConfiguration|ValidatingWebhookConfiguration", "webhooks clientConfig service name", "Service"),
    ("APIService", "spec service name", "Service"),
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
    for &(_, path, target) in TABLE.iter().filter(|(kinds, ..)| kinds.split('|').any(|other| other == kind)) {
        visit(object, path, &mut |holder, value| match target {
            CONTAINER | CLAIM => walk(target, value, each),
            _ if text(value).is_empty() => {}
            _ => each(target, holder, text(value)),
        });
    }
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
