//! Whatever the API accepts, its consumers can decode.

use super::{TIMEOUT, cases, merge_patch};
use k8s_openapi::api::{apps, autoscaling, batch, core, discovery, networking, policy, storage};
use kubus_proto::go_types::{Form, Table};
use kubus_proto::path::ResourcePath;
use kubus_proto::typed;
use kubus_tests::Cluster;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const WRITES_PER_KIND: usize = 40;

/// A value of the right type, with random fields left out, null, zero or extreme.
fn arbitrary(form: &Form, random: &mut StdRng, depth: u8) -> Value {
    let choices = match form {
        Form::Message(message) if depth > 0 => {
            let fields = Table::whole().fields(message);
            let share = (2.0 / fields.len() as f64).min(0.6);
            let chosen: Vec<_> =
                fields.iter().filter(|field| !field.name.is_empty() && random.random_bool(share)).collect();
            return chosen.into_iter().map(|field| (field.name, arbitrary(&field.form, random, depth - 1))).collect();
        }
        Form::List(item) => return json!([arbitrary(item, random, depth)]),
        Form::Map(item) => return json!({"cpu": arbitrary(item, random, depth)}),
        Form::Text => json!(["", "x", "True"]),
        Form::Integer | Form::IntOrString | Form::Quantity => json!([0, -1, i32::MAX]),
        Form::Bool => json!([true, false, false]),
        Form::Time => json!(["0001-01-01T00:00:00Z", "9999-01-01T00:00:00Z", "2026-01-01T00:00:00.5+01:00"]),
        _ => json!([]),
    };
    // The fourth choice is null.
    choices[random.random_range(0..4)].clone()
}

/// Decodes an object of a kind that components read as a type, without dropping any field.
fn assert_decodes(mut object: Value) {
    typed::fill_condition_times(&mut object);
    macro_rules! decode {
        ($($kind:ty),*) => {$(
            if object["kind"] == <$kind as k8s_openapi::Resource>::KIND {
                typed::from_value::<$kind>(&object).unwrap_or_else(|error| panic!("{error}: {object}"));
            }
        )*};
    }
    decode!(
        apps::v1::DaemonSet,
        apps::v1::Deployment,
        apps::v1::ReplicaSet,
        apps::v1::StatefulSet,
        apps::v1::ControllerRevision
    );
    decode!(
        core::v1::Namespace,
        core::v1::Node,
        core::v1::Pod,
        core::v1::Service,
        core::v1::Endpoints,
        core::v1::Secret
    );
    decode!(core::v1::PersistentVolume, core::v1::PersistentVolumeClaim, core::v1::ReplicationController);
    decode!(batch::v1::CronJob, batch::v1::Job, discovery::v1::EndpointSlice, storage::v1::StorageClass);
    decode!(networking::v1::Ingress, networking::v1::IngressClass, networking::v1::NetworkPolicy);
    decode!(policy::v1::PodDisruptionBudget, autoscaling::v2::HorizontalPodAutoscaler);
}

#[tokio::test]
async fn no_accepted_write_stops_a_component() {
    let cluster = Cluster::up(&["--runtime=sim"]);
    let seed = std::env::var("KUBUS_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let (client, mut random, mut accepted) = (cluster.https(1), StdRng::seed_from_u64(seed), 0);
    cluster.run("kubus create namespace odd");
    cluster.wait_for("kubus -n odd get serviceaccount default", TIMEOUT, |_| true);
    for mut object in cases::objects() {
        if let Some(namespace) = object.pointer_mut("/involvedObject/namespace") {
            *namespace = json!("odd");
        }
        let row = cases::row(&object);
        let collection = ResourcePath::of(row, if row.namespaced { "odd" } else { "" }, "", "");
        let path = format!(
            "{collection}/{}",
            client.create(&collection, &object).await["metadata"]["name"].as_str().expect("a name")
        );
        let parts = Table::whole().fields(cases::message(&object)).iter().filter(|field| field.name != "metadata");
        for part in parts.cycle().take(WRITES_PER_KIND) {
            // A spec is only tried, since two billion replicas would be created for real.
            let target = if part.name == "status" { format!("{path}/status") } else { format!("{path}?dryRun=All") };
            let response =
                merge_patch(&client, &target, &json!({part.name: arbitrary(&part.form, &mut random, 4)})).await;
            assert!(response.code < 500, "{}", response.text());
            if response.code == 200 {
                accepted += 1;
                assert_decodes(response.json());
            }
        }
    }
    assert!(accepted > 500, "only {accepted} writes were accepted");
    let without_time = json!({"status": {"conditions": [{"type": "Seen", "status": "True"}]}});
    assert_eq!(merge_patch(&client, "/api/v1/namespaces/odd/services/x/status", &without_time).await.code, 200);
    cluster.run("kubus -n odd label service x still=writable");

    cluster.run("kubus restart");
    cluster.run("kubus create deployment web --image=nginx");
    cluster.wait_for("kubus get deployment web", TIMEOUT, |out| out.contains("1/1"));
    for log in std::fs::read_dir(cluster.home().join("logs")).expect("logs").flatten() {
        let log = std::fs::read_to_string(log.path()).expect("text");
        assert_eq!(log.lines().find(|line| line.contains("panicked") || line.contains("cannot be decoded")), None);
    }
}
