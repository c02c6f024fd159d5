//! An informer whose bus loses, repeats, delays and drops: it ends with exactly the server's state.

use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_client::api::DeleteOptions;
use kubus_client::cache::Watches;
use kubus_client::{Api, Bus, Credentials, Patch};
use kubus_tests::Cluster;
use kubus_tests::relay::{Faults, Relay};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Changes made while the informer listens.
const CHANGES: usize = 1_500;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_informer_over_a_bad_bus_ends_with_the_servers_state() {
    let seed = kubus_tests::seed();
    let mut random = StdRng::seed_from_u64(seed);
    let cluster = Cluster::up(&["--control-planes", "3", "--nodes", "0", "--runtime", "sim"]);
    let good = cluster.bus().await;
    let faults = Faults { lost: 10, repeated: 10, delayed: 10 };
    let mut relay = Relay::start(good.nats().expect("NATS").clone(), faults, seed).await;

    let mut credentials = Credentials::load(&cluster.home().join("credentials/admin.json")).expect("credentials");
    credentials.servers = vec![relay.url().to_owned()];
    let bad = Bus::connect_retrying(&credentials).await;
    let mut watches = Watches::default();
    let events = Api::<ConfigMap>::namespaced(&bad, "default").watch();
    // An error ends the informer: the watch must recover from these faults without a new list.
    let store = watches.add(events.take_while(|event| std::future::ready(event.is_ok())).boxed());
    let informer = tokio::spawn(async move {
        loop {
            watches.changed().await;
        }
    });

    let api = Api::<ConfigMap>::namespaced(&good, "default");
    let mut names: Vec<String> = Vec::new();
    for i in 0..CHANGES {
        match random.random_range(0..10) {
            0..5 => {
                let name = format!("c{i}");
                let metadata = ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() };
                api.create(&ConfigMap { metadata, ..ConfigMap::default() }).await.expect("created");
                names.push(name);
            }
            5..8 if !names.is_empty() => {
                let name = names.choose(&mut random).expect("a name").clone();
                let patch = serde_json::json!({"data": {"i": i.to_string()}});
                api.patch(&name, Patch::Merge(&patch)).await.expect("patched");
            }
            _ if !names.is_empty() => {
                let name = names.swap_remove(random.random_range(0..names.len()));
                api.delete(&name, &DeleteOptions::default()).await.expect("deleted");
            }
            _ => {}
        }
        if i == CHANGES / 3 || i == 2 * CHANGES / 3 {
            relay.bounce();
        }
    }

    let list = api.list().await.expect("a list");
    let versions = |objects: Vec<ConfigMap>| -> BTreeMap<String, String> {
        objects.into_iter().filter_map(|o| Some((o.metadata.name?, o.metadata.resource_version?))).collect()
    };
    let expected = versions(list);
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let seen = versions(store.borrow().iter().map(|o| (**o).clone()).collect());
        if seen == expected {
            break;
        }
        if Instant::now() > deadline {
            let wrong: Vec<_> =
                expected.iter().filter(|(name, version)| seen.get(*name) != Some(version)).take(5).collect();
            let extra: Vec<_> = seen.keys().filter(|name| !expected.contains_key(*name)).take(5).collect();
            panic!(
                "seed {seed}: {} seen, {} there; missing or stale {wrong:?}, extra {extra:?}",
                seen.len(),
                expected.len()
            );
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    println!("{CHANGES} changes, {} objects left, the same in the informer", expected.len());
    informer.abort();
}
