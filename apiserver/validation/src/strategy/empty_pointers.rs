//! Optional string fields that may be unset, but not empty.
//!
//! Objects in storage format 1 can hold such values. They stay writable, and their controllers can still create pods
//! from them.

use super::at::At;
use kubus_proto::status::Cause;
use serde_json::Value;

/// Paths by kind; `*` stands for every item of a list.
fn paths(kind: &str) -> &'static [&'static str] {
    match kind {
        "Pod" => &["spec.runtimeClassName"],
        "PodTemplate" => &["template.spec.runtimeClassName"],
        "Job" => &["spec.completionMode", "spec.template.spec.runtimeClassName"],
        "DaemonSet" | "Deployment" | "ReplicaSet" | "ReplicationController" | "StatefulSet" => {
            &["spec.template.spec.runtimeClassName"]
        }
        "CronJob" => &["spec.jobTemplate.spec.completionMode", "spec.jobTemplate.spec.template.spec.runtimeClassName"],
        "EndpointSlice" => &["endpoints.*.hostname", "endpoints.*.nodeName", "ports.*.appProtocol"],
        "Ingress" => &["spec.ingressClassName"],
        "PersistentVolume" => &["spec.volumeAttributesClassName"],
        "ResourceSlice" => &["spec.nodeName"],
        _ => &[],
    }
}

/// Refuses the empty values that `old` did not have. `old` is null on creation.
pub fn validate(kind: &str, new: &Value, old: &Value, causes: &mut Vec<Cause>) {
    if new["metadata"]["ownerReferences"].is_null() {
        let before = find(kind, old);
        causes.extend(find(kind, new).into_iter().filter(|cause| !before.contains(cause)));
    }
}

fn find(kind: &str, object: &Value) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (first, rest) in paths(kind).iter().filter_map(|path| path.split_once('.')) {
        walk(&At::root(object, first), rest, &mut causes);
    }
    causes
}

fn walk(at: &At<'_>, path: &str, causes: &mut Vec<Cause>) {
    match path.split_once('.') {
        Some(("*", rest)) => at.items().for_each(|item| walk(&item, rest, causes)),
        Some((field, rest)) => walk(&at.field(field), rest, causes),
        None if at.value[path] == "" => at.field(path).invalid("must not be empty; omit the field instead", causes),
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_newly_empty_value_is_refused() {
        let pod = json!({"spec": {"runtimeClassName": ""}});
        let owned = json!({"metadata": {"ownerReferences": [{}]}, "spec": pod["spec"]});
        for (new, old, expected) in [(&pod, &Value::Null, 1), (&pod, &pod, 0), (&owned, &Value::Null, 0)] {
            let mut causes = Vec::new();
            validate("Pod", new, old, &mut causes);
            assert_eq!(causes.len(), expected, "{new} after {old}");
        }
    }
}
