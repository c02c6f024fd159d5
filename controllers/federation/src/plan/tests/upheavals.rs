//! A seeded simulation of restores, quotas, pauses and autoscalers, while members fail and watches lag. The `World`
//! checks in every plan that the hub reports no more pods than it has seen.

use super::model::seeds;
use super::world::{Backup, MEMBERS, World, image, key, marked, policy_key, web, workload};
use crate::api::HUB;
use crate::health::State;
use crate::kinds::Kind;
use crate::objects::Key;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const ROUNDS: usize = 4;
const STEPS: usize = 10;

fn change(world: &mut World, random: &mut StdRng) {
    let member = *MEMBERS.choose(random).expect("a member");
    let is_set = random.random_bool(0.6);
    let count: i64 = random.random_range(1..9);
    let autoscaler = web().with_kind(Kind::HorizontalPodAutoscaler);
    let extra = key(Kind::Deployment, "extra");
    let target = json!({"kind": "Deployment", "name": "web"});
    match random.random_range(0..9) {
        0 => _ = world.patch(HUB, &web(), &json!({"spec": {"replicas": count}})),
        1 => _ = world.patch(HUB, &web(), &image(&count.to_string())),
        2 => _ = world.patch(HUB, &web(), &json!({"spec": {"paused": is_set.then_some(true)}})),
        3 => world.site(member).quota = is_set.then_some(count / 3),
        4 => world.site(member).state = if is_set { State::Failed } else { State::Ready },
        5 if is_set => world.add(
            HUB,
            &autoscaler,
            json!({"spec": {"scaleTargetRef": target, "minReplicas": 1, "maxReplicas": count}}),
        ),
        5 => _ = world.remove(HUB, &autoscaler),
        6 if is_set => world.add(HUB, &extra, marked(workload("extra", count, &json!({})))),
        6 => _ = world.remove(HUB, &extra),
        7 => _ = world.set_policy(&json!({"weights": {member: count % 3}})),
        _ => _ = world.set_policy(&json!({"clusters": {"names": MEMBERS.sample(random, 2).collect::<Vec<_>>()}})),
    }
}

fn step(world: &mut World, random: &mut StdRng) {
    for name in MEMBERS.into_iter().chain([HUB]).filter(|_| random.random_bool(0.6)) {
        world.deliver_events(name);
        world.run_controllers(name);
    }
    let mut writes = world.plan().0;
    writes.shuffle(random);
    writes.iter().for_each(|write| world.execute(write));
}

/// At rest, all replicas run or the policy says why not, and the hub reports no more than run.
fn check(world: &World) {
    let ready = MEMBERS.iter().map(|name| &world.sites[name]).filter(|site| site.state == State::Ready);
    let running: i64 = ready.filter_map(|site| site.pods.get(&web())).sum();
    let source = world.source(&web()).workload;
    assert!(source.status.available_replicas <= running, "{running} run: {:?}", source.status);
    let is_explained = world.get(HUB, &policy_key())["status"]["problems"].to_string().contains("Deployment web")
        || world.report().contains("its autoscaler runs fewer");
    assert!(running >= source.replicas() || is_explained, "{running} run: {}", world.get(HUB, &web()));
}

/// The UID and template of each Deployment in a member.
fn deployments(world: &World) -> BTreeMap<(&'static str, Key), [Value; 2]> {
    let all =
        MEMBERS.into_iter().flat_map(|name| world.sites[name].store.iter().map(move |(key, copy)| (name, key, copy)));
    all.filter(|(_, key, _)| key.kind == Kind::Deployment)
        .map(|(name, key, copy)| {
            ((name, key.clone()), [copy["metadata"]["uid"].clone(), copy["spec"]["template"].clone()])
        })
        .collect()
}

fn restore(world: &mut World, backup: &Backup, random: &mut StdRng) {
    let before = deployments(world);
    world.restore(backup);
    (0..STEPS).for_each(|_| step(world, random));
    assert_eq!(deployments(world.settle()), before);
    check(world);
    if random.random_bool(0.5) {
        check(world.adopt(MEMBERS.choose(random).expect("a member")).settle());
    }
    check(world.overwrite().settle());
}

#[test]
fn no_seed_makes_the_hub_revert_a_member_or_report_more_than_runs() {
    for seed in seeds() {
        println!("KUBUS_SEED={seed}");
        let random = &mut StdRng::seed_from_u64(seed);
        let resources = json!([{"kind": "Deployment"}, {"kind": "HorizontalPodAutoscaler"}]);
        let world = &mut World::new(
            &json!({"resources": resources, "replicas": if seed % 4 == 0 { "Duplicate" } else { "ByWeight" }}),
        );
        world.join("north");
        let mut backups = vec![world.settle().backup()];
        for _ in 0..ROUNDS {
            for _ in 0..STEPS {
                change(world, random);
                step(world, random);
            }
            check(world.settle());
            backups.push(world.backup());
            if random.random_bool(0.5) {
                restore(world, backups.choose(random).expect("a backup"), random);
            }
        }
        for site in world.sites.values_mut() {
            site.state = State::Ready;
            site.quota = None;
        }
        world.remove(HUB, &web().with_kind(Kind::HorizontalPodAutoscaler)).set_policy(&json!({"weights": null}));
        world.settle().overwrite().settle();
        assert_eq!(world.placed(&web()), "Complete", "{}", world.report());
    }
}
