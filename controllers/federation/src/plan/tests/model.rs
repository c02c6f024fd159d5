//! A seeded simulation. Users change policies, labels and members, while members fail, watches lag, writes are refused
//! or arrive late and out of order, and the leader changes.

use super::world::{MEMBERS, World, key, policy_key, web, workload};
use crate::api::{HUB, POLICY};
use crate::health::State;
use crate::kinds::Kind;
use crate::objects::Key;
use crate::plan::{Operation, Write};
use kubus_proto::PLACEMENT;
use kubus_proto::json::number;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const SEEDS: u64 = 12;
const STEPS: usize = 150;

struct Model {
    world: World,
    random: StdRng,
    in_flight: Vec<InFlight>,
}

struct InFlight {
    write: Write,
    /// The lowest replica count that the user has asked for since it was planned.
    floor: i64,
    /// Whether its cluster had pods then.
    had_pods: bool,
}

fn db() -> Key {
    key(Kind::StatefulSet, "db")
}

/// What the members' own administrators have created. One has the name of an object of the hub.
fn foreign() -> [(&'static str, Key); 3] {
    [
        ("east", key(Kind::Deployment, "own")),
        ("west", key(Kind::ConfigMap, "own")),
        ("north", key(Kind::Secret, "unused")),
    ]
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut model =
            Self { world: World::new(&json!({})), random: StdRng::seed_from_u64(seed), in_flight: Vec::new() };
        let policy = model.random_policy();
        let world = &mut model.world;
        world.join("north");
        world.add(HUB, &policy_key(), policy);
        world.add(HUB, &key(Kind::Service, "web"), json!({"spec": {"selector": {"app": "web"}}}));
        world.add(HUB, &db(), workload("db", 1, &json!({})));
        world.patch(HUB, &db(), &json!({"metadata": {"annotations": {PLACEMENT: "web"}}}));
        world.patch(HUB, &web(), &json!({"metadata": {"labels": {"placed": "yes"}}}));
        foreign().iter().for_each(|(name, key)| world.add(name, key, json!({"spec": {"replicas": 1}})));
        model
    }

    fn random_policy(&mut self) -> Value {
        let random = &mut self.random;
        let count = random.random_range(1..=3);
        let names: Vec<_> = ["east", "north", "west", HUB].sample(random, count).collect();
        let resources = json!([{"kind": "Deployment", "matchLabels": {"placed": "yes"}}, {"kind": "StatefulSet"},
            {"kind": "Service"}, {"kind": "Secret", "name": "unused"}]);
        json!({"spec": {
            "resources": resources,
            "clusters": if random.random_bool(0.7) { json!({"names": names}) } else { json!({"matchLabels": {"zone": "a"}}) },
            "replicas": (["Duplicate", "ByWeight"].choose(random)),
            "weights": {"east": random.random_range(1..4)},
            "rollout": (["Parallel", "Sequential"].choose(random)),
            "removeOnDelete": true,
            "author": {"username": "jane"},
        }})
    }

    fn desired(&self) -> i64 {
        number(&self.world.get(HUB, &web())["spec"]["replicas"])
    }

    fn pods_in(&self, cluster: &str) -> i64 {
        let pods = self.world.sites[cluster].pods.iter();
        pods.filter(|(key, _)| key.namespace == "shop" && key.name.starts_with("web")).map(|(_, pods)| pods).sum()
    }

    fn pods(&self) -> i64 {
        self.world.sites.keys().map(|name| self.pods_in(name)).sum()
    }

    fn change(&mut self) {
        let member = *MEMBERS.choose(&mut self.random).expect("a member");
        let is_set = self.random.random_bool(0.5);
        let count = self.random.random_range(1..9);
        let policy = self.random_policy();
        let world = &mut self.world;
        match self.random.random_range(0..13) {
            0..3 => world.add(HUB, &policy_key(), policy),
            3 => _ = world.remove(HUB, &policy_key()),
            4 => {
                _ = world.patch(HUB, &web(), &json!({"metadata": {"labels": {"placed": (count > 2).then_some("yes")}}}))
            }
            5 => {
                let labels = json!({"metadata": {"labels": {"zone": is_set.then_some("a")}}});
                world.patch(HUB, &key(Kind::MemberCluster, member), &labels);
            }
            6 => {
                world.patch(HUB, &web(), &json!({"spec": {"replicas": count}}));
                self.in_flight.iter_mut().for_each(|write| write.floor = count.min(write.floor));
            }
            7 => {
                _ = world.patch(HUB, &web(), &json!({"spec": {"template": {"spec": {"hostname": count.to_string()}}}}))
            }
            8 => world.site(member).spec.drained = count < 3,
            9 => {
                world.site(member).state =
                    [State::Ready, State::Ready, State::Unreachable, State::Failed][count as usize % 4]
            }
            10 => world.site(member).is_full = count < 4,
            11 => {
                world.site(member).refused =
                    [Kind::Service, Kind::Deployment].into_iter().filter(|_| count < 3).collect()
            }
            _ => {
                while !self.in_flight.is_empty() {
                    self.finish_write();
                }
                self.world.forget();
            }
        }
    }

    /// Executes one write, and checks what it did.
    fn finish_write(&mut self) {
        let InFlight { write, floor, had_pods } =
            self.in_flight.swap_remove(self.random.random_range(0..self.in_flight.len()));
        let Write { cluster, key, operation } = &write;
        let before = self.pods();
        let old = self.world.get(cluster, key).clone();
        self.world.execute(&write);
        assert!(self.pods() >= before.min(floor), "{before} pods became {}, of {floor}: {write:?}", self.pods());
        if foreign().contains(&(cluster.as_str(), key.clone())) {
            assert_eq!(*self.world.get(cluster, key), old, "a member's own object was changed");
        }
        if matches!(operation, Operation::Delete { .. }) && cluster != HUB && self.world.get(cluster, key).is_null() {
            // Pods do not wait for a Service, so a cluster that is selected again may start them before this arrives.
            let is_needed = (key.kind == Kind::Service && had_pods) || ["robot", "pull"].contains(&key.name.as_str());
            assert!(!is_needed || self.pods_in(cluster) == 0, "{key} left {cluster} before the pods");
        }
        assert!(
            key.kind != Kind::StatefulSet || !matches!(operation, Operation::Delete { .. }),
            "{key} left {cluster}"
        );
    }

    fn step(&mut self) {
        if self.random.random_bool(0.2) {
            self.change();
        }
        for name in MEMBERS.into_iter().chain([HUB]) {
            if self.random.random_bool(0.6) {
                self.world.run_controllers(name);
            }
            if self.random.random_bool(0.6) {
                self.world.deliver_events(name);
            }
        }
        for write in self.world.plan().0 {
            self.in_flight.push(InFlight { floor: self.desired(), had_pods: self.pods_in(&write.cluster) > 0, write });
        }
        while !self.in_flight.is_empty() && self.random.random_bool(0.8) {
            self.finish_write();
        }
    }

    /// Ends the faults, and checks that `web` runs exactly where a last policy wants it.
    fn converge(&mut self) {
        while !self.in_flight.is_empty() {
            self.finish_write();
        }
        for site in self.world.sites.values_mut() {
            site.state = State::Ready;
            site.is_full = false;
            site.spec.drained = false;
            site.refused.clear();
        }
        let mut policy = self.random_policy();
        policy["spec"]["clusters"] = json!({"names": ["east", "west"]});
        let factor = if policy["spec"]["replicas"] == "Duplicate" { 2 } else { 1 };
        self.world.add(HUB, &policy_key(), policy);
        self.world.patch(HUB, &web(), &json!({"metadata": {"labels": {"placed": "yes"}}})).settle();
        assert_eq!(self.world.placed(&web()), "Complete", "{}", self.world.report());
        assert_eq!(self.pods(), self.desired() * factor);
        assert_eq!(self.pods_in("east") + self.pods_in("west"), self.pods());
        let template = &self.world.get(HUB, &web())["spec"]["template"];
        assert_eq!(self.world.field(&web(), "/spec/template"), [template.clone(), template.clone()]);
        // A StatefulSet that stays there keeps its namespace's Services and configuration.
        let north = &self.world.sites["north"].store;
        let is_managed = |object: &Value| object["metadata"]["annotations"][POLICY].is_string();
        assert!(north.contains_key(&db()) || !north.values().any(is_managed), "{north:?}");
    }
}

pub fn seeds() -> std::ops::Range<u64> {
    let variable = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    variable("KUBUS_SEED").map_or(0..variable("KUBUS_SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1)
}

#[test]
fn no_seed_makes_the_hub_lose_availability_or_touch_foreign_objects() {
    for seed in seeds() {
        println!("KUBUS_SEED={seed}");
        let mut model = Model::new(seed);
        (0..STEPS).for_each(|_| model.step());
        model.converge();
    }
}
