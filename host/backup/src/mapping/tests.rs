//! The mapping's rules, on small objects.

use super::selection::{Omission, omission};
use super::*;
use serde_json::json;

fn object(api_version: &str, kind: &str, mut fields: Value) -> Object {
    fields["apiVersion"] = json!(api_version);
    fields["kind"] = json!(kind);
    fields["metadata"]["name"] = json!("db");
    fields["metadata"]["namespace"] = json!("shop");
    fields.into()
}

fn mapping(to: &str) -> Mapping {
    let contents = [("Service".to_owned(), "db".to_owned())].into();
    Mapping { from: "shop".to_owned(), to: to.to_owned(), is_held: to != "shop", contents, ..Mapping::default() }
}

#[test]
fn references_follow_the_new_name_and_lookalikes_stay() {
    let spec = |namespace: &str| {
        json!({"subjects": [{"namespace": namespace}, {"namespace": "other"},
                {"name": format!("system:serviceaccounts:{namespace}")}, {"name": "system:serviceaccounts:shop2"}],
            "matchExpressions": [{"key": "kubernetes.io/metadata.name", "values": [namespace]}, {"key": "app", "values": ["shop"]}],
            "matchLabels": {"namespace": "shop"}, "url": format!("pg://db.{namespace}.svc:5432/shop"),
            "others": ["db.workshop.svc", "db.shop.example.com", "db.shop:80"]})
    };
    let mapped = mapping("copy").map(&object("a.example/v1", "A", json!({"spec": spec("shop")}))).expect("maps");
    assert_eq!(mapped.object.json()["spec"], spec("copy"));
    assert_eq!(mapped.notes.len(), 2, "{:?}", mapped.notes);
}

#[test]
fn service_keeps_free_addresses_only_in_place() {
    let spec = json!({"type": "LoadBalancer", "loadBalancerIP": "192.0.2.1", "clusterIP": "10.0.0.1",
        "clusterIPs": ["10.0.0.1"], "ports": [{"port": 1, "nodePort": 30001}, {"port": 2, "nodePort": 30002}]});
    let service = object("v1", "Service", json!({"spec": spec}));
    let other = json!({"apiVersion": "v1", "kind": "Service", "spec": {"ports": [{"nodePort": 30002}]}});
    let allocated = allocations(&[serde_json::from_value(other).expect("a Service")]);
    let in_place = Mapping { allocated, ..mapping("shop") }.map(&service).expect("maps").object;
    assert_eq!(in_place.json()["spec"]["clusterIP"], "10.0.0.1");
    assert_eq!(in_place.json()["spec"]["ports"], json!([{"port": 1, "nodePort": 30001}, {"port": 2}]));
    assert!(!differs(&in_place, &service));
    let copy = mapping("copy").map(&service).expect("maps").object;
    assert_eq!(copy.json()["spec"], json!({"type": "ClusterIP", "ports": [{"port": 1}, {"port": 2}]}));
    assert_eq!(hold::activation(&service)["spec"], json!({"type": "LoadBalancer", "loadBalancerIP": "192.0.2.1"}));
}

#[test]
fn operators_secrets_return_and_finished_jobs_do_not() {
    let owned = json!({"metadata": {"ownerReferences": [{"kind": "Database", "controller": true}]}});
    assert_eq!(omission(&object("v1", "Secret", owned.clone())), None);
    assert_eq!(omission(&object("v1", CLAIM, owned.clone())), None);
    assert_eq!(omission(&object("v1", "Pod", owned)), Some(Omission::Derived));
    let failed = json!({"status": {"conditions": [{"type": "Failed", "status": "True"}]}});
    assert_eq!(omission(&object("batch/v1", "Job", failed)), Some(Omission::Because("it had finished")));
}

#[test]
fn copy_does_not_write_to_a_host_path() {
    for is_read_only in [false, true] {
        let spec = json!({"volumes": [{"name": "v", "hostPath": {}}],
            "containers": [{"volumeMounts": [{"name": "v", "readOnly": is_read_only}]}]});
        assert_eq!(hold::reason_to_withhold(&object("v1", "Pod", json!({"spec": spec}))).is_none(), is_read_only);
    }
}

#[test]
fn copied_helm_release_names_nothing_of_the_original() {
    let manifest = "---\n{apiVersion: v1, kind: Service, metadata: {name: db, namespace: shop}}\n\
        ---\n{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: shop}}\n\
        ---\n{apiVersion: v1, kind: Secret, metadata: {name: shop, namespace: other}}\n";
    for kind in ["Secret", "ConfigMap"] {
        let mut record =
            object("v1", kind, json!({"metadata": {"labels": {"owner": "helm"}}, "data": {"release": "AAAA"}}));
        assert!(mapping("copy").map(&record).is_err());
        let release = json!({"namespace": "shop", "manifest": manifest, "hooks": [{"manifest": manifest}]});
        helm::write(&mut record, &release).expect("encodes");
        let copy = helm::read(&mapping("copy").map(&record).expect("maps").object).expect("decodes").to_string();
        assert!(copy.contains("namespace: copy") && !copy.contains("shop"), "{copy}");
    }
}

#[test]
fn fields_of_a_newer_kubernetes_are_copied() {
    let spec = json!({"future": {"a": 1}, "resources": {"future": true}});
    let claim = object("v1", CLAIM, json!({"spec": spec, "metadata": {"future": "b"}}));
    let copy = mapping("copy").map(&claim).expect("maps").object;
    assert_eq!(copy.json()["spec"], spec);
    assert_eq!(copy.json()["metadata"]["future"], "b");
}

#[test]
fn field_of_the_wrong_type_is_refused_by_its_name() {
    let pod = object("v1", "Pod", json!({"spec": {"hostNetwork": "yes"}}));
    let error = mapping("copy").map(&pod).expect_err("a damaged pod");
    assert!(error.to_string().contains("hostNetwork"), "{error}");
}

#[test]
fn custom_workload_with_fields_of_its_own_types_is_copied_and_held() {
    let template = json!({"spec": {"hostNetwork": true, "priority": "high"}});
    let workload = object("a.example/v1", "A", json!({"spec": {"template": template, "issuerRef": "own"}}));
    assert!(mapping("copy").map(&workload).is_ok());
    assert!(hold::reason_to_withhold(&workload).is_some());
}

#[test]
fn every_built_in_workload_has_its_pod_spec_in_the_view() {
    for row in kubus_proto::KIND_TABLE.iter().filter(|row| row.kind != "PodTemplate") {
        let Some(pointer) = row.pod_template else { continue };
        let template = json!({"spec": {"hostNetwork": true}});
        let keys = pointer.rsplit('/').filter(|key| !key.is_empty());
        let fields = keys.fold(template, |inner, key| json!({key: inner}));
        let api_version = if row.group.is_empty() { "v1".to_owned() } else { format!("{}/v1", row.group) };
        let workload = object(&api_version, row.kind, fields);
        assert_eq!(workload.pod_spec().and_then(|pod| pod.host_network), Some(true), "{}", row.kind);
    }
}

#[test]
fn objects_of_the_api_servers_own_service_stay_behind() {
    for (api_version, kind) in [("v1", "Service"), ("v1", "Endpoints"), ("discovery.k8s.io/v1", "EndpointSlice")] {
        for (namespace, expected) in [("default", Some(Omission::Derived)), ("shop", None)] {
            let metadata = json!({"name": "kubernetes", "namespace": namespace});
            let object = Object::from(json!({"apiVersion": api_version, "kind": kind, "metadata": metadata}));
            assert_eq!(omission(&object), expected, "{kind} in {namespace}");
        }
    }
}

#[test]
fn autoscaler_gets_back_only_the_condition_that_it_scaled_to_zero() {
    let with = |status: &str| {
        let conditions = json!([{"type": "AbleToScale", "status": "True"}, {"type": "ScaledToZero", "status": status}]);
        let fields = json!({"spec": {"maxReplicas": 1, "scaleTargetRef": {"kind": "Deployment", "name": "db"}},
            "status": {"desiredReplicas": 0, "conditions": conditions}});
        object("autoscaling/v2", "HorizontalPodAutoscaler", fields)
    };
    let patch = autoscaler::status_patch(&with("True")).expect("a patch");
    assert_eq!(patch["status"]["conditions"], json!([{"type": "ScaledToZero", "status": "True"}]));
    assert_eq!(autoscaler::status_patch(&with("False")), None);
    for (kind, expected) in [("Deployment", true), ("StatefulSet", false)] {
        assert_eq!(autoscaler::scales(&with("True"), &object("apps/v1", kind, json!({}))), expected);
    }
}
