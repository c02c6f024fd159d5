//! Optional string fields that may be unset, but not empty.
//!
//! Objects in storage format 1 can hold such values. They stay writable, and their controllers can still create pods
//! from them.

use super::at::At;
use kubus_schema::causes::Causes;
use serde_json::Value;
use std::collections::HashSet;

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
pub fn validate(kind: &str, new: &Value, old: &Value, causes: &mut Causes) {
    if new["metadata"]["ownerReferences"].is_null() {
        let mut before = HashSet::new();
        find(kind, old, &mut |at| {
            before.insert(at.path.to_string());
        });
        find(kind, new, &mut |at| {
            if !before.contains(&at.path.to_string()) {
                at.invalid("must not be empty; omit the field instead", causes);
            }
        });
    }
}

/// Calls `found` for each empty value.
fn find(kind: &str, object: &Value, found: &mut dyn FnMut(&At<'_>)) {
    for (first, rest) in paths(kind).iter().filter_map(|path| path.split_once('.')) {
        walk(&At::root(object, first), rest, found);
    }
}

fn walk(at: &At<'_>, path: &str, found: &mut dyn FnMut(&At<'_>)) {
    match path.split_once('.') {
        Some(("*", rest)) => at.items().for_each(|item| walk(&item, rest, found)),
        Some((field, rest)) => walk(&at.field(field), rest, found),
        None if at.value[path] == "" => found(&at.field(path)),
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
            let mut causes = Causes::default();
            validate("Pod", new, old, &mut causes);
            assert_eq!(causes.len(), expected, "{new} after {old}");
        }
    }
}
