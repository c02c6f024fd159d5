//! The cases of the differential test that are not mutations of a field: written requests, and what varies by kind.

use super::differential::{JSON, OPERATIONS, Server, compare, name, path};
use super::{TIMEOUT, cases, generated};
use kubus_tests::https::Answer;
use regex::Regex;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

pub const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// Kubus, then the reference.
pub type Servers<'a> = [&'a mut Server; 2];

pub async fn send(servers: &mut Servers<'_>, operation: &str, path: &str, body: &Value) -> [Answer; 2] {
    let known = OPERATIONS.iter().find(|(name, ..)| *name == operation);
    let (method, content_type) = known.map_or((operation, JSON), |(_, method, content_type)| (*method, *content_type));
    let path = if operation == "apply" { format!("{path}&fieldManager=test") } else { path.to_owned() };
    let [ours, theirs] = servers;
    tokio::join!(ours.send(method, &path, content_type, body), theirs.send(method, &path, content_type, body)).into()
}

/// Repeats a request until both servers respond with `code`.
pub async fn wait_for(servers: &mut Servers<'_>, (operation, path, body): &(&str, String, Value), code: u16) {
    let deadline = Instant::now() + TIMEOUT;
    while send(servers, operation, path, body).await.iter().any(|response| response.code != code) {
        assert!(Instant::now() < deadline, "{operation} {path} never got {code}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub fn crd(group: &str, spec: &Value) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    json!({"metadata": {"name": format!("things.{group}")}, "spec": {
        "group": group, "scope": "Namespaced", "names": {"plural": "things", "kind": "Thing"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}})
}

/// The differences in the requests of `requests.yaml`, and in those that `seed` generates.
pub async fn of_groups(servers: &mut Servers<'_>, seed: u64) -> Vec<String> {
    let text = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kubernetes/requests.yaml"));
    let groups: Vec<Value> = serde_saphyr::from_str(&text.expect("the requests")).expect("valid YAML");
    let mut found = Vec::new();
    for group in groups.into_iter().chain([generated::group(seed)]) {
        let title = group["name"].as_str().expect("a name");
        let api_group = format!("{title}.example.com");
        let things = format!("/apis/{api_group}/v1/namespaces/default/things");
        if !group["schema"].is_null() {
            for response in send(servers, "create", CRDS, &crd(&api_group, &group["schema"])).await {
                assert_eq!(response.code, 201, "{}", response.text());
            }
            wait_for(servers, &("GET", things.clone(), Value::Null), 200).await;
        }
        let steps = group["steps"].as_array().expect("steps").iter().map(|step| {
            let (operation, path) = (step[0].as_str().expect("an operation"), step[1].as_str().expect("a path"));
            let mut body = step[2].clone();
            if path.starts_with("THINGS") && matches!(operation, "create" | "update" | "apply") {
                (body["apiVersion"], body["kind"]) = (json!(format!("{api_group}/v1")), json!("Thing"));
            }
            (operation, path.replace("THINGS", &things), body)
        });
        let steps: Vec<_> = steps.collect();
        for (i, (operation, path, body)) in steps.iter().enumerate() {
            let [ours, theirs] = match *operation {
                "schema" => {
                    send(servers, "merge-patch", &format!("{CRDS}/things.{api_group}"), &crd(&api_group, body)).await;
                    wait_for(servers, &steps[i + 1], 422).await;
                    continue;
                }
                "refused" => {
                    wait_for(servers, &steps[i + 1], 403).await;
                    continue;
                }
                _ => send(servers, operation, path, body).await,
            };
            let target = path.rsplit('/').next().unwrap_or_default();
            let line = |difference: &String| format!("{title} {target} {operation} {body}: {difference}");
            found.extend(compare(&ours, &theirs).iter().map(line));
        }
    }
    found
}

/// The differences in which of the writes that change nothing are stored. Tools migrate custom resources with them.
pub async fn of_migration(servers: &mut Servers<'_>) -> Vec<String> {
    let mut definition = crd("migration.example.com", &json!({"type": "object"}));
    let things = |version: &str| format!("/apis/migration.example.com/{version}/namespaces/default/things");
    send(servers, "create", CRDS, &definition).await;
    let thing = json!({"apiVersion": "migration.example.com/v1", "kind": "Thing", "metadata": {"name": "a"}});
    wait_for(servers, &("GET", things("v1"), Value::Null), 200).await;
    let mut last = send(servers, "create", &things("v1"), &thing).await;
    let versions = definition["spec"]["versions"].as_array_mut().expect("versions");
    versions.push(versions[0].clone());
    (versions[0]["storage"], versions[1]["name"]) = (json!(false), json!("v2"));
    send(servers, "merge-patch", &format!("{CRDS}/things.migration.example.com"), &definition).await;
    wait_for(servers, &("GET", things("v2"), Value::Null), 200).await;
    let mut found = Vec::new();
    for version in ["v1", "v2", "v1"] {
        let next = send(servers, "merge-patch", &format!("{}/a", things(version)), &json!({})).await;
        let revision = |response: &Answer| response.json()["metadata"]["resourceVersion"].clone();
        let [ours, theirs] =
            [0, 1].map(|server| (next[server].code, revision(&next[server]) != revision(&last[server])));
        found.extend((ours != theirs).then(|| format!("migration {version}: {ours:?}, expected {theirs:?}")));
        last = next;
    }
    found
}

/// The differences in which finalizers each kind takes, and in whether a PUT creates it. No object may exist yet.
pub async fn of_new_objects(servers: &mut Servers<'_>, objects: &[Value]) -> Vec<String> {
    let mut found = Vec::new();
    for object in objects {
        let mut held = object.clone();
        held["metadata"]["finalizers"] = json!(["tidy.example.com"]);
        for (case, operation, name, body) in
            [("finalizer", "create", "", &held), ("missing", "update", name(object), object)]
        {
            let [ours, theirs] = send(servers, operation, &format!("{}?dryRun=All", path(object, name)), body).await;
            let line = |difference: &String| format!("{} {case} {operation}: {difference}", cases::row(object).kind);
            found.extend(compare(&ours, &theirs).iter().map(line));
        }
    }
    found
}

/// The differences in the types of list items, and in what a delete responds with. It deletes the objects.
pub async fn of_stored_objects(servers: &mut Servers<'_>, objects: &[Value]) -> Vec<String> {
    let mut found = Vec::new();
    for object in objects {
        for (method, name, pointers) in
            [("GET", "", ["/items/0/kind", "/items/0/apiVersion"]), ("DELETE", name(object), ["/kind", "/apiVersion"])]
        {
            let responses = send(servers, method, &path(object, name), &Value::Null).await;
            let [ours, theirs] = responses.map(|response| {
                let body = response.json();
                json!([response.code, pointers.map(|pointer| body.pointer(pointer))])
            });
            found.extend(
                (ours != theirs).then(|| format!("{} - {method}: {ours}, expected {theirs}", cases::row(object).kind)),
            );
        }
    }
    found
}

/// The differences in the estimated costs of rules, which both servers report if they exceed the limit.
pub async fn of_rule_costs(servers: &mut Servers<'_>) -> Vec<String> {
    let list = |length: u32, item: Value| json!({"type": "array", "maxItems": length, "items": item});
    let (text, number) = (json!({"type": "string", "maxLength": 50}), json!({"type": "integer"}));
    let fields = json!({"name": text, "size": number, "names": list(4, text.clone()), "mode": {"type": "string", "enum": ["on", "off"]},
        "labels": {"type": "object", "maxProperties": 8, "additionalProperties": text}});
    let factor = Regex::new(r"estimated rule cost exceeds budget by factor of (\S+)").expect("a pattern");
    let mut found = Vec::new();
    for rule in [
        "self.size >= 0 || !has(self.name)",
        "self.size == 1 ? self.name != 'a' : self.mode in ['on', 'off']",
        "self.name.matches('^[a-z]+$') && size(self.name) < 9",
        "self.name.lowerAscii().contains(self.mode + 'x')",
        "self.names.all(a, self.names.exists_one(b, a == b))",
        "self.names.filter(a, a > 'b').size() > 0 || self.names.isSorted()",
        "self.names.map(a, a.trim()).size() > 1 && self.names[0] == self.name",
        "self.labels.exists(key, key.matches('a') && self.labels[key] != '')",
        "'a' in self.labels && isIP(self.name) && self.name.split('.').size() == 4",
    ] {
        let item = json!({"type": "object", "properties": fields, "x-kubernetes-validations": [{"rule": rule}]});
        // With so many items, a tenth of the reported factor is one unit of the rule's own cost.
        let definition = crd("costs.example.com", &list(1_000_000, item));
        let responses = send(servers, "create", &format!("{CRDS}?dryRun=All"), &definition).await;
        let [ours, theirs] = responses
            .map(|response| (response.code, factor.captures(&response.text()).map(|found| found[1].to_owned())));
        found.extend((ours != theirs).then(|| format!("cost {rule}: {ours:?}, expected {theirs:?}")));
    }
    found
}
