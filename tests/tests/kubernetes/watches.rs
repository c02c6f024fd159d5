//! The same writes go to Kubus and to kube-apiserver, and their watchers must get the same events.

use super::differential::{JSON, differing};
use super::{known_differences, reference, source, stop_controllers};
use kubus_tests::Cluster;
use kubus_tests::https::Https;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// An entry of `watches.yaml`.
#[derive(Deserialize)]
struct Scenario {
    collection: String,
    object: Value,
    /// A method, what follows the collection's path, and a body.
    steps: Vec<(String, String, Value)>,
}

/// The events of the object `name`, from its creation on.
async fn events(client: &Https, name: &str, scenario: &Scenario) -> Vec<Value> {
    let Scenario { collection, object, steps } = scenario;
    let create = async |object_name: &str| {
        let mut object = object.clone();
        object["metadata"]["name"] = object_name.into();
        object["metadata"]["labels"] = json!({"case": name});
        client.create(collection, &object).await
    };
    let mut watch =
        client.watch(&format!("{collection}?watch=true&resourceVersion=0&labelSelector=case%3D{name}"), &[]).await;
    create(name).await;
    for (method, rest, body) in steps {
        let header = format!("content-type: {}", if method == "PATCH" { "application/merge-patch+json" } else { JSON });
        let path = format!("{collection}{rest}").replace("NAME", name);
        let response = client.ask(method, &path, &[&header], body.to_string().replace("NAME", name)).await;
        assert!(response.code < 300, "{method} {path}: {}", response.text());
    }
    // Its event ends the sequence.
    create(&format!("{name}-end")).await;
    let mut events = Vec::new();
    while let Some(mut event) = watch.next().await.filter(|event| event["object"]["metadata"]["name"] == name) {
        let metadata = &mut event["object"]["metadata"];
        metadata["deletionTimestamp"] = metadata["deletionTimestamp"].is_string().into();
        events.push(event);
    }
    events
}

#[tokio::test]
async fn watch_events_agree_with_kube_apiserver() {
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=0", "--disable=ingress,local-storage"]);
    cluster.wait_for("kubus get serviceaccount default", super::TIMEOUT, |_| true);
    stop_controllers(&cluster);
    let (reference, _processes) = reference(&cluster, "").await;
    reference.create("/api/v1/namespaces/default/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let text = std::fs::read_to_string(source("watches.yaml")).expect("the scenarios");
    let scenarios: BTreeMap<String, Scenario> = serde_saphyr::from_str(&text).expect("valid scenarios");

    let mut found = Vec::new();
    for (name, scenario) in &scenarios {
        let ours = events(&cluster.https(1), name, scenario).await;
        let theirs = events(&reference, name, scenario).await;
        let types = |events: &[Value]| Value::from_iter(events.iter().map(|event| event["type"].clone()));
        let differences = if types(&ours) == types(&theirs) {
            differing("", &json!(ours), &json!(theirs))
        } else {
            let last = differing("/last", &json!(ours.last()), &json!(theirs.last()));
            [vec![format!("{}, expected {}", types(&ours), types(&theirs))], last].concat()
        };
        found.extend(differences.iter().map(|difference| format!("watch {name}: {difference}")));
    }
    let known = known_differences("known_differences.txt");
    found.retain(|line| !known.is_match(line));
    assert!(found.is_empty(), "unknown differences:\n{}", found.join("\n"));
}
