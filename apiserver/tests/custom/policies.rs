//! Validating and mutating admission policies.

use super::{DEFINITIONS, cluster};
use crate::common::{CONFIG_MAPS, Cluster, DEPLOYMENTS, PODS, deployment};
use kubus_proto::request::Method;
use kubus_proto::stream::STREAM_ACCEPT;
use serde_json::{Value, json};

const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
const BINDINGS: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings";

fn policy(spec: Value) -> Value {
    let mut whole = json!({"failurePolicy": "Fail", "matchConstraints": {"resourceRules": [
        {"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": ["deployments"]}]}});
    for (key, value) in spec.as_object().into_iter().flatten() {
        whole[key] = value.clone();
    }
    json!({"metadata": {"name": "fleet-size"}, "spec": whole})
}

fn binding(spec: Value) -> Value {
    let mut whole = json!({"policyName": "fleet-size", "validationActions": ["Deny"]});
    for (key, value) in spec.as_object().into_iter().flatten() {
        whole[key] = value.clone();
    }
    json!({"metadata": {"name": "fleet-size-staging"}, "spec": whole})
}

async fn with(policy_spec: Value, binding_spec: Value) -> Cluster {
    let cluster = cluster().await;
    cluster.post(POLICIES, policy(policy_spec)).await.ok(201);
    cluster.post(BINDINGS, binding(binding_spec)).await.ok(201);
    cluster
}

fn replicas(count: u64) -> Value {
    let mut deployment = deployment("render");
    deployment["spec"]["replicas"] = json!(count);
    deployment
}

const DENIED: &str = "deployments.apps \"render\" is forbidden: ValidatingAdmissionPolicy 'fleet-size' with \
    binding 'fleet-size-staging' denied request: ";

#[tokio::test]
async fn a_policy_counts_where_it_is_bound() {
    let cluster = cluster().await;
    cluster.post(POLICIES, policy(json!({"validations": [{"expression": "object.spec.replicas < 6"}]}))).await.ok(201);
    cluster.post(&format!("{DEPLOYMENTS}?dryRun=All"), replicas(6)).await.ok(201);
    let mut bound = binding(json!({}));
    bound["spec"]["matchResources"] = json!({"namespaceSelector": {"matchLabels": {"stage": "preview"}}});
    cluster.post(BINDINGS, bound).await.ok(201);
    cluster.post(&format!("{DEPLOYMENTS}?dryRun=All"), replicas(6)).await.ok(201);
    cluster.merge("/api/v1/namespaces/default", json!({"metadata": {"labels": {"stage": "preview"}}})).await.ok(200);
    let answer = cluster.post(DEPLOYMENTS, replicas(6)).await;
    assert_eq!(
        (&answer.body["reason"], &answer.body["details"]["causes"][0]["message"]),
        (
            &json!("Invalid"),
            &json!(
                "ValidatingAdmissionPolicy 'fleet-size' with binding 'fleet-size-staging' denied \
            request: failed expression: object.spec.replicas < 6"
            ),
        )
    );
    assert_eq!(answer.fails(422), format!("{DENIED}failed expression: object.spec.replicas < 6"));
    cluster.post(DEPLOYMENTS, replicas(5)).await.ok(201);
    let scaled = cluster.merge(&format!("{DEPLOYMENTS}/render"), json!({"spec": {"replicas": 7}})).await;
    assert_eq!(scaled.code, 422);
    cluster.post(CONFIG_MAPS, json!({"metadata": {"name": "a"}})).await.ok(201);
}

#[tokio::test]
async fn messages_variables_and_conditions() {
    for (spec, count, expected) in [
        (
            json!({"validations": [{"expression": "object.spec.replicas < 6", "message": "too many", "reason": "Forbidden"}]}),
            6,
            Some((403, "too many")),
        ),
        (
            json!({"validations": [{"expression": "object.spec.replicas < 6",
                "messageExpression": "'at most 5, not ' + string(object.spec.replicas)"}]}),
            6,
            Some((422, "at most 5, not 6")),
        ),
        (
            json!({"variables": [{"name": "limit", "expression": "2 + 3"}, {"name": "double", "expression": "variables.limit * 2"}],
                "validations": [{"expression": "object.spec.replicas <= variables.double"}]}),
            11,
            Some((422, "failed expression: object.spec.replicas <= variables.double")),
        ),
        (
            json!({"variables": [{"name": "limit", "expression": "object.nothing"}],
                "validations": [{"expression": "object.spec.replicas <= variables.limit"}]}),
            1,
            Some((
                422,
                "expression 'object.spec.replicas <= variables.limit' resulted in error: composited variable \
                \"limit\" fails to evaluate: no such key: nothing",
            )),
        ),
        (json!({"failurePolicy": "Ignore", "validations": [{"expression": "object.nothing == 1"}]}), 1, None),
        (
            json!({"matchConditions": [{"name": "big", "expression": "object.spec.replicas > 100"}],
                "validations": [{"expression": "false"}]}),
            6,
            None,
        ),
        (
            json!({"validations": [{"expression": "request.operation == 'CREATE' && oldObject == null && \
                request.userInfo.username == 'admin' && namespaceObject.metadata.name == request.namespace"}]}),
            1,
            None,
        ),
        (
            json!({"validations": [{"expression": "object.metadata.namespace == 'default' && \
                object.spec.template.spec.containers.all(c, c.image.contains(':'))"}]}),
            1,
            None,
        ),
    ] {
        let cluster = with(spec.clone(), json!({})).await;
        let answer = cluster.post(DEPLOYMENTS, replicas(count)).await;
        match expected {
            Some((code, message)) => assert_eq!(answer.fails(code), format!("{DENIED}{message}"), "{spec}"),
            None => {
                answer.ok(201);
            }
        }
    }
}

#[tokio::test]
async fn streams_and_evictions_are_looked_at() {
    for (operation, resource, expression, refused, fine) in [
        (
            "CONNECT",
            "pods/exec",
            "object.command[0] != 'rm'",
            "web/exec?stdout=true&command=rm",
            "web/exec?stdout=true&command=ls",
        ),
        (
            "CONNECT",
            "pods/portforward",
            "object.ports[0] != 22",
            "web/portforward?ports=22",
            "web/portforward?ports=80",
        ),
        ("CONNECT", "pods/proxy", "request.name != 'web:22'", "web:22/proxy", "web:80/proxy"),
        ("CREATE", "pods/eviction", "object.metadata.name != 'web'", "web/eviction", "other/eviction"),
    ] {
        let rule =
            json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": [operation], "resources": [resource]});
        let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]});
        let cluster = with(spec, json!({})).await;
        for name in ["web", "other"] {
            cluster.pod(name, "n1").await;
        }
        for (path, is_fine) in [(refused, false), (fine, true)] {
            let ask = cluster.ask(Method::Post, &format!("{PODS}/{path}")).accept(STREAM_ACCEPT).body(&json!({}));
            let answer = ask.send().await;
            let said = answer.body["message"].as_str().unwrap_or_default();
            assert_eq!(answer.code < 300, is_fine, "{path}: {}", answer.body);
            assert_eq!(said.ends_with(&format!("denied request: failed expression: {expression}")), !is_fine, "{said}");
        }
    }
}

#[tokio::test]
async fn a_binding_may_only_warn() {
    let validations = json!({"validations": [{"expression": "object.spec.replicas < 6"}]});
    let cluster = with(validations, json!({"validationActions": ["Warn", "Audit"]})).await;
    let answer = cluster.post(DEPLOYMENTS, replicas(6)).await;
    assert_eq!(
        answer.warnings,
        ["Validation failed for ValidatingAdmissionPolicy 'fleet-size' with binding \
             'fleet-size-staging': failed expression: object.spec.replicas < 6"]
    );
    answer.ok(201);
}

#[tokio::test]
async fn parameters_come_from_objects_of_any_kind() {
    let limits = json!({"metadata": {"name": "fleetbudgets.studio.example.com"},
        "spec": {"group": "studio.example.com", "scope": "Namespaced",
            "names": {"plural": "fleetbudgets", "kind": "FleetBudget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema":
                {"type": "object", "properties": {"ceiling": {"type": "integer"}}}}}]}});
    for (kind, definition, path, object, expression) in [
        (
            json!({"apiVersion": "studio.example.com/v1", "kind": "FleetBudget"}),
            Some(limits),
            "/apis/studio.example.com/v1/namespaces/default/fleetbudgets",
            json!({"metadata": {"name": "limit"}, "ceiling": 3}),
            "object.spec.replicas <= params.ceiling",
        ),
        (
            json!({"apiVersion": "v1", "kind": "ConfigMap"}),
            None,
            CONFIG_MAPS,
            json!({"metadata": {"name": "limit"}, "data": {"max": "3"}}),
            "object.spec.replicas <= int(params.data.max)",
        ),
    ] {
        let cluster = cluster().await;
        if let Some(definition) = definition {
            cluster.post(DEFINITIONS, definition).await.ok(201);
        }
        let spec = json!({"paramKind": kind, "validations": [{"expression": expression}]});
        cluster.post(POLICIES, policy(spec)).await.ok(201);
        let reference =
            json!({"paramRef": {"name": "limit", "namespace": "default", "parameterNotFoundAction": "Deny"}});
        cluster.post(BINDINGS, binding(reference)).await.ok(201);
        assert_eq!(
            cluster.post(DEPLOYMENTS, replicas(1)).await.fails(422),
            format!(
                "{DENIED}failed to configure binding: no params found for policy binding with `Deny` \
                parameterNotFoundAction"
            )
        );
        cluster.post(path, object).await.ok(201);
        cluster.post(DEPLOYMENTS, replicas(4)).await.fails(422);
        cluster.post(DEPLOYMENTS, replicas(3)).await.ok(201);
    }
}

#[tokio::test]
async fn a_parameter_that_is_skipped_does_not_hide_the_others() {
    // The condition is false for "no" and an error, which the policy ignores, without the key.
    for skipped in [json!({"enforce": "no"}), json!({})] {
        for name in ["a-before", "z-after"] {
            let spec = json!({"failurePolicy": "Ignore", "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
                "matchConditions": [{"name": "enforced", "expression": "params.data.enforce == 'yes'"}],
                "validations": [{"expression": "object.spec.replicas <= 3"}]});
            let selector = json!({"matchLabels": {"limit": "replicas"}});
            let reference = json!({"selector": selector, "namespace": "default", "parameterNotFoundAction": "Deny"});
            let cluster = with(spec, json!({"paramRef": reference})).await;
            for (name, data) in [(name, &skipped), ("enforced", &json!({"enforce": "yes"}))] {
                let metadata = json!({"name": name, "labels": selector["matchLabels"]});
                cluster.post(CONFIG_MAPS, json!({"metadata": metadata, "data": data})).await.ok(201);
            }
            cluster.post(DEPLOYMENTS, replicas(4)).await.fails(422);
            cluster.post(DEPLOYMENTS, replicas(3)).await.ok(201);
        }
    }
}

#[tokio::test]
async fn policies_change_objects() {
    let cluster = cluster().await;
    let (policies, bindings) = (POLICIES.replace("validating", "mutating"), BINDINGS.replace("validating", "mutating"));
    let add = async |name: &str, reinvocation: &str, mutations: Value| {
        let mut policy = policy(json!({"mutations": mutations, "reinvocationPolicy": reinvocation,
            "variables": [{"name": "sidecar", "expression": "'frame-cache'"}]}));
        policy["metadata"]["name"] = json!(name);
        cluster.post(&policies, policy).await.ok(201);
        let binding = json!({"metadata": {"name": name}, "spec": {"policyName": name}});
        cluster.post(&bindings, binding).await.ok(201);
    };
    // It sees the label that the next policy sets only when it is reinvoked.
    let noted = "object.metadata.?labels.late.hasValue() ? \
        Object{metadata: Object.metadata{annotations: {'seen': 'late'}}} : Object{}";
    add("a", "IfNeeded", json!([{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": noted}}]))
        .await;
    let apply = "Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{containers: [\
        Object.spec.template.spec.containers{name: variables.sidecar, image: 'studio/cache:2'}]}}}}";
    let patch = "[JSONPatch{op: 'test', path: '/spec/replicas', value: 3}, \
        JSONPatch{op: 'add', path: '/metadata/labels', value: {}}, \
        JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('example.com/cache'), value: 'on'}, \
        JSONPatch{op: 'add', path: '/metadata/labels/late', value: string(size(object.spec.template.spec.containers))}]";
    add(
        "b",
        "Never",
        json!([
        {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": apply}},
        {"patchType": "JSONPatch", "jsonPatch": {"expression": patch}}]),
    )
    .await;
    let made = cluster.post(DEPLOYMENTS, deployment("web")).await.ok(201);
    let containers = made["spec"]["template"]["spec"]["containers"].as_array().expect("containers");
    let names: Vec<&Value> = containers.iter().map(|container| &container["name"]).collect();
    assert_eq!(names, ["c", "frame-cache"]);
    assert_eq!(containers[1]["imagePullPolicy"], "IfNotPresent", "what is added has its defaults");
    assert_eq!(made["metadata"]["labels"], json!({"example.com/cache": "on", "late": "2"}));
    assert_eq!(made["metadata"]["annotations"]["seen"], "late");
    // A policy that fails denies the request, unless its failurePolicy is Ignore.
    let message = cluster.post(DEPLOYMENTS, replicas(4)).await.fails(422);
    let refused = "deployments.apps \"render\" is forbidden: policy 'b' with binding 'b' denied request: ";
    assert!(message.starts_with(refused), "{message}");
    cluster.merge(&format!("{policies}/b"), json!({"spec": {"failurePolicy": "Ignore"}})).await.ok(200);
    let made = cluster.post(DEPLOYMENTS, replicas(4)).await.ok(201);
    assert_eq!(made["spec"]["template"]["spec"]["containers"].as_array().map(Vec::len), Some(1));
}

#[tokio::test]
async fn variables_are_evaluated_only_when_they_are_reached() {
    let variables = json!([{"name": "few", "expression": "object.spec.replicas < 5"}, {"name": "broken", "expression": "object.spec.missing"},
        {"name": "guarded", "expression": "variables.few ? true : variables.broken"}]);
    for rule in [
        "has(variables.few) && variables.guarded",
        "variables.?guarded.orValue(false)",
        "variables.broken || variables.few",
    ] {
        let cluster = with(json!({"variables": variables, "validations": [{"expression": rule}]}), json!({})).await;
        let refusal = cluster.post(DEPLOYMENTS, replicas(6)).await.fails(422);
        assert!(refusal.contains("composited variable \"broken\" fails to evaluate"), "{rule}: {refusal}");
        cluster.post(DEPLOYMENTS, replicas(1)).await.ok(201);
    }
}
