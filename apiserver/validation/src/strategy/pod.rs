//! The Pod strategy.
//! <https://kubernetes.io/docs/concepts/workloads/pods/>

use super::metadata::{check, typed};
use super::path::FieldPath;
use super::pod_spec::{
    default_pod_only, default_pod_requests, default_pod_spec, qos_class, validate_images_of_pod, validate_pod_budget,
    validate_pod_spec, validate_pod_update,
};
use super::{PLAIN, Strategy, prepare, schema_of, warnings};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kubus_proto::defaulting::put_empty;
use kubus_proto::static_pod::MIRROR;
use kubus_schema::causes::{Causes, forbidden, invalid};
use serde_json::{Value, json};

/// Strategy of Pod.
pub static STRATEGY: Strategy = Strategy {
    row: &kubus_proto::kinds::pod::ROW,
    schema: schema_of!(Pod),
    defaults,
    prepare_create,
    prepare_update: prepare::keep_status,
    prepare_status: |new, old| {
        prepare::status_with(new, old, "qosClass", old["status"]["qosClass"].as_str().unwrap_or_default());
        // Old kubelets sent corrupt owner references, which would make the garbage collector delete the pod.
        prepare::take_over_metadata(new, old, "ownerReferences");
    },
    spec_changed: prepare::spec_differs,
    rules: |pod, causes| check(pod, causes, validate_pod),
    create_rules: validate_new_pod,
    update_rules,
    status_rules: super::conditions::validate_types,
    warnings: |pod| {
        let mut all = warnings::of_pods_name(pod, "the Pod's hostname");
        warnings::of_pod_spec(&pod["spec"], &FieldPath::root("spec"), &mut all);
        all
    },
    ..PLAIN
};

fn defaults(pod: &mut Value) {
    if let Some(pod) = pod.as_object_mut() {
        put_empty(pod, "spec");
    }
    if let Some(spec) = pod.get_mut("spec") {
        default_pod_spec(spec);
        default_pod_only(spec);
        if let Some(seconds) = spec.get_mut("terminationGracePeriodSeconds")
            && seconds.as_i64().is_some_and(i64::is_negative)
        {
            *seconds = json!(1);
        }
    }
}

fn prepare_create(pod: &mut Value) {
    pod.get_mut("spec").into_iter().for_each(default_pod_requests);
    let mut status = json!({"phase": "Pending", "qosClass": qos_class(&pod["spec"])});
    if pod["spec"]["schedulingGates"].as_array().is_some_and(|gates| !gates.is_empty()) {
        status["conditions"] = json!([{"type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates"}]);
    }
    prepare::first_generation(pod, status);
}

fn validate_pod(pod: &Pod, causes: &mut Causes) {
    let none = PodSpec::default();
    let spec = pod.spec.as_ref().unwrap_or(&none);
    validate_spec_of_pod(spec, &FieldPath::root("spec"), causes);
    // A mirror pod represents a static pod that is already on a node.
    if let Some(hash) = pod.metadata.annotations.as_ref().and_then(|annotations| annotations.get(MIRROR))
        && spec.node_name.as_ref().is_none_or(String::is_empty)
    {
        let path = FieldPath::root("metadata");
        let detail = "must set spec.nodeName if mirror pod annotation is set";
        causes.push(invalid(path.field("annotations").key(MIRROR), hash.as_str(), detail));
    }
}

/// Reads the JSON directly, because decoding a typed Pod costs as much as all other validation.
fn validate_new_pod(pod: &Value, causes: &mut Causes) {
    let (path, spec) = (FieldPath::root("spec"), &pod["spec"]);
    validate_pod_budget(spec, causes);
    let has_any = |list: &str| spec[list].as_array().is_some_and(|items| !items.is_empty());
    if has_any("ephemeralContainers") {
        causes.push(forbidden(path.field("ephemeralContainers"), "cannot be set on create"));
    }
    if has_any("schedulingGates") && spec["nodeName"].as_str().is_some_and(|name| !name.is_empty()) {
        let detail = "cannot be set until all schedulingGates have been cleared";
        causes.push(forbidden(path.field("nodeName"), detail));
    }
}

/// Validates a pod's spec, including the rules that do not apply to templates.
fn validate_spec_of_pod(spec: &PodSpec, path: &FieldPath<'_>, causes: &mut Causes) {
    validate_pod_spec(spec, path, causes);
    if spec.service_account_name.as_ref().is_none_or(String::is_empty) {
        for (i, volume) in spec.volumes.iter().flatten().enumerate() {
            let sources = volume.projected.iter().flat_map(|p| p.sources.iter().flatten()).enumerate();
            for (j, _) in sources.filter(|(_, source)| source.service_account_token.is_some()) {
                let (volumes, detail) =
                    (path.field("volumes"), "must not be specified when serviceAccountName is not set");
                let path = volumes.index(i);
                let path = path.field("projected");
                causes.push(forbidden(path.field("sources").index(j).field("serviceAccountToken"), detail));
            }
        }
    }
    validate_images_of_pod(&spec.containers, &path.field("containers"), causes);
    let inits = spec.init_containers.as_deref().unwrap_or_default();
    validate_images_of_pod(inits, &path.field("initContainers"), causes);
}

fn update_rules(new: &Value, old: &Value, causes: &mut Causes) {
    let [is, was] = [new, old].map(|pod| &pod["metadata"]["annotations"][MIRROR]);
    if is != was {
        let detail = if was.is_null() { "may not add" } else { "may not remove or update" };
        let path = FieldPath::root("metadata");
        causes.push(forbidden(path.field("annotations").key(MIRROR), format!("{detail} mirror pod annotation")));
    }
    let (Some(new), Some(old)) = (typed::<Pod>(new, causes), typed::<Pod>(old, causes)) else { return };
    validate_pod_update(&new.spec.unwrap_or_default(), &old.spec.unwrap_or_default(), causes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gated_pod_has_a_condition_and_no_node() {
        let mut pod = json!({"metadata": {"name": "a", "namespace": "b"}, "spec": {"nodeName": "n",
            "schedulingGates": [{"name": "a.b/c"}], "containers": [{"name": "c", "image": " x"}]}, "status": {"phase": "Running"}});
        STRATEGY.default(&mut pod);
        prepare_create(&mut pod);
        assert_eq!(pod["status"]["conditions"][0]["reason"], "SchedulingGated");
        assert_eq!((&pod["status"]["phase"], &pod["metadata"]["generation"]), (&json!("Pending"), &json!(1)));
        let fields: Vec<String> = STRATEGY.validate(&pod).into_iter().map(|cause| cause.field).collect();
        assert_eq!(fields, ["spec.containers[0].image", "spec.nodeName"]);
    }

    #[test]
    fn a_mirror_pod_needs_a_node_and_keeps_its_annotation() {
        let pod = |annotations: Value, node: &str| {
            let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "x"}]});
            let mut pod =
                json!({"metadata": {"name": "a", "namespace": "b", "annotations": annotations}, "spec": spec});
            STRATEGY.default(&mut pod);
            pod
        };
        let (plain, mirror) = (pod(json!({}), "n"), pod(json!({MIRROR: "x"}), "n"));
        assert_eq!(STRATEGY.validate(&mirror), []);
        let field = format!("metadata.annotations[{MIRROR}]");
        assert_eq!(STRATEGY.validate(&pod(json!({MIRROR: "x"}), ""))[0].field, field);
        for (new, old) in [(&plain, &mirror), (&mirror, &plain), (&pod(json!({MIRROR: "y"}), "n"), &mirror)] {
            assert_eq!(STRATEGY.validate_update(new, old)[0].field, field);
        }
    }

    #[test]
    fn a_label_may_change_and_a_command_may_not() {
        let mut old = json!({"metadata": {"name": "a", "namespace": "b", "uid": "u"},
            "spec": {"containers": [{"name": "c", "image": "x"}]}});
        STRATEGY.default(&mut old);
        prepare_create(&mut old);
        let mut new = old.clone();
        new["metadata"]["labels"] = json!({"a": "b"});
        new["spec"]["containers"][0]["image"] = json!("y");
        new["status"] = json!({});
        prepare::keep_status(&mut new, &old);
        assert_eq!(new["status"], old["status"]);
        assert_eq!(STRATEGY.validate_update(&new, &old), Vec::new());
        assert!(prepare::spec_differs(&new, &old));
        new["spec"]["containers"][0]["command"] = json!(["z"]);
        let causes = STRATEGY.validate_update(&new, &old);
        assert_eq!(
            (causes.len(), causes[0].reason.as_str(), causes[0].field.as_str()),
            (1, "FieldValueForbidden", "spec")
        );
        assert!(causes[0].message.ends_with("\n+ spec.containers[0].command: [\"z\"]"), "{}", causes[0].message);
    }
}
