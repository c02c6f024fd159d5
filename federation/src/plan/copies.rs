//! What a member's copy of a hub's object contains, and which other objects it needs.

use super::placement::Policy;
use crate::api::{HUB, POLICY, REMOVE_WITH_POLICY, Replicas};
use crate::kinds::Kind;
use crate::objects::{Key, Objects};
use kubus_proto::internal::PLACEMENT;
use kubus_proto::internal::collect::CollectByInsert;
use kubus_proto::internal::json::{entries, items};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The ending of the name of a workload's copy on the hub itself.
const HUB_SUFFIX: &str = "-hub";
/// Annotations that describe the hub's object only.
const LOCAL_ANNOTATIONS: [&str; 6] = [
    PLACEMENT,
    POLICY,
    REMOVE_WITH_POLICY,
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "kubectl.kubernetes.io/last-applied-configuration",
];

pub fn key_in(cluster: &str, source: &Key) -> Key {
    Key { name: format!("{}{}", source.name, if cluster == HUB { HUB_SUFFIX } else { "" }), ..source.clone() }
}

pub fn source_of(cluster: &str, copy: &Key) -> Key {
    Key::new(
        copy.kind,
        &copy.namespace,
        copy.name.strip_suffix(HUB_SUFFIX).filter(|_| cluster == HUB).unwrap_or(&copy.name),
    )
}

/// Whether every cluster creates this object itself.
pub fn is_cluster_specific(key: &Key, object: &Value) -> bool {
    match key.kind {
        Kind::ConfigMap => key.name == "kube-root-ca.crt",
        Kind::ServiceAccount => key.name == "default",
        Kind::Service => key.namespace == "default" && key.name == "kubernetes",
        _ => object["type"] == "kubernetes.io/service-account-token",
    }
}

/// The sealed copy, with the policy's overrides for the cluster.
pub fn copy(key: &Key, source: &Value, policy: &Policy<'_>, cluster: &str, id: &str) -> Result<Value, String> {
    let without = |object: &Value, names: &[&str]| -> Map<String, Value> {
        entries(object)
            .filter(|(name, _)| !names.contains(&name.as_str()))
            .map(|(name, own)| (name.clone(), own.clone()))
            .collect_by_insert()
    };
    let mut copy = Value::Object(without(source, &["metadata", "status", "secrets"]));
    let (labels, annotations) = (&source["metadata"]["labels"], &source["metadata"]["annotations"]);
    copy["metadata"] = json!({"labels": without(labels, &[]), "annotations": without(annotations, &LOCAL_ANNOTATIONS)});
    if key.kind == Kind::Service && source["spec"]["clusterIP"] != "None" {
        copy["spec"] = without(&source["spec"], &["clusterIP", "clusterIPs", "ipFamilies"]).into();
    }
    let overrides = policy.spec.overrides.iter().filter(|own| own.clusters.iter().any(|name| name == cluster));
    for own in overrides.filter(|own| own.objects.matches(key, source)) {
        if policy.spec.replicas != Replicas::Duplicate && items(&own.patch).any(|step| step["path"] == "/spec/replicas")
        {
            return Err("an override sets its replicas, but the policy divides them; use weights".to_owned());
        }
        let patch =
            json_patch::Patch::deserialize(&own.patch).map_err(|error| format!("an override is invalid: {error}"))?;
        json_patch::patch(&mut copy, &patch).map_err(|error| format!("an override does not apply: {error}"))?;
    }
    let annotations = &mut copy["metadata"]["annotations"];
    annotations[POLICY] = policy.key.name.as_str().into();
    if policy.spec.remove_on_delete {
        annotations[REMOVE_WITH_POLICY] = "true".into();
    }
    Ok(super::seal(copy, &key_in(cluster, key), id))
}

/// The ConfigMaps, Secrets and service accounts among `objects` that an object refers to.
pub fn references(key: &Key, object: &Value, objects: &Objects) -> Vec<Key> {
    let key_of = |kind, name: &str| Some(Key::new(kind, &key.namespace, name)).filter(|own| objects.contains_key(own));
    let holder = match (key.kind, key.kind.pod_spec()) {
        (Kind::Ingress, _) => {
            return items(&object["spec"]["tls"])
                .filter_map(|own| key_of(Kind::Secret, own["secretName"].as_str()?))
                .collect();
        }
        (Kind::ServiceAccount, _) => object,
        (_, Some(path)) => object.pointer(path).unwrap_or(&Value::Null),
        _ => return Vec::new(),
    };
    // Each string is a candidate, which avoids a walk for every object of the namespace.
    let (mut names, mut rest) = (std::collections::BTreeSet::new(), vec![holder]);
    while let Some(value) = rest.pop() {
        names.extend(value.as_str());
        rest.extend(items(value).chain(entries(value).map(|(_, inner)| inner)));
    }
    let candidates = names
        .into_iter()
        .flat_map(|name| [Kind::ConfigMap, Kind::Secret, Kind::ServiceAccount].map(|kind| key_of(kind, name)));
    candidates
        .flatten()
        .filter(|own| kubus_proto::pod_references::refers(holder, own.kind.resource().2, &own.name))
        .collect()
}
