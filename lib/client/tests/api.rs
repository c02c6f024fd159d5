//! The typed client and the controller loop against a simulated API server.
#![allow(clippy::unwrap_used)]

use crate::support::apiserver::Apiserver;
use crate::support::{Nats, soon};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kubus_client::api::DeleteOptions;
use kubus_client::cache::{Store, Watches};
use kubus_client::controller::{self, Controller, Job, Plan};
use kubus_client::{Api, Bus, DynamicObject, HasMetadata, Patch};
use kubus_proto::Reason;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

fn config_map(name: &str) -> ConfigMap {
    serde_json::from_value(json!({"metadata": {"name": name, "labels": {"n": name}}, "data": {"v": "1"}})).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn typed_requests_return_objects_and_reasons() {
    let nats = Nats::start();
    let _server = Apiserver::start(nats.port).await;
    let maps = Api::<ConfigMap>::namespaced(&nats.connect("admin").await, "default");
    let created = maps.create(&config_map("a")).await.unwrap();
    assert_eq!(maps.create(&config_map("a")).await.unwrap_err().reason(), Some(Reason::AlreadyExists));
    assert!(maps.get_opt("b").await.unwrap().is_none());
    maps.patch("a", Patch::Merge(&json!({"data": {"w": "2"}}))).await.unwrap();
    let dynamic = maps.cast::<DynamicObject>().get("a").await.unwrap();
    assert_eq!((dynamic.name(), &dynamic.data["data"]), ("a", &json!({"v": "1", "w": "2"})));
    assert_eq!(maps.replace("a", &created).await.unwrap_err().reason(), Some(Reason::Conflict));
    maps.create(&config_map("b")).await.unwrap();
    assert_eq!(maps.clone().labels("n=b").list().await.unwrap().len(), 1);
    maps.delete("a", &DeleteOptions::default()).await.unwrap();
    assert_eq!(maps.list().await.unwrap().len(), 1);
}

/// Deletes every ConfigMap, and fails at its first attempt.
#[derive(Default)]
struct Sweeper {
    has_failed: AtomicBool,
}

impl Controller for Sweeper {
    type Caches = Store<ConfigMap>;
    const LEASE: &'static str = "sweeper";
    const JOB_LIMIT: usize = 1;

    fn watch(&self, bus: &Bus, watches: &mut Watches) -> Store<ConfigMap> {
        watches.add(Api::<ConfigMap>::all(bus).watch())
    }

    fn plan(&self, maps: &Store<ConfigMap>, _: Timestamp) -> Plan {
        Plan { jobs: maps.borrow().iter().map(|map| map.name().to_owned()).collect(), ..Plan::default() }
    }

    async fn execute(self: Arc<Self>, job: Job, name: String) -> anyhow::Result<()> {
        anyhow::ensure!(self.has_failed.swap(true, Ordering::Relaxed), "the first attempt fails");
        Ok(Api::<ConfigMap>::namespaced(&job.bus, "default").delete(&name, &DeleteOptions::default()).await?)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn controller_retries_a_failed_job() {
    let nats = Nats::start();
    let _server = Apiserver::start(nats.port).await;
    let bus = nats.connect("admin").await;
    let maps = Api::<ConfigMap>::namespaced(&bus, "default");
    maps.create(&config_map("a")).await.unwrap();
    let running = tokio::spawn(controller::run(bus, "one".to_owned(), Sweeper::default()));
    let mut watches = Watches::default();
    let store = watches.add(maps.watch());
    let is_deleted = || store.borrow().get("default", "a").is_none();
    while !(watches.is_ready() && is_deleted()) {
        soon("a change", watches.changed()).await;
    }
    running.abort();
}
