//! A kind in several versions.

use super::{DEFINITIONS, cluster};
use crate::hook::{Hook, patched, reviewed};
use serde_json::{Value, json};

const V1: &str = "/apis/example.com/v1/namespaces/default/shots";
const V1BETA1: &str = "/apis/example.com/v1beta1/namespaces/default/shots";

/// In `v1beta1` a shot has `slate`, in `v1` scene and take.
fn shots(conversion: Value) -> Value {
    let text = json!({"type": "string"});
    let open = json!({"type": "object", "properties": {"scene": text, "take": text, "slate": text}});
    json!({
        "metadata": {"name": "shots.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "shots", "kind": "Shot"},
            "conversion": conversion,
            "versions": [
                {"name": "v1beta1", "served": true, "storage": false, "deprecated": true,
                    "schema": {"openAPIV3Schema": open.clone()}},
                {"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": open},
                    "additionalPrinterColumns": [{"name": "Take", "type": "string", "jsonPath": ".take"}]},
            ]},
    })
}

#[tokio::test]
async fn without_a_webhook_versions_differ_in_name() {
    let cluster = cluster().await;
    cluster.post(DEFINITIONS, shots(json!({"strategy": "None"}))).await.ok(201);
    let answer = cluster.post(V1BETA1, json!({"metadata": {"name": "a"}, "slate": "h:1"})).await;
    assert_eq!(answer.warnings, ["example.com/v1beta1 Shot is deprecated"]);
    let created = answer.ok(201);
    assert_eq!(created["apiVersion"], "example.com/v1beta1");
    let mut expected = created.clone();
    expected["apiVersion"] = json!("example.com/v1");
    assert_eq!(cluster.get(&format!("{V1}/a")).await.ok(200), expected);
    let list = cluster.get(V1BETA1).await.ok(200);
    assert_eq!((&list["apiVersion"], &list["items"][0]), (&json!("example.com/v1beta1"), &created));
    let patched = cluster.merge(&format!("{V1BETA1}/a"), json!({"slate": "h:2"})).await.ok(200);
    assert_eq!((&patched["apiVersion"], &patched["slate"]), (&json!("example.com/v1beta1"), &json!("h:2")));
    let unknown = cluster.get("/apis/example.com/v2/namespaces/default/shots").await;
    assert_eq!(unknown.code, 404);
}

#[tokio::test]
async fn what_was_stored_in_another_version_is_shown_in_the_one_asked_for() {
    let cluster = cluster().await;
    let mut definition = shots(json!({"strategy": "None"}));
    cluster.post(DEFINITIONS, definition.clone()).await.ok(201);
    let held = json!({"metadata": {"name": "a", "finalizers": ["example.com/wait"]}, "scene": "h"});
    cluster.post(V1, held).await.ok(201);
    definition["spec"]["versions"][0]["storage"] = json!(true);
    definition["spec"]["versions"][1]["storage"] = json!(false);
    cluster.merge(&format!("{DEFINITIONS}/shots.example.com"), definition).await.ok(200);
    // A delete marks the object in its stored version, at a revision after that of the CRD.
    let path = format!("{V1BETA1}/a");
    for answer in [cluster.delete(&path, Value::Null).await, cluster.get(&path).await] {
        assert_eq!(answer.ok(200)["apiVersion"], "example.com/v1beta1");
    }
}

/// A webhook that converts shots between the two versions.
async fn converter() -> Hook {
    Hook::new(|review| {
        let request = &review["request"];
        let wanted = request["desiredAPIVersion"].as_str().expect("version").to_owned();
        let convert = |object: &Value| {
            let mut object = object.clone();
            object["apiVersion"] = json!(wanted);
            let fields = object.as_object_mut().expect("object");
            if wanted.ends_with("/v1") {
                let both = fields.remove("slate").and_then(|both| both.as_str().map(str::to_owned)).expect("slate");
                let (scene, take) = both.split_once(':').expect("scene and take");
                fields.insert("scene".to_owned(), json!(scene));
                fields.insert("take".to_owned(), json!(take));
            } else {
                let text = |value: Option<Value>| value.and_then(|v| v.as_str().map(str::to_owned)).unwrap_or_default();
                let (scene, take) = (text(fields.remove("scene")), text(fields.remove("take")));
                fields.insert("slate".to_owned(), json!(format!("{scene}:{take}")));
            }
            object
        };
        let objects: Vec<Value> = request["objects"].as_array().expect("objects").iter().map(convert).collect();
        json!({"kind": "ConversionReview", "apiVersion": review["apiVersion"],
            "response": {"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": objects}})
    })
    .await
}

/// The conversion of shots by a webhook.
fn by(hook: &Hook) -> Value {
    json!({"strategy": "Webhook",
        "webhook": {"clientConfig": hook.client(), "conversionReviewVersions": ["v1"]}})
}

#[tokio::test]
async fn admission_is_asked_in_the_version_of_its_rules() {
    let (converter, cluster) = (converter().await, cluster().await);
    cluster.post(DEFINITIONS, shots(by(&converter))).await.ok(201);
    let admission = Hook::new(|review| match review["request"]["object"]["take"].as_str() {
        Some("1") => patched(review, &json!([{"op": "replace", "path": "/take", "value": "2"}])),
        _ => reviewed(review, json!({"allowed": false})),
    })
    .await;
    let rule =
        json!({"operations": ["*"], "apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["shots"]});
    let webhook = json!({"name": "takes.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
        "clientConfig": admission.client(), "rules": [rule]});
    let configurations = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
    cluster.post(configurations, json!({"metadata": {"name": "takes"}, "webhooks": [webhook]})).await.ok(201);
    let created = cluster.post(V1BETA1, json!({"metadata": {"name": "a"}, "slate": "h:1"})).await.ok(201);
    assert_eq!((&created["apiVersion"], &created["slate"]), (&json!("example.com/v1beta1"), &json!("h:2")));
    assert_eq!(admission.asked()[0]["request"]["object"]["apiVersion"], "example.com/v1");
    cluster.post(V1BETA1, json!({"metadata": {"name": "b"}, "slate": "h:9"})).await.fails(400);
}

#[tokio::test]
async fn a_webhook_converts_what_is_stored() {
    let (hook, cluster) = (converter().await, cluster().await);
    cluster.post(DEFINITIONS, shots(by(&hook))).await.ok(201);
    let created = cluster.post(V1BETA1, json!({"metadata": {"name": "a"}, "slate": "h:1"})).await.ok(201);
    assert_eq!((&created["apiVersion"], &created["slate"]), (&json!("example.com/v1beta1"), &json!("h:1")));
    let new = cluster.get(&format!("{V1}/a")).await.ok(200);
    assert_eq!((&new["scene"], &new["take"]), (&json!("h"), &json!("1")));
    let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
    let rows = cluster.ask(kubus_proto::request::Method::Get, V1).accept(table).send().await.ok(200);
    assert_eq!(rows["rows"][0]["cells"], json!(["a", "1"]));

    let patched = cluster.merge(&format!("{V1BETA1}/a"), json!({"slate": "h:2"})).await.ok(200);
    assert_eq!(patched["slate"], "h:2");
    cluster.merge(&format!("{V1}/a"), json!({"take": "3"})).await.ok(200);
    for i in 0..3 {
        cluster.post(V1, json!({"metadata": {"name": format!("b{i}")}, "scene": "x", "take": "1"})).await.ok(201);
    }
    let list = cluster.get(V1BETA1).await.ok(200);
    let all: Vec<&Value> = list["items"].as_array().expect("items").iter().map(|item| &item["slate"]).collect();
    assert_eq!(all, ["h:3", "x:1", "x:1", "x:1"]);
    let last = hook.asked().pop().expect("asked");
    assert_eq!(last["request"]["objects"].as_array().map(Vec::len), Some(4), "a list is converted in one go");
    let heard = cluster.post("/kubus/v1/kinds/example.com/v1beta1/shots", new).await.ok(200);
    assert_eq!(heard["slate"], "h:1");
}

#[tokio::test]
async fn a_conversion_that_fails_is_told() {
    let cluster = cluster().await;
    let conversion = json!({"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"],
        "clientConfig": {"service": {"namespace": "default", "name": "convert"}}}});
    cluster.post(DEFINITIONS, shots(conversion)).await.ok(201);
    cluster.post(V1, json!({"metadata": {"name": "a"}, "scene": "h", "take": "1"})).await.ok(201);
    assert_eq!(
        cluster.get(&format!("{V1BETA1}/a")).await.fails(500),
        "conversion webhook for example.com/v1, Kind=Shot failed: Post \"https://convert.default.svc:443/?timeout=30s\": \
         service \"convert\" not found"
    );
    assert_eq!(cluster.get(&format!("{V1}/a")).await.code, 200, "what needs no conversion is served");
}

#[tokio::test]
async fn field_selectors_see_the_converted_object() {
    let hook = Hook::new(|review| {
        let (mut objects, version) = (review["request"]["objects"].clone(), &review["request"]["desiredAPIVersion"]);
        for object in objects.as_array_mut().expect("objects") {
            (object["apiVersion"], object["slate"]) = (version.clone(), object["scene"].clone());
        }
        reviewed(review, json!({"result": {"status": "Success"}, "convertedObjects": objects}))
    })
    .await;
    let cluster = cluster().await;
    let mut definition = shots(
        json!({"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": hook.client()}}),
    );
    definition["spec"]["versions"][0]["selectableFields"] = json!([{"jsonPath": ".slate"}]);
    cluster.post(DEFINITIONS, definition).await.ok(201);
    cluster.post(V1, json!({"metadata": {"name": "a"}, "scene": "here"})).await.ok(201);
    let last = cluster.post(V1, json!({"metadata": {"name": "b"}, "scene": "there"})).await.ok(201);
    let names = |list: Value| {
        list["items"].as_array().expect("items").iter().map(|item| item["metadata"]["name"].clone()).collect::<Vec<_>>()
    };
    let selected = format!("{V1BETA1}?fieldSelector=slate%3Dhere");
    assert_eq!(names(cluster.get(&selected).await.ok(200)), ["a"]);
    cluster.delete(&selected, Value::Null).await.ok(200);
    assert_eq!(names(cluster.get(V1).await.ok(200)), ["b"]);
    let watch = format!(
        "{V1BETA1}?watch=true&resourceVersion={}",
        last["metadata"]["resourceVersion"].as_str().expect("a version")
    );
    let changes = kubus_proto::event::Changes::decode(&cluster.get(&watch).await.bytes).expect("changes").changes;
    assert_eq!(changes[0].before.as_ref().expect("a previous state").fields["slate"], "here");
}

#[tokio::test]
async fn fields_that_a_webhook_adds_are_pruned() {
    let patch = json!([{"op": "add", "path": "/scene", "value": "h"}, {"op": "add", "path": "/stray", "value": "x"}]);
    let (cluster, hook) = (cluster().await, Hook::new(move |review| patched(review, &patch)).await);
    cluster.post(DEFINITIONS, shots(json!({"strategy": "None"}))).await.ok(201);
    let webhook = json!({"name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "clientConfig": hook.client(),
        "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["shots"]}]});
    cluster
        .post(
            "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
            json!({"metadata": {"name": "a"}, "webhooks": [webhook]}),
        )
        .await
        .ok(201);
    let created = cluster.post(V1, json!({"metadata": {"name": "a"}})).await.ok(201);
    assert_eq!((&created["scene"], &created["stray"]), (&json!("h"), &Value::Null));
}
