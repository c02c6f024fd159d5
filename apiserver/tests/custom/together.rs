//! Webhooks and policies together with authorization and the built-in admission plugins.

use super::cluster;
use crate::common::{CONFIG_MAPS, Cluster, PODS, pod};
use crate::hook::{Hook, patched, reviewed};
use serde_json::{Value, json};

const REGISTRATION: &str = "/apis/admissionregistration.k8s.io/v1";

async fn hooked(cluster: &Cluster, kind: &str, resource: &str, hook: &Hook, conditions: Value) {
    let webhook = json!({"name": "hook.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
        "clientConfig": hook.client(), "matchConditions": conditions, "rules": [
            {"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": [resource]}]});
    let configuration = json!({"metadata": {"name": "hook"}, "webhooks": [webhook]});
    cluster.post(&format!("{REGISTRATION}/{kind}webhookconfigurations"), configuration).await.ok(201);
}

#[tokio::test]
async fn what_is_added_to_a_pod_is_admitted_as_the_rest() {
    let injector = Hook::new(|review| {
        let resources = match review["request"]["object"]["metadata"]["name"].as_str() {
            Some("greedy") => json!({"limits": {"cpu": "2"}}),
            _ => json!({}),
        };
        let sidecar = json!({"name": "sidecar", "image": "studio/cache:2", "resources": resources});
        patched(review, &json!([{"op": "add", "path": "/spec/containers/-", "value": sidecar}]))
    })
    .await;
    let cluster = cluster().await;
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"requests.cpu": "1"}}});
    cluster.post("/api/v1/namespaces/default/resourcequotas", quota).await.ok(201);
    let range = json!({"metadata": {"name": "r"}, "spec": {"limits": [
        {"type": "Container", "default": {"cpu": "200m"}, "max": {"cpu": "1"}}]}});
    cluster.post("/api/v1/namespaces/default/limitranges", range).await.ok(201);
    hooked(&cluster, "mutating", "pods", &injector, json!([])).await;

    let made = cluster.post(PODS, pod("a")).await.ok(201);
    let containers = &made["spec"]["containers"];
    let (own, sidecar) = (&containers[0], &containers[1]);
    assert_eq!(sidecar["resources"], json!({"limits": {"cpu": "200m"}, "requests": {"cpu": "200m"}}));
    assert_eq!(sidecar["volumeMounts"], own["volumeMounts"], "the token is for all containers");
    assert_eq!(made["spec"]["volumes"].as_array().map(Vec::len), Some(1), "nothing is added twice");
    assert_eq!(
        cluster.post(PODS, pod("greedy")).await.fails(403),
        "pods \"greedy\" is forbidden: maximum cpu usage per Container is 1, but limit is 2"
    );
}

#[tokio::test]
async fn a_match_condition_exempts_authorized_users() {
    const IS_EXEMPT: &str = "group('admissionregistration.k8s.io').resource('validatingwebhookconfigurations')\
        .name('hook.example.com').check('skip').allowed()";
    for (who, is_asked) in [("authorizer", false), ("authorizer.serviceAccount('default', 'robot')", true)] {
        let hook = Hook::new(|review| reviewed(review, json!({"allowed": true}))).await;
        let cluster = cluster().await;
        let conditions = json!([{"name": "not-exempt", "expression": format!("!{who}.{IS_EXEMPT}")}]);
        hooked(&cluster, "validating", "configmaps", &hook, conditions).await;
        cluster.post(CONFIG_MAPS, json!({"metadata": {"name": "m"}})).await.ok(201);
        assert_eq!(!hook.asked().is_empty(), is_asked, "{who}");
    }
}

#[tokio::test]
async fn policies_may_ask_who_may_what() {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let cluster = cluster().await;
    let role = json!({"metadata": {"name": "robot"},
        "rules": [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["create"]}]});
    cluster.post(&format!("{RBAC}/roles"), role).await.ok(201);
    let binding = json!({"metadata": {"name": "robot"},
        "subjects": [{"kind": "ServiceAccount", "name": "robot", "namespace": "default"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "robot"}});
    cluster.post(&format!("{RBAC}/rolebindings"), binding).await.ok(201);
    let robot = "authorizer.serviceAccount('default', 'robot')";
    for (i, (expression, problem)) in [
        ("authorizer.requestResource.check('create').allowed()".to_owned(), ""),
        ("authorizer.path('/healthz').check('get').allowed()".to_owned(), ""),
        (format!("{robot}.group('').resource('configmaps').namespace('default').check('create').allowed()"), ""),
        (format!("!{robot}.group('').resource('configmaps').namespace('default').check('delete').allowed()"), ""),
        (format!("!{robot}.group('').resource('configmaps').namespace('other').check('create').allowed()"), ""),
        (format!("{robot}.group('').resource('pods').subresource('log').check('get').error() == ''"), ""),
        ("authorizer.group('').resource(' ').check('get').allowed()".to_owned(), "resource must not be empty"),
        (
            "authorizer.serviceAccount('A', 'b').path('/').check('get').allowed()".to_owned(),
            "Invalid service account namespace",
        ),
        (
            "[1, 2, 3].all(i, authorizer.requestResource.check('get').allowed())".to_owned(),
            "operation cancelled: actual cost limit exceeded",
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("p{i}");
        let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"],
            "resources": ["configmaps"], "resourceNames": [name]});
        let policy = json!({"metadata": {"name": name}, "spec": {"matchConstraints": {"resourceRules": [rule]},
            "validations": [{"expression": expression}]}});
        cluster.post(&format!("{REGISTRATION}/validatingadmissionpolicies"), policy).await.ok(201);
        let binding = json!({"metadata": {"name": name}, "spec": {"policyName": name, "validationActions": ["Deny"]}});
        cluster.post(&format!("{REGISTRATION}/validatingadmissionpolicybindings"), binding).await.ok(201);
        let answer = cluster.post(CONFIG_MAPS, json!({"metadata": {"name": name}})).await;
        if problem.is_empty() {
            assert_eq!(answer.code, 201, "{expression}: {}", answer.body);
        } else {
            let expected = format!("denied request: expression '{expression}' resulted in error: {problem}");
            let message = answer.fails(422);
            assert!(message.ends_with(&expected), "{message}");
        }
    }
}
