//! A store whose writes can fail before or after they are committed.

use super::*;
use crate::lock;
use crate::store::{Api, Saved};
use futures::executor::block_on;
use futures::future::BoxFuture;
use kubus_client::BusError;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, Reason, codec};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Mutex;

pub struct Store {
    /// By path.
    objects: Mutex<BTreeMap<String, Value>>,
    random: Mutex<StdRng>,
    /// The share of writes that fail.
    pub failure_rate: f64,
}

impl Store {
    pub fn new(seed: u64) -> Self {
        Self { objects: Mutex::default(), random: Mutex::new(StdRng::seed_from_u64(seed)), failure_rate: 0.0 }
    }

    pub fn count(&self, plural: &str) -> usize {
        lock(&self.objects).keys().filter(|path| path.contains(&format!("/{plural}/"))).count()
    }

    pub fn load(&self) -> Saved {
        block_on(Saved::load(self)).expect("reads do not fail")
    }

    pub fn save(&self, saved: &mut Saved, world: &World) -> Result<(), BusError> {
        if saved.has(&world.tracker.problems, &world.notifier.statuses) {
            return Ok(());
        }
        block_on(saved.save(self, world.tracker.problems.clone(), &world.notifier.statuses))
    }

    #[track_caller]
    pub fn assert_has(&self, world: &World) {
        let by_id = |problems: &[Problem]| -> BTreeMap<String, Problem> {
            problems.iter().map(|problem| (problem.id.clone(), problem.clone())).collect()
        };
        let stored = self.load();
        assert_eq!(by_id(&stored.problems), by_id(&world.tracker.problems));
        assert_eq!(stored.statuses, world.notifier.statuses);
    }

    /// `None` if the object does not exist.
    fn execute(&self, request: &ApiRequest) -> Option<Value> {
        let mut objects = lock(&self.objects);
        let path = &request.path;
        let body: Value = codec::decode(&request.body).unwrap_or_default();
        match (request.method, path.strip_suffix("/status")) {
            (Method::Get, _) if ["/problems", "/problemreceivers"].iter().any(|end| path.ends_with(end)) => {
                let items = objects.iter().filter(|(key, _)| key.starts_with(path)).map(|(_, object)| object);
                return Some(json!({"items": Vec::from_iter(items)}));
            }
            (Method::Get, _) => return objects.get(path).cloned(),
            (Method::Delete, _) => return objects.remove(path),
            (Method::Post, _) => _ = objects.insert(format!("{path}/{}", body["metadata"]["name"].as_str()?), body),
            (_, Some(path)) => objects.get_mut(path)?["status"] = body[0]["value"].clone(),
            (_, None) => _ = objects.insert(path.clone(), body),
        }
        Some(json!({}))
    }
}

impl Api for Store {
    fn send(&self, request: ApiRequest) -> BoxFuture<'_, Result<Value, BusError>> {
        let refusal = |reason| BusError::from(ApiError::new(reason, "refused"));
        let mut random = lock(&self.random);
        let result = if request.method == Method::Get || !random.random_bool(self.failure_rate) {
            self.execute(&request).ok_or_else(|| refusal(Reason::NotFound))
        } else if random.random() {
            Err(refusal(Reason::Forbidden))
        } else {
            self.execute(&request);
            Err(BusError::NoLeader { waited_ms: 0 })
        };
        Box::pin(std::future::ready(result))
    }
}

#[test]
fn problem_gets_an_event_when_it_opens_and_when_it_is_resolved() {
    let mut world = World::new([("hook", receiver(Format::Webhook))]);
    let store = Store::new(0);
    let mut saved = store.load();
    for step in 0..100 {
        world.run(STEP_S, (step < 50).then(|| crash("shop", "web")).as_slice());
        store.save(&mut saved, &world).expect("saved");
    }
    assert_eq!(Vec::from_iter(saved.transitions.iter().map(|transition| transition.reason)), ["Opened", "Resolved"]);
}

#[test]
fn failover_keeps_every_problem_and_repeats_no_notification() {
    let symptoms = Vec::from_iter((0..60).map(|number| crash(&format!("team-{}", number % 3), &number.to_string())));
    let mut world = World::new([("hook", receiver(Format::Webhook))]);
    world.run(60, &symptoms);
    world.run(200, &symptoms[..5]);
    let sent = world.log("hook");
    let mut store = Store::new(0);
    store.save(&mut store.load(), &world).expect("saved");

    for failure_rate in [0.1, 0.1, 0.5, 0.0, 0.0] {
        store.failure_rate = failure_rate;
        let mut saved = store.load();
        world.take_over(&saved);
        world.run(30, &symptoms[..5]);
        _ = store.save(&mut saved, &world);
        store.assert_has(&world);
        assert_eq!(saved.transitions, []);
    }
    assert_eq!(["problems", "problemreceivers"].map(|plural| store.count(plural)), [60, 1]);
    assert_eq!(world.log("hook"), sent);
    store.failure_rate = 1.0;
    store.save(&mut store.load(), &world).expect("an idle leader writes nothing");
}
