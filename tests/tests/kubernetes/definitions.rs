//! The CRDs of `definitions.yaml`: which are accepted, what then becomes of objects, and how OpenAPI describes them.

use super::differential::{compare, differing};
use super::requests::{CRDS, Servers, crd, send, wait_for};
use super::{TIMEOUT, setting, source};
use kubus_proto::json::{entries, items, list, text};
use kubus_tests::https::Answer;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Generated schemas of a short run; `KUBUS_SCHEMAS` sets another number.
const SCHEMAS: u64 = 500;
const GROUP: &str = "definitions.example.com";

pub async fn differences(servers: &mut Servers<'_>, seed: u64) -> Vec<String> {
    let file = std::fs::read_to_string(source("definitions.yaml")).expect("the definitions");
    let cases: Value = serde_saphyr::from_str(&file.replace("x-", "x-kubernetes-")).expect("valid YAML");
    let mut found = Vec::new();
    for patches in written(&cases).into_iter().chain(generated(&cases, seed)) {
        let mut definition = crd(GROUP, patches.get("spec").unwrap_or(&json!({"type": "object"})));
        merge(&mut definition, &patches["definition"]);
        let version = &mut definition["spec"]["versions"][0];
        merge(version, &patches["version"]);
        if let Some(root) = patches.get("root") {
            version["schema"]["openAPIV3Schema"] = root.clone();
        }
        let [ours, theirs] = send(servers, "create", &format!("{CRDS}?dryRun=All"), &definition).await.map(verdict);
        found.extend((ours != theirs).then(|| format!("definition {patches}: {ours:?}, expected {theirs:?}")));
    }
    found.extend(of_objects(servers, &cases["served"]).await);
    found.extend(of_openapi(servers).await);
    found
}

/// The status code, and the places in the schema that have errors. Kubernetes names other places by its internal types.
fn verdict(response: Answer) -> (u16, BTreeSet<String>) {
    let status = response.json();
    let places = items(&status["details"]["causes"]).filter_map(|cause| {
        let (_, place) = text(&cause["field"]).split_once("openAPIV3Schema")?;
        // The notation for a part of a default differs.
        place.split_inclusive(".default").next().map(str::to_owned)
    });
    (response.code, places.collect())
}

fn merge(target: &mut Value, patch: &Value) {
    for (key, value) in entries(patch) {
        if target[key].is_object() {
            merge(&mut target[key], value);
        } else {
            target[key] = value.clone();
        }
    }
}

fn filled(template: &Value, value: &Value) -> Value {
    serde_json::from_str(&template.to_string().replace("\"HERE\"", &value.to_string())).expect("valid JSON")
}

fn written(cases: &Value) -> Vec<Value> {
    let mut all = Vec::new();
    for mut template in items(&cases["written"]).cloned() {
        let values = template.as_object_mut().and_then(|fields| fields.remove("values")).expect("values");
        all.extend(items(&values).map(|value| filled(&template, value)));
    }
    all
}

fn generated(cases: &Value, seed: u64) -> Vec<Value> {
    let mut random = StdRng::seed_from_u64(seed);
    let keywords: Vec<_> =
        entries(&cases["keywords"]).flat_map(|(name, values)| items(values).map(move |value| (name, value))).collect();
    let generate = |_| {
        let mut schema = list(&cases["bases"]).choose(&mut random).expect("a base").clone();
        for _ in 0..random.random_range(1..=2) {
            let (name, value) = *keywords.choose(&mut random).expect("a keyword");
            schema[name] = value.clone();
        }
        json!({"root": filled(list(&cases["places"]).choose(&mut random).expect("a place"), &schema)})
    };
    (0..setting("KUBUS_SCHEMAS").unwrap_or(SCHEMAS)).map(generate).collect()
}

async fn of_objects(servers: &mut Servers<'_>, fields: &Value) -> Vec<String> {
    for response in send(servers, "create", CRDS, &crd(GROUP, &json!({"type": "object", "properties": fields}))).await {
        assert_eq!(response.code, 201, "{}", response.text());
    }
    let things = format!("/apis/{GROUP}/v1/namespaces/default/things");
    wait_for(servers, &("GET", things.clone(), Value::Null), 200).await;
    let mut object = json!({"apiVersion": format!("{GROUP}/v1"), "kind": "Thing", "metadata": {"name": "a"}});
    let mut found = Vec::new();
    for (name, schema) in entries(fields) {
        for example in items(&schema["example"]) {
            object["spec"] = json!({name: example});
            for (operation, target) in [("create", ""), ("apply", "/a")] {
                let [ours, theirs] = send(servers, operation, &format!("{things}{target}?dryRun=All"), &object).await;
                let line = |difference| format!("served {name} {operation} {example}: {difference}");
                found.extend(compare(&ours, &theirs).into_iter().map(line));
            }
        }
    }
    found
}

async fn of_openapi(servers: &mut Servers<'_>) -> Vec<String> {
    let mut found = Vec::new();
    let v3 = format!("/openapi/v3/apis/{GROUP}/v1");
    for (path, schemas) in [(v3.as_str(), "/components/schemas"), ("/openapi/v2", "/definitions")] {
        let pointer = format!("{schemas}/com.example.definitions.v1.Thing/properties/spec");
        let published =
            |response: Answer| serde_json::from_slice::<Value>(&response.body).ok()?.pointer(&pointer).cloned();
        let deadline = Instant::now() + TIMEOUT;
        let differences = loop {
            if let [Some(ours), Some(theirs)] = send(servers, "GET", path, &Value::Null).await.map(published) {
                break differing("", &ours, &theirs);
            }
            assert!(Instant::now() < deadline, "{path} lacks the CRD");
            tokio::time::sleep(Duration::from_millis(200)).await;
        };
        found.extend(differences.iter().map(|difference| format!("{path}: {difference}")));
    }
    found
}
