//! The objects that the comparison creates.

use serde_json::{Value, json};

fn pod_spec() -> Value {
    let variables: Vec<Value> = (0..5).map(|i| json!({"name": format!("V{i}"), "value": "x".repeat(20)})).collect();
    json!({"tolerations": [{"operator": "Exists"}], "containers": [{
        "name": "app", "image": "app:1", "ports": [{"containerPort": 8080}], "env": variables,
        "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}}}]})
}

pub fn namespace(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
}

pub fn node() -> Value {
    let capacity = json!({"cpu": "32", "memory": "128Gi", "pods": "110"});
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"generateName": "n-"},
        "status": {"capacity": capacity, "allocatable": capacity, "conditions": [{"type": "Ready", "status": "True"}]}})
}

pub fn pod() -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "p-", "labels": {"app": "p"}}, "spec": pod_spec()})
}

pub fn config_map() -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "c-"}, "data": {"k": "x".repeat(600)}})
}

pub fn deployment(name: &str, replicas: usize) -> Value {
    let labels = json!({"app": name});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {"replicas": replicas,
        "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod_spec()}}})
}

/// Makes the default ServiceAccount of `namespace` a cluster administrator.
pub fn admin_binding(namespace: &str) -> Value {
    json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "load"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", "namespace": namespace, "name": "default"}]})
}
