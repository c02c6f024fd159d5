//! Responses that are served in parts have the same content as small ones.

use crate::common::{CONFIG_MAPS, Cluster};
use crate::custom::render_farm;
use kubus_proto::event::Changes;
use kubus_proto::request::Method;
use serde_json::{Value, json};

/// Enough objects for several parts.
const COUNT: usize = 24;

/// Creates the objects `o00`, `o01` and so on, each with 250 kB more than `object` gives it.
async fn fill(cluster: &Cluster, path: &str, object: impl Fn(usize) -> Value) -> Vec<Value> {
    let mut created = Vec::new();
    for number in 0..COUNT {
        let mut object = object(number);
        object["metadata"] = json!({"name": format!("o{number:02}"), "annotations": {"a": "x".repeat(250_000)}});
        created.push(cluster.post(path, object).await.ok(201));
    }
    created
}

fn names(objects: &Value, pointer: &str) -> Vec<Value> {
    objects.as_array().expect("an array").iter().filter_map(|object| object.pointer(pointer).cloned()).collect()
}

#[tokio::test]
async fn large_list_is_complete_in_every_form() {
    let cluster = Cluster::new().await;
    let created = json!(fill(&cluster, CONFIG_MAPS, |_| json!({})).await);
    let all = names(&created, "/metadata/name");
    assert!(cluster.get(CONFIG_MAPS).await.ok(200)["items"] == created);

    let page = cluster.get(&format!("{CONFIG_MAPS}?limit=20")).await.ok(200);
    assert_eq!(names(&page["items"], "/metadata/name"), all[..20]);
    assert_eq!(page["metadata"]["remainingItemCount"], COUNT - 20);
    for (form, field, pointer) in
        [("Table", "rows", "/cells/0"), ("PartialObjectMetadataList", "items", "/metadata/name")]
    {
        let list =
            cluster.ask(Method::Get, CONFIG_MAPS).accept(&format!("application/json;as={form}")).send().await.ok(200);
        assert_eq!((&list["kind"], names(&list[field], pointer)), (&json!(form), all.clone()));
    }
    let initial = Changes::decode(&cluster.get(&format!("{CONFIG_MAPS}?watch=true")).await.bytes).expect("changes");
    assert_eq!(initial.changes.iter().map(|change| json!(change.name)).collect::<Vec<_>>(), all);

    assert_eq!(names(&cluster.delete(CONFIG_MAPS, Value::Null).await.ok(200)["items"], "/metadata/name"), all);
    assert_eq!(cluster.get(CONFIG_MAPS).await.ok(200)["items"], json!([]));
}

#[tokio::test]
async fn every_part_is_converted_and_selected() {
    let cluster = Cluster::new().await;
    let spec =
        json!({"maxReplicas": 2, "scaleTargetRef": {"kind": "Deployment", "name": "a", "apiVersion": "apps/v1"}});
    let autoscalers = |version| format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers");
    fill(&cluster, &autoscalers("v2"), |_| json!({"spec": spec})).await;
    let list = cluster.get(&autoscalers("v1")).await.ok(200);
    assert_eq!(list["apiVersion"], "autoscaling/v1");
    assert_eq!(names(&list["items"], "/spec/targetCPUUtilizationPercentage"), vec![json!(80); COUNT]);

    cluster.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", render_farm()).await.ok(201);
    let farms = "/apis/studio.example.com/v1/namespaces/default/renderfarms";
    fill(&cluster, farms, |number| {
        let spec = json!({"resolution": "640x480", "image": (number % 12).to_string()});
        json!({"apiVersion": "studio.example.com/v1", "kind": "RenderFarm", "spec": spec})
    })
    .await;
    let list = cluster.get(&format!("{farms}?fieldSelector=spec.image=11")).await.ok(200);
    assert_eq!(names(&list["items"], "/metadata/name"), ["o11", "o23"]);
}
