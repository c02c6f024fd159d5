//! A store whose writes can fail before or after they are committed.

use super::*;
use crate::lock;
use crate::store::{Record, Saved};
use futures::executor::block_on;
use futures::future::BoxFuture;
use kubus_api::Object;
use kubus_client::BusError;
use kubus_proto::{ApiError, Reason};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Mutex;

type Key = (&'static str, String);

pub struct Store {
    /// By plural and name.
    objects: Mutex<BTreeMap<Key, Value>>,
    random: Mutex<StdRng>,
    /// The share of writes that fail.
    pub failure_rate: f64,
}

impl Store {
    pub fn new(seed: u64) -> Self {
        Self { objects: Mutex::default(), random: Mutex::new(StdRng::seed_from_u64(seed)), failure_rate: 0.0 }
    }

    pub fn count(&self, plural: &str) -> usize {
        lock(&self.objects).keys().filter(|key| key.0 == plural).count()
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

    /// Deletes the object unless there is a new one.
    fn write(&self, key: Key, object: Option<Value>) -> Result<(), BusError> {
        let mut random = lock(&self.random);
        let fails = random.random_bool(self.failure_rate);
        if fails && random.random::<bool>() {
            return Err(ApiError::new(Reason::Forbidden, "refused").into());
        }
        let mut objects = lock(&self.objects);
        match object {
            Some(object) => objects.insert(key, object),
            None => objects.remove(&key),
        };
        if fails { Err(BusError::NoLeader { waited_ms: 0 }) } else { Ok(()) }
    }
}

impl crate::store::Store for Store {
    fn list<K: Record>(&self) -> BoxFuture<'_, Result<Vec<Object<K>>, BusError>> {
        let objects = lock(&self.objects);
        let stored = objects.iter().filter(|(key, _)| key.0 == K::PLURAL);
        let listed: Vec<Object<K>> =
            stored.map(|(_, object)| serde_json::from_value(object.clone()).expect("an object")).collect();
        Box::pin(std::future::ready(Ok(listed)))
    }

    fn put<K: Record>(&self, object: Object<K>) -> BoxFuture<'_, Result<String, BusError>> {
        let result = self.write((K::PLURAL, object.name().to_owned()), Some(json!(object)));
        Box::pin(std::future::ready(result.map(|()| String::new())))
    }

    fn delete<K: Record>(&self, name: String) -> BoxFuture<'_, Result<(), BusError>> {
        Box::pin(std::future::ready(self.write((K::PLURAL, name), None)))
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

#[test]
fn withdrawal_that_an_earlier_release_stored_is_read_and_removed() {
    let finding = Finding { summary: "it fails; then it was scaled to zero".into(), ..Finding::default() };
    let stored = Problem { id: "1".into(), finding, ..Problem::default() }.to_object();
    let mut finding = Problem::from_object(stored).expect("a problem").finding;
    assert_eq!(finding.withdrawal, Some(Withdrawal::ScaledToZero));
    finding.set_withdrawal(None);
    assert_eq!(finding.summary, "it fails");
}
