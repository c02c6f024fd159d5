//! Tests of quota usage, scopes and error messages.

use super::*;
use kubus_proto::kinds::{deployment, persistent_volume_claim, pod, service};

fn quota(spec: Value) -> Value {
    json!({"metadata": {"name": "q"}, "spec": spec})
}

fn a_pod(name: &str, resources: Value) -> Value {
    json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "resources": resources}]}})
}

fn text(amounts: &Amounts) -> String {
    amounts.iter().map(|(name, amount)| format!("{name}={amount}")).collect::<Vec<_>>().join(",")
}

#[test]
fn object_usage_is_computed() {
    let ended = json!({"spec": {"containers": [{"name": "c"}]}, "status": {"phase": "Succeeded"}});
    for (row, object, expected) in [
        (
            &pod::ROW,
            a_pod("p", json!({"requests": {"cpu": "1"}, "limits": {"memory": "1Gi"}})),
            "count/pods=1,cpu=1,limits.memory=1Gi,pods=1,requests.cpu=1",
        ),
        (&pod::ROW, ended, "count/pods=1"),
        (
            &service::ROW,
            json!({"spec": {"type": "LoadBalancer", "ports": [{}, {}]}}),
            "count/services=1,services=1,services.loadbalancers=1,services.nodeports=2",
        ),
        (
            &persistent_volume_claim::ROW,
            json!({"spec": {"storageClassName": "fast", "resources": {"requests": {"storage": "1Gi"}}}}),
            "count/persistentvolumeclaims=1,fast.storageclass.storage.k8s.io/persistentvolumeclaims=1,\
             fast.storageclass.storage.k8s.io/requests.storage=1Gi,persistentvolumeclaims=1,requests.storage=1Gi",
        ),
        (&deployment::ROW, json!({}), "count/deployments.apps=1"),
    ] {
        assert_eq!(text(&charge(row, &object)), expected);
    }
}

#[test]
fn deleted_pod_is_charged_until_its_grace_period_has_passed() {
    let mut deleted = a_pod("p", json!({}));
    deleted["metadata"] = json!({"deletionTimestamp": "1970-01-01T00:01:00Z", "deletionGracePeriodSeconds": 30});
    for (second, expected) in [(90, "count/pods=1,pods=1"), (91, "count/pods=1")] {
        let now = jiff::Timestamp::from_second(second).expect("a time");
        assert_eq!(text(&Item::of(&pod::ROW, &deleted).at(now).usage()), expected);
    }
}

#[test]
fn scopes_choose_pods() {
    let best_effort = a_pod("b", json!({}));
    let mut ending = a_pod("e", json!({"limits": {"cpu": "1"}}));
    ending["spec"]["activeDeadlineSeconds"] = json!(5);
    ending["spec"]["priorityClassName"] = json!("high");
    let by_class = |operator: &str, values: Value| {
        json!({"scopeSelector": {"matchExpressions": [
            {"scopeName": "PriorityClass", "operator": operator, "values": values}]}})
    };
    for (spec, expected) in [
        (json!({}), (true, true)),
        (json!({"scopes": ["BestEffort"]}), (true, false)),
        (json!({"scopes": ["NotBestEffort", "Terminating"]}), (false, true)),
        (json!({"scopes": ["NotTerminating"]}), (true, false)),
        (by_class("In", json!(["high"])), (false, true)),
        (by_class("NotIn", json!(["high"])), (true, false)),
    ] {
        let quota = quota(spec.clone());
        assert_eq!((covers(&quota, &pod::ROW, &best_effort), covers(&quota, &pod::ROW, &ending)), expected, "{spec}");
    }
    assert!(!covers(&quota(json!({"scopes": ["BestEffort"]})), &service::ROW, &json!({})));
}

#[test]
fn exceeded_quota_errors_list_the_amounts() {
    let quota = quota(json!({"hard": {"pods": "2", "requests.cpu": "1", "services": "5"}}));
    let there = [a_pod("a", json!({"requests": {"cpu": "600m"}}))];
    let used = usage(&quota, there.into_iter().map(|pod| (&pod::ROW, pod)));
    assert_eq!(text(&used), "pods=1,requests.cpu=600m,services=0");
    let fits = admit(&quota, &used, &pod::ROW, &a_pod("b", json!({"requests": {"cpu": "400m"}}))).expect("fits");
    assert_eq!(text(&fits), "pods=2,requests.cpu=1,services=0");
    assert_eq!(with_status(&quota, &fits)["status"]["used"]["pods"], "2");
    for (resources, used, why) in [
        (
            json!({"requests": {"cpu": "500m"}}),
            &used,
            "exceeded quota: q, requested: requests.cpu=500m, used: requests.cpu=600m, limited: requests.cpu=1",
        ),
        (
            json!({"requests": {"cpu": "1"}}),
            &fits,
            "exceeded quota: q, requested: pods=1,requests.cpu=1, used: pods=2,requests.cpu=1, limited: \
             pods=2,requests.cpu=1",
        ),
        (json!({}), &used, "failed quota: q: must specify requests.cpu for: c"),
    ] {
        let error = admit(&quota, used, &pod::ROW, &a_pod("b", resources)).expect_err(why);
        assert_eq!(error.message, format!("pods \"b\" is forbidden: {why}"));
    }
}

#[test]
fn a_change_counts_for_what_it_adds() {
    let quota = quota(json!({"hard": {"services": "1", "services.loadbalancers": "1", "requests.storage": "10Gi",
        "requests.cpu": "2"}}));
    let a_service = |kind: &str| json!({"metadata": {"name": "s"}, "spec": {"type": kind, "ports": [{}]}});
    let a_claim = |size: &str| json!({"spec": {"resources": {"requests": {"storage": size}}}});
    let sized = |cpu: &str| a_pod("p", json!({"requests": {"cpu": cpu}}));
    for (row, old, new, expected) in [
        (&service::ROW, a_service("ClusterIP"), a_service("LoadBalancer"), "services.loadbalancers=1"),
        (&service::ROW, a_service("LoadBalancer"), a_service("ClusterIP"), ""),
        (&service::ROW, Value::Null, a_service("LoadBalancer"), "services=1,services.loadbalancers=1"),
        (&persistent_volume_claim::ROW, a_claim("1Gi"), a_claim("3Gi"), "requests.storage=2Gi"),
        (&persistent_volume_claim::ROW, a_claim("3Gi"), a_claim("1Gi"), ""),
        (&pod::ROW, sized("1"), sized("1500m"), "requests.cpu=500m"),
    ] {
        assert_eq!(text(&added(&quota, row, &old, &new)), expected, "{old} {new}");
    }
    let used = usage(&quota, [(&persistent_volume_claim::ROW, a_claim("8Gi"))].into_iter());
    let more = added(&quota, &persistent_volume_claim::ROW, &a_claim("8Gi"), &a_claim("11Gi"));
    let error = take(&quota, &used, &persistent_volume_claim::ROW, &json!({"metadata": {"name": "c"}}), &more);
    let expected = "persistentvolumeclaims \"c\" is forbidden: exceeded quota: q, requested: requests.storage=3Gi, \
        used: requests.storage=8Gi, limited: requests.storage=10Gi";
    assert_eq!(error.expect_err("too much").message, expected);
}

#[test]
fn a_scope_chooses_claims_by_their_classes() {
    let with = |operator: &str, values: Value| {
        quota(json!({"scopeSelector": {"matchExpressions": [
            {"scopeName": "VolumeAttributesClass", "operator": operator, "values": values}]}}))
    };
    let gold = json!({"spec": {"volumeAttributesClassName": "gold"}});
    let changing = json!({"spec": {"volumeAttributesClassName": "gold"},
        "status": {"currentVolumeAttributesClassName": "silver"}});
    for (quota, expected) in [
        (with("In", json!(["gold"])), [true, true, false]),
        (with("In", json!(["silver"])), [false, true, false]),
        (with("NotIn", json!(["silver"])), [true, true, true]),
        (with("NotIn", json!(["gold", "silver"])), [false, false, true]),
        (with("Exists", json!([])), [true, true, false]),
        (with("DoesNotExist", json!([])), [false, false, true]),
    ] {
        let found = [&gold, &changing, &json!({})].map(|claim| covers(&quota, &persistent_volume_claim::ROW, claim));
        assert_eq!(found, expected, "{quota}");
        assert!(!covers(&quota, &pod::ROW, &a_pod("p", json!({}))));
    }
}

#[test]
fn quotas_know_which_kinds_they_are_about() {
    let about = |hard: &str, row| is_about(&quota(json!({"hard": {hard: "1"}})), row);
    for (hard, row, expected) in [
        ("pods", &pod::ROW, true),
        ("limits.cpu", &pod::ROW, true),
        ("requests.storage", &pod::ROW, false),
        ("requests.storage", &persistent_volume_claim::ROW, true),
        ("services.nodeports", &service::ROW, true),
        ("count/deployments.apps", &deployment::ROW, true),
        ("pods", &deployment::ROW, false),
    ] {
        assert_eq!(about(hard, row), expected, "{hard} {row:?}");
    }
}

#[test]
fn shrinking_objects_are_charged_for_what_they_still_hold() {
    let resources = |request: &str, limit: &str| json!({"requests": {"cpu": request}, "limits": {"cpu": limit}});
    let mut shrinking = a_pod("p", resources("20m", "50m"));
    shrinking["metadata"]["generation"] = json!(2);
    shrinking["status"] = json!({"containerStatuses": [{"name": "c", "resources": resources("80m", "150m")}]});
    assert_eq!(text(&charge(&pod::ROW, &shrinking)), "count/pods=1,cpu=80m,limits.cpu=150m,pods=1,requests.cpu=80m");
    let claim = json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}},
        "status": {"allocatedResources": {"storage": "5Gi"}}});
    assert_eq!(charge(&persistent_volume_claim::ROW, &claim)["requests.storage"].to_string(), "5Gi");
}

#[test]
fn an_undecodable_field_does_not_exempt_a_pod() {
    let mut damaged = a_pod("p", json!({"requests": {"cpu": "1"}}));
    damaged["spec"]["hostNetwork"] = json!("maybe");
    assert_eq!(text(&charge(&pod::ROW, &damaged)), "count/pods=1,cpu=1,pods=1,requests.cpu=1");
}

#[test]
fn only_cpu_and_memory_must_be_specified() {
    let quota = quota(json!({"hard": {"requests.ephemeral-storage": "1Gi", "limits.ephemeral-storage": "1Gi"}}));
    assert_eq!(admit(&quota, &Amounts::new(), &pod::ROW, &a_pod("p", json!({}))), Ok(Amounts::new()));
}

#[test]
fn sidecars_and_overhead_are_charged() {
    let with = |cpu: &str| json!({"resources": {"requests": {"cpu": cpu}}});
    let sidecar = |cpu: &str| json!({"restartPolicy": "Always", "resources": {"requests": {"cpu": cpu}}});
    for (spec, expected) in [
        (json!({"containers": [with("1"), with("500m")]}), "1500m"),
        (json!({"containers": [with("1")], "initContainers": [with("3"), with("2")]}), "3"),
        (json!({"containers": [with("1")], "initContainers": [sidecar("2"), with("3")]}), "5"),
        (json!({"containers": [with("4")], "initContainers": [sidecar("2"), with("3")]}), "6"),
        (json!({"containers": [with("1")], "overhead": {"cpu": "250m"}}), "1250m"),
    ] {
        assert_eq!(charge(&pod::ROW, &json!({"spec": spec}))["cpu"].to_string(), expected, "{spec}");
    }
    let mut limited = a_pod("p", json!({"limits": {"cpu": "1"}}));
    limited["spec"]["overhead"] = json!({"cpu": "250m", "memory": "1Gi"});
    let usage = charge(&pod::ROW, &limited);
    assert_eq!((usage["limits.cpu"].to_string(), usage.get("limits.memory")), ("1250m".to_owned(), None));
}
