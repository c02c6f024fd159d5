//! Preparation and validation for the `ephemeralcontainers` and `resize` subresources of a pod.
//! <https://kubernetes.io/docs/tasks/configure-pod-container/resize-container-resources/>

use super::path::FieldPath;
use super::pod_spec::{default_pod_requests, differences, qos_class, validate_pod_budget};
use super::prepare::take_over;
use kubus_proto::json::entries;
use kubus_proto::static_pod::is_mirror;
use kubus_schema::causes::{Causes, forbidden, invalid};
use serde_json::{Value, json};
use std::collections::HashMap;

/// What may be resized while a container runs.
const RESIZABLE: [&str; 2] = ["cpu", "memory"];
/// How Kubernetes writes the path of an error that concerns the whole object.
const NO_FIELD: &str = "[]";
/// Lists of containers that can be resized.
const LISTS: [&str; 2] = ["containers", "initContainers"];

fn named<'a>(pod: &'a Value, list: &str) -> Vec<(&'a str, &'a Value)> {
    let all = pod["spec"][list].as_array().into_iter().flatten();
    all.map(|container| (container["name"].as_str().unwrap_or_default(), container)).collect()
}

/// Restores everything but the ephemeral containers from `old`.
pub fn prepare_ephemeral(new: &mut Value, old: &Value) {
    let list = new["spec"]["ephemeralContainers"].take();
    new.clone_from(old);
    if let Some(spec) = new.get_mut("spec").and_then(Value::as_object_mut) {
        match list {
            Value::Null => spec.remove("ephemeralContainers"),
            list => spec.insert("ephemeralContainers".to_owned(), list),
        };
    }
}

/// Ephemeral containers can be added, but not removed or changed.
pub fn ephemeral_rules(new: &Value, old: &Value, causes: &mut Causes) {
    let path = FieldPath::root("spec");
    let path = path.field("ephemeralContainers");
    // Reversed, so that the first of two with one name counts.
    let after: HashMap<&str, &Value> = named(new, "ephemeralContainers").into_iter().rev().collect();
    for (name, before) in named(old, "ephemeralContainers") {
        match after.get(name) {
            None => {
                causes.push(forbidden(path, format!("existing ephemeral containers {name:?} may not be removed\n")));
            }
            Some(now) if *now != before => {
                let mut lines = Vec::new();
                differences("", before, now, &mut lines);
                let changes = lines.join("\n");
                let detail = format!("existing ephemeral containers {name:?} may not be changed\n{changes}");
                causes.push(forbidden(path, detail));
            }
            Some(_) => {}
        }
    }
}

/// Restores everything but the `resources` of the pod and its containers, and their `resizePolicy`, from `old`.
pub fn prepare_resize(new: &mut Value, old: &Value) {
    let sent = std::mem::replace(new, old.clone());
    take_over(&mut new["spec"], &sent["spec"], "resources");
    for list in LISTS {
        let wanted = named(&sent, list);
        if !wanted.iter().map(|(name, _)| name).eq(named(old, list).iter().map(|(name, _)| name)) {
            // Copied so that validation rejects the change instead of silently dropping it.
            take_over(&mut new["spec"], &sent["spec"], list);
            continue;
        }
        let containers = new["spec"].get_mut(list).and_then(Value::as_array_mut);
        for (container, (_, from)) in containers.into_iter().flatten().zip(wanted) {
            for key in ["resources", "resizePolicy"] {
                take_over(container, from, key);
            }
        }
    }
    if new["spec"]["resources"] != old["spec"]["resources"] {
        default_pod_requests(&mut new["spec"]);
    }
}

/// Only CPU and memory may change, no request or limit may be removed, and the containers and the QoS class must stay.
pub fn resize_rules(new: &Value, old: &Value, causes: &mut Causes) {
    if is_mirror(old) {
        return causes.push(forbidden(NO_FIELD, "static pods cannot be resized"));
    }
    if old["spec"]["os"]["name"] == "windows" {
        return causes.push(forbidden(NO_FIELD, "windows pods cannot be resized"));
    }
    let spec = FieldPath::root("spec");
    let class = qos_class(&new["spec"]);
    if old["status"]["qosClass"].as_str().unwrap_or_else(|| qos_class(&old["spec"])) != class {
        causes.push(invalid(spec, class, "Pod QOS Class may not change as a result of resizing"));
    }
    validate_pod_budget(&new["spec"], causes);
    validate_kept(&new["spec"], &old["spec"], "pod-level resource", &spec, causes);
    if fixed(&new["spec"]) != fixed(&old["spec"]) {
        causes.push(forbidden(spec, "only cpu and memory resources are mutable at pod-level"));
    }
    for list in LISTS {
        let path = spec.field(list);
        let wanted = named(new, list);
        let stored = named(old, list);
        if wanted.len() != stored.len() {
            causes.push(forbidden(path, format!("{list} may not be added or removed on resize")));
            continue;
        }
        for (i, ((name, now), (old_name, before))) in wanted.into_iter().zip(stored).enumerate() {
            let path = path.index(i);
            if name != old_name {
                causes.push(forbidden(path.field("name"), format!("{list} may not be renamed or reordered on resize")));
                continue;
            }
            validate_kept(now, before, "resource", &path, causes);
            if fixed(now) != fixed(before) {
                causes.push(forbidden(spec, "only cpu and memory resources are mutable"));
            }
        }
    }
}

/// A container or a pod spec keeps each request and limit that it had.
fn validate_kept(now: &Value, before: &Value, subject: &str, path: &FieldPath<'_>, causes: &mut Causes) {
    for kind in ["limits", "requests"] {
        if entries(&before["resources"][kind]).any(|(name, _)| now["resources"][kind][name].is_null()) {
            causes.push(forbidden(path.field("resources").field(kind), format!("{subject} {kind} cannot be removed")));
        }
    }
}

/// The resources of a container or a pod spec without what may be resized.
fn fixed(container: &Value) -> Value {
    let mut resources = container.get("resources").cloned().unwrap_or_else(|| json!({}));
    for kind in ["limits", "requests"] {
        if let Some(amounts) = resources.get_mut(kind).and_then(Value::as_object_mut) {
            amounts.retain(|name, _| !RESIZABLE.contains(&name.as_str()));
            if amounts.is_empty() {
                resources[kind] = json!(null);
            }
        }
    }
    super::workload::without_empties(&resources)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::status::Cause;

    fn fields(causes: &[Cause]) -> Vec<&str> {
        causes.iter().map(|cause| cause.field.as_str()).collect()
    }

    #[test]
    fn ephemeral_containers_can_only_be_added() {
        let pod = |names: &[&str], image: &str| {
            let all: Vec<Value> = names.iter().map(|name| json!({"name": name, "image": "x"})).collect();
            json!({"spec": {"containers": [{"name": "c", "image": image}], "ephemeralContainers": all}})
        };
        let old = pod(&["a"], "x");
        let mut changed = pod(&["a"], "x");
        changed["spec"]["ephemeralContainers"][0]["image"] = json!("y");
        for (new, expected) in
            [(pod(&["a", "b"], "x"), 0), (pod(&["b"], "x"), 1), (json!({"spec": {}}), 1), (changed, 1)]
        {
            let mut prepared = new.clone();
            prepare_ephemeral(&mut prepared, &old);
            let mut causes = Causes::default();
            ephemeral_rules(&prepared, &old, &mut causes);
            assert_eq!(causes.len(), expected, "{new}");
        }
        let mut new = pod(&["a"], "other");
        prepare_ephemeral(&mut new, &old);
        assert_eq!(new, old);
    }

    #[test]
    fn only_cpu_and_memory_are_resized() {
        let pod = |requests: Value, limits: Value| {
            let resources = json!({"requests": requests, "limits": limits});
            json!({"spec": {"containers": [{"name": "c", "image": "x", "resources": resources}]}})
        };
        let mut old = pod(json!({"cpu": "1", "example.com/x": "1"}), json!({"example.com/x": "1"}));
        old["status"] = json!({"qosClass": "Burstable"});
        for (new, expected) in [
            (pod(json!({"cpu": "2", "example.com/x": "1"}), json!({"example.com/x": "1"})), vec![]),
            (
                pod(json!({"example.com/x": "1"}), json!({"example.com/x": "1"})),
                vec!["spec", "spec.containers[0].resources.requests"],
            ),
            (pod(json!({"cpu": "1", "example.com/x": "2"}), json!({"example.com/x": "2"})), vec!["spec"]),
        ] {
            let mut prepared = new.clone();
            prepared["spec"]["containers"][0]["image"] = json!("y");
            prepare_resize(&mut prepared, &old);
            assert_eq!(prepared["spec"]["containers"][0]["image"], "x");
            let mut causes = Causes::default();
            resize_rules(&prepared, &old, &mut causes);
            assert_eq!(fields(&causes), expected, "{new}");
        }
    }
}
