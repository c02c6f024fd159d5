//! ResourceQuotas, LimitRanges, classes and Pod Security, through the whole pipeline.

use crate::common::{Cluster, PODS, pod};
use futures::future::join_all;
use kubus_apiserver::tasks::quota_status;
use kubus_proto::request::Method;
use serde_json::{Value, json};

const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";

async fn quota(cluster: &Cluster, hard: Value) {
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": hard}});
    cluster.post(QUOTAS, quota).await.ok(201);
}

async fn used(cluster: &Cluster) -> Value {
    quota_status::count(&cluster.api, 0).await;
    cluster.get(&format!("{QUOTAS}/q")).await.ok(200)["status"]["used"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_hundred_creates_at_once_never_exceed_a_quota() {
    let cluster = Cluster::new().await;
    quota(&cluster, json!({"pods": "10", "configmaps": "3"})).await;
    let creates = (0..100).map(|i| {
        let cluster = &cluster;
        async move {
            let pods = cluster.post(PODS, pod(&format!("p{i}"))).await;
            let map = json!({"metadata": {"name": format!("m{i}")}});
            let maps = cluster.post("/api/v1/namespaces/default/configmaps", map).await;
            [pods, maps]
        }
    });
    let answers: Vec<_> = join_all(creates).await.into_iter().flatten().collect();
    let with = |code: u16| answers.iter().filter(|answer| answer.code == code).count();
    assert_eq!((with(201), with(403)), (13, 187));
    let refused = answers.iter().find(|answer| answer.code == 403).expect("refused");
    let message = refused.body["message"].as_str().unwrap_or_default();
    assert!(message.contains("is forbidden: exceeded quota: q, requested: "), "{message}");
    assert_eq!(used(&cluster).await, json!({"pods": "10", "configmaps": "3"}));
}

#[tokio::test]
async fn only_the_controller_managers_root_ca_may_exceed_a_quota() {
    let cluster = Cluster::new().await;
    quota(&cluster, json!({"configmaps": "0", "count/configmaps": "0"})).await;
    for (identity, name, code) in [
        ("admin", "kube-root-ca.crt", 403),
        ("controllers-1", "other", 403),
        ("controllers-1", "kube-root-ca.crt", 201),
    ] {
        let create = cluster.ask(Method::Post, "/api/v1/namespaces/default/configmaps").identity(identity);
        let response = create.body(&json!({"metadata": {"name": name}})).send().await;
        assert_eq!(response.code, code, "{name} by {identity}: {}", response.body);
    }
    assert_eq!(used(&cluster).await, json!({"configmaps": "1", "count/configmaps": "1"}));
}

#[tokio::test]
async fn only_the_controller_managers_default_account_may_exceed_a_quota() {
    let cluster = Cluster::new().await;
    quota(&cluster, json!({"count/serviceaccounts": "0"})).await;
    for (identity, name, code) in
        [("admin", "default", 403), ("controllers-1", "other", 403), ("controllers-1", "default", 201)]
    {
        let create = cluster.ask(Method::Post, "/api/v1/namespaces/default/serviceaccounts").identity(identity);
        let response = create.body(&json!({"metadata": {"name": name}})).send().await;
        assert_eq!(response.code, code, "{name} by {identity}: {}", response.body);
    }
    assert_eq!(used(&cluster).await, json!({"count/serviceaccounts": "1"}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn updates_are_held_against_quotas_too() {
    const SERVICES: &str = "/api/v1/namespaces/default/services";
    const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
    let cluster = Cluster::new().await;
    quota(&cluster, json!({"services.loadbalancers": "3", "requests.storage": "10Gi", "requests.cpu": "1"})).await;
    for i in 0..40 {
        let service = json!({"metadata": {"name": format!("s{i}")}, "spec": {"ports": [{"port": 80}]}});
        cluster.post(SERVICES, service).await.ok(201);
    }
    let change = json!({"spec": {"type": "LoadBalancer"}});
    let tried = cluster.merge(&format!("{SERVICES}/s0?dryRun=All"), change.clone()).await;
    assert_eq!(tried.ok(200)["spec"]["type"], "LoadBalancer");
    let changes = (0..40).map(|i| {
        let (cluster, change) = (&cluster, change.clone());
        async move { cluster.merge(&format!("{SERVICES}/s{i}"), change).await }
    });
    let answers = join_all(changes).await;
    let with = |code: u16| answers.iter().filter(|answer| answer.code == code).count();
    assert_eq!((with(200), with(403)), (3, 37));
    assert_eq!(used(&cluster).await["services.loadbalancers"], "3");
    let refused = answers.iter().find(|answer| answer.code == 403).expect("refused");
    let message = refused.body["message"].as_str().unwrap_or_default();
    let why = "exceeded quota: q, requested: services.loadbalancers=1, used: services.loadbalancers=3, limited: \
        services.loadbalancers=3";
    assert!(message.ends_with(&format!("is forbidden: {why}")), "{message}");
    let taken = answers.iter().position(|answer| answer.code == 200).expect("taken");
    cluster.merge(&format!("{SERVICES}/s{taken}"), json!({"spec": {"type": "ClusterIP"}})).await.ok(200);
    let other = answers.iter().position(|answer| answer.code == 403).expect("refused");
    cluster.merge(&format!("{SERVICES}/s{other}?dryRun=All"), change).await.ok(200);

    let mut asking = pod("p");
    asking["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "400m"}});
    cluster.post(PODS, asking).await.ok(201);
    let resize = async |cpu: &str| {
        let containers = json!([{"name": "c", "resources": {"requests": {"cpu": cpu}}}]);
        let patch = json!({"spec": {"containers": containers}});
        let ask = cluster.ask(Method::Patch, &format!("{PODS}/p/resize"));
        ask.content_type("application/strategic-merge-patch+json").body(&patch).send().await
    };
    let message = resize("1100m").await.fails(403);
    let why = "exceeded quota: q, requested: requests.cpu=700m, used: requests.cpu=400m, limited: requests.cpu=1";
    assert_eq!(message, format!("pods \"p\" is forbidden: {why}"));
    resize("1").await.ok(200);
    assert_eq!(used(&cluster).await["requests.cpu"], "1");

    let claim = json!({"metadata": {"name": "c"}, "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "s",
        "resources": {"requests": {"storage": "4Gi"}}}});
    cluster.post(CLAIMS, claim).await.ok(201);
    cluster.merge(&format!("{CLAIMS}/c/status"), json!({"status": {"phase": "Bound"}})).await.ok(200);
    let grow = |size: &str| json!({"spec": {"resources": {"requests": {"storage": size}}}});
    let message = cluster.merge(&format!("{CLAIMS}/c"), grow("5Gi")).await.fails(403);
    assert!(message.ends_with("must support resize"), "{message}");
    let class = json!({"metadata": {"name": "s"}, "provisioner": "example.com/disk", "allowVolumeExpansion": true});
    cluster.post("/apis/storage.k8s.io/v1/storageclasses", class).await.ok(201);
    let message = cluster.merge(&format!("{CLAIMS}/c"), grow("11Gi")).await.fails(403);
    let why = "exceeded quota: q, requested: requests.storage=7Gi, used: requests.storage=4Gi, limited: \
        requests.storage=10Gi";
    assert_eq!(message, format!("persistentvolumeclaims \"c\" is forbidden: {why}"));
    cluster.merge(&format!("{CLAIMS}/c"), grow("10Gi")).await.ok(200);
}

#[tokio::test]
async fn what_goes_makes_room() {
    let cluster = Cluster::new().await;
    quota(&cluster, json!({"pods": "1", "requests.cpu": "1"})).await;
    assert_eq!(used(&cluster).await, json!({"pods": "0", "requests.cpu": "0"}));
    let mut asking = pod("a");
    asking["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "400m"}});
    cluster.post(PODS, asking.clone()).await.ok(201);
    assert_eq!(used(&cluster).await, json!({"pods": "1", "requests.cpu": "400m"}));
    asking["metadata"]["name"] = json!("b");
    let message = cluster.post(PODS, asking.clone()).await.fails(403);
    assert_eq!(message, "pods \"b\" is forbidden: exceeded quota: q, requested: pods=1, used: pods=1, limited: pods=1");
    cluster.delete(&format!("{PODS}/a"), json!({"gracePeriodSeconds": 0})).await.ok(200);
    assert_eq!(used(&cluster).await["pods"], "0");
    cluster.post(PODS, asking).await.ok(201);
    let message = cluster.post(PODS, pod("c")).await.fails(403);
    assert_eq!(message, "pods \"c\" is forbidden: failed quota: q: must specify requests.cpu for: c");
}

#[tokio::test]
async fn pods_run_as_accounts_that_are_there() {
    const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
    let cluster = Cluster::new().await;
    let as_robot = |name: &str| {
        let mut pod = pod(name);
        pod["spec"]["serviceAccountName"] = json!("robot");
        pod
    };
    let message = cluster.post(PODS, as_robot("a")).await.fails(403);
    let why = "error looking up service account default/robot: serviceaccount \"robot\" not found";
    assert_eq!(message, format!("pods \"a\" is forbidden: {why}"));
    let message = cluster.post("/api/v1/namespaces/nowhere/pods", as_robot("a")).await.fails(404);
    assert_eq!(message, "namespaces \"nowhere\" not found");
    let robot = json!({"metadata": {"name": "robot"}, "imagePullSecrets": [{"name": "login"}],
        "automountServiceAccountToken": false});
    cluster.post(ACCOUNTS, robot).await.ok(201);
    let made = cluster.post(PODS, as_robot("a")).await.ok(201);
    assert_eq!(
        (&made["spec"]["imagePullSecrets"], &made["spec"]["volumes"]),
        (&json!([{"name": "login"}]), &json!(null))
    );
    // The default account of a new namespace comes a moment after it.
    cluster.post("/api/v1/namespaces", json!({"metadata": {"name": "fresh"}})).await.ok(201);
    let made = cluster.post("/api/v1/namespaces/fresh/pods", pod("b")).await.ok(201);
    assert_eq!(made["spec"]["serviceAccountName"], "default");
}

#[tokio::test]
async fn ranges_classes_and_levels_apply() {
    let cluster = Cluster::new().await;
    let range = json!({"metadata": {"name": "r"}, "spec": {"limits": [
        {"type": "Container", "default": {"cpu": "500m"}, "max": {"cpu": "1"}}]}});
    cluster.post("/api/v1/namespaces/default/limitranges", range).await.ok(201);
    let made = cluster.post(PODS, pod("a")).await.ok(201);
    let resources = json!({"limits": {"cpu": "500m"}, "requests": {"cpu": "500m"}});
    assert_eq!(made["spec"]["containers"][0]["resources"], resources);
    let mut large = pod("b");
    large["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "2"}});
    let message = cluster.post(PODS, large).await.fails(403);
    assert_eq!(message, "pods \"b\" is forbidden: maximum cpu usage per Container is 1, but limit is 2");

    let class = json!({"metadata": {"name": "high"}, "value": 1000});
    cluster.post("/apis/scheduling.k8s.io/v1/priorityclasses", class).await.ok(201);
    let mut important = pod("c");
    important["spec"]["priorityClassName"] = json!("high");
    assert_eq!(cluster.post(PODS, important).await.ok(201)["spec"]["priority"], 1000);

    let class = json!({"metadata": {"name": "local",
        "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}, "provisioner": "example.com/local"});
    cluster.post("/apis/storage.k8s.io/v1/storageclasses", class).await.ok(201);
    let claim = json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}}});
    let claim = cluster.post("/api/v1/namespaces/default/persistentvolumeclaims", claim).await.ok(201);
    assert_eq!(claim["spec"]["storageClassName"], "local");

    let tight = json!({"metadata": {"name": "tight", "labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    cluster.post("/api/v1/namespaces", tight).await.ok(201);
    let mut host = pod("d");
    host["spec"]["hostNetwork"] = json!(true);
    let message = cluster.post("/api/v1/namespaces/tight/pods", host).await.fails(403);
    assert_eq!(
        message,
        "pods \"d\" is forbidden: violates PodSecurity \"baseline:latest\": host namespaces (hostNetwork=true)"
    );
    cluster.post("/api/v1/namespaces/tight/pods", pod("e")).await.ok(201);
}

#[tokio::test]
async fn a_pod_is_charged_for_its_runtime() {
    let cluster = Cluster::new().await;
    quota(&cluster, json!({"requests.cpu": "1"})).await;
    let mut apart = pod("a");
    apart["spec"]["runtimeClassName"] = json!("apart");
    apart["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "500m"}});
    let message = cluster.post(PODS, apart.clone()).await.fails(403);
    assert_eq!(message, "pods \"a\" is forbidden: pod rejected: RuntimeClass \"apart\" not found");
    let class = json!({"metadata": {"name": "apart"}, "handler": "runsc", "overhead": {"podFixed": {"cpu": "250m"}}});
    cluster.post("/apis/node.k8s.io/v1/runtimeclasses", class).await.ok(201);
    assert_eq!(cluster.post(PODS, apart).await.ok(201)["spec"]["overhead"], json!({"cpu": "250m"}));
    assert_eq!(used(&cluster).await["requests.cpu"], "750m");
}

#[tokio::test]
async fn a_pod_gets_nothing_new_that_its_namespace_would_not_let_in() {
    const HOME: &str = "/api/v1/namespaces/tight";
    const LEVEL: &str = "pod-security.kubernetes.io/enforce";
    let cluster = Cluster::new().await;
    let level = |level: &str| json!({"metadata": {"name": "tight", "labels": {LEVEL: level}}});
    let problem = format!(
        "Namespace \"tight\" is invalid: metadata.labels[{LEVEL}]: Invalid value: \"Baseline\": must be one of \
         privileged, baseline, restricted"
    );
    assert_eq!(cluster.post("/api/v1/namespaces", level("Baseline")).await.fails(422), problem);
    cluster.post("/api/v1/namespaces", level("baseline")).await.ok(201);
    assert_eq!(cluster.merge(HOME, level("Baseline")).await.fails(422), problem);

    cluster.post(&format!("{HOME}/pods"), pod("p")).await.ok(201);
    let patch = async |path: &str, spec: Value| {
        let (path, patch) = (format!("{HOME}/pods/p{path}"), json!({"spec": spec}));
        let ask = cluster.ask(Method::Patch, &path).content_type("application/strategic-merge-patch+json");
        ask.body(&patch).send().await
    };
    let debugger = |name: &str, context: Value| {
        let container = json!({"name": name, "image": "busybox:1", "securityContext": context});
        json!({"ephemeralContainers": [container]})
    };
    let refused = patch("/ephemeralcontainers", debugger("a", json!({"privileged": true}))).await.fails(403);
    let why = "violates PodSecurity \"baseline:latest\": privileged (container \"a\" must not set \
        securityContext.privileged=true)";
    assert_eq!(refused, format!("pods \"p\" is forbidden: {why}"));
    patch("/ephemeralcontainers", debugger("b", json!({"runAsUser": 0}))).await.ok(200);

    // What runs when the level is raised goes on, as it is.
    cluster.merge(HOME, level("restricted")).await.ok(200);
    cluster.merge(&format!("{HOME}/pods/p"), json!({"metadata": {"labels": {"a": "b"}}})).await.ok(200);
    let refused = patch("", json!({"containers": [{"name": "c", "image": "nginx:2"}]})).await.fails(403);
    assert!(refused.contains("violates PodSecurity \"restricted:latest\""), "{refused}");
}

#[tokio::test]
async fn limit_ranges_bound_resized_pods_and_growing_claims() {
    const CLAIM: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
    let cluster = Cluster::new().await;
    let sized = |cpu: &str| json!({"requests": {"cpu": "20m"}, "limits": {"cpu": cpu}});
    let mut object = pod("p");
    object["spec"]["containers"][0]["resources"] = sized("50m");
    cluster.post(PODS, object.clone()).await.ok(201);
    let class = json!({"metadata": {"name": "c"}, "provisioner": "a/b", "allowVolumeExpansion": true});
    cluster.post("/apis/storage.k8s.io/v1/storageclasses", class).await.ok(201);
    let storage = |size: &str| json!({"spec": {"resources": {"requests": {"storage": size}}}});
    let mut claim = json!({"metadata": {"name": "c"},
        "spec": {"storageClassName": "c", "volumeName": "v", "accessModes": ["ReadWriteOnce"]}});
    json_patch::merge(&mut claim, &storage("1Gi"));
    cluster.post(CLAIM, claim).await.ok(201);
    cluster.merge(&format!("{CLAIM}/c/status"), json!({"status": {"phase": "Bound"}})).await.ok(200);
    let limits = json!([{"type": "Container", "max": {"cpu": "40m"}, "default": {"memory": "64Mi"}},
        {"type": "PersistentVolumeClaim", "max": {"storage": "2Gi"}}]);
    let range = json!({"metadata": {"name": "l"}, "spec": {"limits": limits}});
    cluster.post("/api/v1/namespaces/default/limitranges", range).await.ok(201);

    cluster.merge(&format!("{PODS}/p"), json!({"metadata": {"labels": {"a": "b"}}})).await.ok(200);
    let mut resize = |cpu: &str| {
        object["spec"]["containers"][0]["resources"] = sized(cpu);
        json!({"spec": {"containers": object["spec"]["containers"]}})
    };
    let (pod, claim) = (format!("{PODS}/p/resize"), format!("{CLAIM}/c"));
    for (path, patch, why) in [
        (&pod, resize("900m"), "maximum cpu usage per Container is 40m, but limit is 900m"),
        (&claim, storage("3Gi"), "maximum storage usage per PersistentVolumeClaim is 2Gi, but request is 3Gi"),
    ] {
        let refused = cluster.merge(path, patch).await;
        assert!(refused.code == 403 && refused.body["message"].to_string().contains(why), "{}", refused.body);
    }
    let resized = cluster.merge(&pod, resize("40m")).await;
    assert_eq!(
        resized.ok(200)["spec"]["containers"][0]["resources"]["limits"],
        json!({"cpu": "40m", "memory": "64Mi"})
    );
    cluster.merge(&claim, storage("2Gi")).await.ok(200);
}

#[tokio::test]
async fn a_pod_that_gets_a_deadline_is_charged_to_its_new_scope() {
    let cluster = Cluster::new().await;
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "1"}, "scopes": ["Terminating"]}});
    cluster.post(QUOTAS, quota).await.ok(201);
    for (name, code) in [("a", 200), ("b", 403)] {
        cluster.post(PODS, pod(name)).await.ok(201);
        let updated = cluster.merge(&format!("{PODS}/{name}"), json!({"spec": {"activeDeadlineSeconds": 500}})).await;
        assert_eq!(updated.code, code, "{}", updated.body);
    }
}

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

async fn confine_default(cluster: &Cluster) {
    let labels = json!({"kubus.io/confined": "true", "pod-security.kubernetes.io/enforce": "baseline"});
    cluster.merge("/api/v1/namespaces/default", json!({"metadata": {"labels": labels}})).await.ok(200);
}

fn role_with_all_verbs(name: &str, resource: &str) -> Value {
    json!({"metadata": {"name": name}, "rules": [{"apiGroups": [""], "resources": [resource], "verbs": ["*"]}]})
}

fn cluster_role_binding(role: &str, subject: Value) -> Value {
    let reference = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role});
    json!({"metadata": {"name": role}, "roleRef": reference, "subjects": [subject]})
}

#[tokio::test]
async fn confined_namespace_refuses_external_ips_except_from_an_administrator() {
    const SERVICES: &str = "/api/v1/namespaces/default/services";
    let cluster = Cluster::new().await;
    cluster.post(&format!("{RBAC}/clusterroles"), role_with_all_verbs("services", "services")).await.ok(201);
    let binding = cluster_role_binding("services", json!({"kind": "User", "name": "jane"}));
    cluster.post(&format!("{RBAC}/clusterrolebindings"), binding).await.ok(201);
    let service = |name: &str| json!({"metadata": {"name": name}, "spec": {"externalIPs": ["192.0.2.1"], "ports": [{"port": 80}]}});
    cluster.ask(Method::Post, SERVICES).user("jane", &[]).body(&service("before")).send().await.ok(201);
    confine_default(&cluster).await;
    let refused = cluster.ask(Method::Post, SERVICES).user("jane", &[]).body(&service("after")).send().await;
    assert!(refused.fails(403).contains("spec.externalIPs"));
    cluster.post(SERVICES, service("after")).await.ok(201);
}

#[tokio::test]
async fn confined_namespace_gets_only_host_volumes_that_are_reserved_for_it() {
    let cluster = Cluster::new().await;
    confine_default(&cluster).await;
    let claim = json!({"namespace": "default", "name": "data"});
    for (name, reserved_for, code) in [("free", Value::Null, 403), ("reserved", claim, 200)] {
        let volume = json!({"metadata": {"name": name}, "spec": {"capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/srv"}, "claimRef": reserved_for}});
        cluster.post("/api/v1/persistentvolumes", volume).await.ok(201);
        let patch = json!({"spec": {"claimRef": {"namespace": "default", "name": "data", "uid": "1"}}});
        let bind = cluster.ask(Method::Patch, &format!("/api/v1/persistentvolumes/{name}")).identity("controllers-1");
        let response = bind.content_type("application/merge-patch+json").body(&patch).send().await;
        assert_eq!(response.code, code, "{name}: {}", response.body);
    }
}

#[tokio::test]
async fn confined_namespace_keeps_its_level_and_its_accounts_stay_inside() {
    let cluster = Cluster::new().await;
    confine_default(&cluster).await;
    let lower = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "privileged"}}});
    assert!(cluster.merge("/api/v1/namespaces/default", lower).await.fails(403).contains("is confined"));
    let older = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce-version": "v1.0"}}});
    assert!(cluster.merge("/api/v1/namespaces/default", older).await.fails(403).contains("fewer checks"));

    let roles = format!("{RBAC}/clusterroles");
    let bindings = format!("{RBAC}/clusterrolebindings");
    let account = json!({"kind": "ServiceAccount", "namespace": "default", "name": "operator"});
    cluster.post(&roles, role_with_all_verbs("early", "secrets")).await.ok(201);
    cluster.post(&bindings, cluster_role_binding("early", account.clone())).await.fails(403);
    cluster.post(&bindings, cluster_role_binding("late", account)).await.ok(201);
    cluster.post(&roles, role_with_all_verbs("late", "secrets")).await.fails(403);
    cluster.post(&roles, role_with_all_verbs("late", "events")).await.ok(201);
}

/// Confines `default`, and lets jane write everything that has a host or leads to one.
async fn cluster_with_tenant() -> Cluster {
    let cluster = Cluster::new().await;
    let resources = ["services", "ingresses", "httproutes"];
    let rules = json!([{"apiGroups": ["*"], "resources": resources, "verbs": ["*"]}]);
    cluster.post(&format!("{RBAC}/clusterroles"), json!({"metadata": {"name": "sites"}, "rules": rules})).await.ok(201);
    let binding = cluster_role_binding("sites", json!({"kind": "User", "name": "jane"}));
    cluster.post(&format!("{RBAC}/clusterrolebindings"), binding).await.ok(201);
    cluster.post("/api/v1/namespaces", json!({"metadata": {"name": "shop"}})).await.ok(201);
    confine_default(&cluster).await;
    cluster
}

async fn write_as_jane(cluster: &Cluster, method: Method, path: &str, body: Value) -> crate::common::Reply {
    let content_type = if method == Method::Patch { "application/merge-patch+json" } else { "" };
    cluster.ask(method, path).user("jane", &[]).content_type(content_type).body(&body).send().await
}

const TENANT_INGRESSES: &str = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";

/// An Ingress with the name of its backend.
fn site(name: &str, host: &str) -> Value {
    let path =
        json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"number": 80}}}});
    json!({"metadata": {"name": name}, "spec": {"rules": [{"host": host, "http": {"paths": [path]}}]}})
}

#[tokio::test]
async fn confined_namespace_adds_no_rule_to_the_host_of_another() {
    let cluster = cluster_with_tenant().await;
    cluster.post(&TENANT_INGRESSES.replace("default", "shop"), site("web", "shop.test")).await.ok(201);
    let refused = write_as_jane(&cluster, Method::Post, TENANT_INGRESSES, site("web", "shop.test")).await;
    assert!(refused.fails(403).contains("another namespace had shop.test first"));
    write_as_jane(&cluster, Method::Post, TENANT_INGRESSES, site("web", "dev.test")).await.ok(201);
    let own = format!("{TENANT_INGRESSES}/web");
    write_as_jane(&cluster, Method::Patch, &own, site("web", "shop.test")).await.fails(403);

    // She can label or move what an administrator has added, but not extend it.
    cluster.post(TENANT_INGRESSES, site("shared", "shop.test")).await.ok(201);
    let shared = format!("{TENANT_INGRESSES}/shared");
    for (patch, code) in [
        (json!({"metadata": {"labels": {"team": "dev"}}}), 200),
        (json!({"metadata": {"annotations": {"nginx.ingress.kubernetes.io/use-regex": "true"}}}), 403),
        (json!({"spec": site("other", "shop.test")["spec"]}), 403),
        (site("shared", "dev.test"), 200),
    ] {
        assert_eq!(write_as_jane(&cluster, Method::Patch, &shared, patch.clone()).await.code, code, "{patch}");
    }

    let group = "gateway.networking.k8s.io";
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let definition = json!({"metadata": {"name": format!("httproutes.{group}"),
            "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {"group": group, "scope": "Namespaced", "names": {"plural": "httproutes", "kind": "HTTPRoute"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
    cluster.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition).await.ok(201);
    let routes = format!("/apis/{group}/v1/namespaces/default/httproutes");
    for (host, code) in [("shop.test", 403), ("dev.test", 201)] {
        let route = json!({"apiVersion": format!("{group}/v1"), "kind": "HTTPRoute", "metadata": {"name": "web"},
            "spec": {"hostnames": [host]}});
        let reply = write_as_jane(&cluster, Method::Post, &routes, route).await;
        assert_eq!(reply.code, code, "{}", reply.body);
    }
}

#[tokio::test]
async fn namespace_with_rules_for_the_host_of_another_cannot_be_confined() {
    let cluster = Cluster::new().await;
    cluster.post("/api/v1/namespaces", json!({"metadata": {"name": "shop"}})).await.ok(201);
    cluster.post(&TENANT_INGRESSES.replace("default", "shop"), site("web", "shop.test")).await.ok(201);
    cluster.post(TENANT_INGRESSES, site("web", "shop.test")).await.ok(201);
    let labels = json!({"kubus.io/confined": "true", "pod-security.kubernetes.io/enforce": "baseline"});
    let refused = cluster.merge("/api/v1/namespaces/default", json!({"metadata": {"labels": labels}})).await;
    assert!(refused.fails(403).contains("until its Ingress web is changed"));
    cluster.merge(&format!("{TENANT_INGRESSES}/web"), site("web", "dev.test")).await.ok(200);
    confine_default(&cluster).await;
}

#[tokio::test]
async fn confined_namespace_publishes_no_external_name() {
    const SERVICES: &str = "/api/v1/namespaces/default/services";
    let cluster = cluster_with_tenant().await;
    let service = |name: &str, target: &str| {
        let spec = json!({"type": "ExternalName", "externalName": target});
        json!({"metadata": {"name": name}, "spec": spec})
    };
    for (path, body, code) in [
        (SERVICES, service("db", "db.shop.svc.cluster.local."), 403),
        (SERVICES, service("db", "db.shop"), 403),
        (SERVICES, service("db", "db.example.test"), 201),
        (TENANT_INGRESSES, site("db", "dev.test"), 403),
        (TENANT_INGRESSES, site("later", "dev.test"), 201),
        (SERVICES, service("later", "192.0.2.1"), 403),
        (SERVICES, service("later", "web.default.svc"), 201),
    ] {
        let reply = write_as_jane(&cluster, Method::Post, path, body.clone()).await;
        assert_eq!(reply.code, code, "{body}: {}", reply.body);
    }
    let later = format!("{SERVICES}/later");
    write_as_jane(&cluster, Method::Patch, &later, service("later", "db.example.test")).await.fails(403);
    cluster.merge(&later, service("later", "db.shop")).await.ok(200);
}
