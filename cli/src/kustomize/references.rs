//! The fields in which objects reference others by name.

/// How a reference is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// The name alone, of an object in the same namespace.
    Name,
    /// A map of `kind` and `name`.
    Kinded,
    /// A map of `name` and `namespace`, and perhaps `kind`.
    Placed,
}

/// A field that names an object.
pub(super) struct Reference {
    /// Kinds it may name.
    pub(super) to: &'static [&'static str],
    /// Where it stands, as [`super::path::visit`] reads it.
    pub(super) path: String,
    pub(super) form: Form,
}

/// Where a kind has the spec of its pods.
const POD_SPECS: [(&str, &str); 9] = [
    ("CronJob", "spec/jobTemplate/spec/template/spec"),
    ("DaemonSet", "spec/template/spec"),
    ("Deployment", "spec/template/spec"),
    ("Job", "spec/template/spec"),
    ("Pod", "spec"),
    ("PodTemplate", "template/spec"),
    ("ReplicaSet", "spec/template/spec"),
    ("ReplicationController", "spec/template/spec"),
    ("StatefulSet", "spec/template/spec"),
];

/// The lists of containers in a pod's spec.
const CONTAINERS: [&str; 3] = ["containers[]", "ephemeralContainers[]", "initContainers[]"];

/// References of a container.
const IN_CONTAINERS: [(&[&str], &str); 4] = [
    (&["ConfigMap"], "env[]/valueFrom/configMapKeyRef/name"),
    (&["ConfigMap"], "envFrom[]/configMapRef/name"),
    (&["Secret"], "env[]/valueFrom/secretKeyRef/name"),
    (&["Secret"], "envFrom[]/secretRef/name"),
];

/// References of a pod's spec outside of its containers.
const IN_PODS: [(&[&str], &str); 14] = [
    (&["ConfigMap"], "volumes[]/configMap/name"),
    (&["ConfigMap"], "volumes[]/projected/sources[]/configMap/name"),
    (&["PersistentVolumeClaim"], "volumes[]/persistentVolumeClaim/claimName"),
    (&["PriorityClass"], "priorityClassName"),
    (&["Secret"], "imagePullSecrets[]/name"),
    (&["Secret"], "volumes[]/azureFile/secretName"),
    (&["Secret"], "volumes[]/cephfs/secretRef/name"),
    (&["Secret"], "volumes[]/csi/nodePublishSecretRef/name"),
    (&["Secret"], "volumes[]/iscsi/secretRef/name"),
    (&["Secret"], "volumes[]/projected/sources[]/secret/name"),
    (&["Secret"], "volumes[]/rbd/secretRef/name"),
    (&["Secret"], "volumes[]/secret/secretName"),
    (&["ServiceAccount"], "serviceAccount"),
    (&["ServiceAccount"], "serviceAccountName"),
];

/// References of other kinds: the referring kind, the referenced kinds, the path and the form.
const ELSEWHERE: [(&str, &[&str], &str, Form); 26] = [
    ("APIService", &["Service"], "spec/service", Form::Placed),
    ("ClusterRole", &["ConfigMap", "Secret"], "rules[]/resourceNames[]", Form::Name),
    ("ClusterRoleBinding", &[], "roleRef", Form::Kinded),
    ("ClusterRoleBinding", &["ServiceAccount"], "subjects[]", Form::Placed),
    ("CustomResourceDefinition", &["Service"], "spec/conversion/webhook/clientConfig/service", Form::Placed),
    ("HorizontalPodAutoscaler", &[], "spec/scaleTargetRef", Form::Kinded),
    ("Ingress", &["IngressClass"], "spec/ingressClassName", Form::Name),
    ("Ingress", &["Secret"], "spec/tls[]/secretName", Form::Name),
    ("Ingress", &["Service"], "spec/backend/serviceName", Form::Name),
    ("Ingress", &["Service"], "spec/defaultBackend/service/name", Form::Name),
    ("Ingress", &["Service"], "spec/rules[]/http/paths[]/backend/service/name", Form::Name),
    ("Ingress", &["Service"], "spec/rules[]/http/paths[]/backend/serviceName", Form::Name),
    ("MutatingWebhookConfiguration", &["Service"], "webhooks[]/clientConfig/service", Form::Placed),
    ("PersistentVolume", &["PersistentVolumeClaim"], "spec/claimRef", Form::Placed),
    ("PersistentVolume", &["StorageClass"], "spec/storageClassName", Form::Name),
    ("PersistentVolumeClaim", &["PersistentVolume"], "spec/volumeName", Form::Name),
    ("PersistentVolumeClaim", &["StorageClass"], "spec/storageClassName", Form::Name),
    ("Role", &["ConfigMap", "Secret"], "rules[]/resourceNames[]", Form::Name),
    ("RoleBinding", &[], "roleRef", Form::Kinded),
    ("RoleBinding", &["ServiceAccount"], "subjects[]", Form::Placed),
    ("ServiceAccount", &["Secret"], "imagePullSecrets[]/name", Form::Name),
    ("ServiceAccount", &["Secret"], "secrets[]/name", Form::Name),
    ("StatefulSet", &["Service"], "spec/serviceName", Form::Name),
    ("StatefulSet", &["StorageClass"], "spec/volumeClaimTemplates[]/spec/storageClassName", Form::Name),
    ("ValidatingAdmissionPolicyBinding", &["ValidatingAdmissionPolicy"], "spec/policyName", Form::Name),
    ("ValidatingWebhookConfiguration", &["Service"], "webhooks[]/clientConfig/service", Form::Placed),
];

/// The references that objects of a kind may hold.
pub(super) fn of(kind: &str) -> Vec<Reference> {
    let mut all = Vec::new();
    if let Some((_, spec)) = POD_SPECS.iter().find(|(owner, _)| *owner == kind) {
        let name = |to: &'static [&'static str], path: String| Reference { to, path, form: Form::Name };
        all.extend(IN_PODS.iter().map(|(to, path)| name(to, format!("{spec}/{path}"))));
        for list in CONTAINERS {
            all.extend(IN_CONTAINERS.iter().map(|(to, path)| name(to, format!("{spec}/{list}/{path}"))));
        }
    }
    let of_kind = ELSEWHERE.iter().filter(|(from, ..)| *from == kind);
    all.extend(of_kind.map(|(_, to, path, form)| Reference { to, path: (*path).to_owned(), form: *form }));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::KIND_TABLE;

    #[test]
    fn references_are_of_kinds_that_there_are() {
        let is_kind = |kind: &str| KIND_TABLE.iter().any(|row| row.kind == kind);
        let owners = POD_SPECS.iter().map(|(kind, _)| *kind).chain(ELSEWHERE.iter().map(|(kind, ..)| *kind));
        for owner in owners {
            assert!(is_kind(owner), "{owner}");
            for reference in of(owner) {
                assert!(reference.to.iter().all(|kind| is_kind(kind)), "{}", reference.path);
                assert_eq!(reference.to.is_empty(), reference.form == Form::Kinded, "{}", reference.path);
            }
        }
    }
}
