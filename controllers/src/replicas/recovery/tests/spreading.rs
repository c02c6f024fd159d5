//! Moves to a node that has returned.

use super::*;
use kubus_proto::kinds::pod_disruption_budget;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Two replicas on `n1`, a moment after `n2` has returned.
fn doubled_up(patch: Value) -> World {
    let mut world = World::new(2, 2, patch);
    world.lose("n2");
    assert_eq!(world.spread(), [2, 0]);
    world.restore("n2");
    world
}

#[test]
fn replicas_spread_out_with_one_additional_pod_at_a_time() {
    for (replicas, expected) in [(2, vec![1, 1, 0]), (3, vec![1, 1, 1]), (9, vec![3, 3, 3]), (10, vec![4, 3, 3])] {
        let mut world = World::new(3, replicas, json!({}));
        world.lose("n1");
        world.restore("n1");
        world.run(59);
        assert_eq!(world.take_creations(), 0, "the node has not settled");
        for _ in 0..120 {
            world.run(1);
            assert!(world.ready() >= replicas && world.names().len() <= replicas + 1);
            assert_eq!(["replicas", "availableReplicas"].map(|field| world.status()[field].clone()), [replicas; 2]);
        }
        let mut spread = world.spread();
        assert_eq!(world.take_creations(), spread[0], "every new pod was a move");
        spread.sort_by_key(|count| std::cmp::Reverse(*count));
        assert_eq!(spread, expected);
        assert!(!world.is_marked() && !world.has_event("SpreadingStopped"), "{:?}", world.events);
    }
}

#[test]
fn next_move_waits_until_the_moved_pod_has_freed_its_quota() {
    let mut world = World::new(2, 6, json!({}));
    world.lose("n2");
    world.restore("n2");
    for _ in 0..150 {
        world.run(1);
        assert!(world.cluster.list(&pod::ROW).len() <= 7, "terminating pods count too");
    }
    assert_eq!(world.spread(), [3, 3]);
}

#[test]
fn pods_of_a_rollout_during_the_outage_spread_out() {
    let mut world = World::new(2, 2, json!({}));
    world.lose("n2");
    world.change(json!({"template": {"metadata": {"annotations": {"release": "2"}}}}));
    world.run(30);
    world.restore("n2");
    world.run(90);
    assert_eq!(world.spread(), [1, 1]);
    assert!(world.has_event("MovedPod"));
}

#[test]
fn pods_that_shared_a_node_before_the_outage_stay() {
    let mut world = World::empty(2);
    world.placing = Placing::On("n1");
    world.deploy(2, json!({}));
    world.placing = Placing::OnEmptiest;
    world.lose("n2");
    world.restore("n2");
    world.run(200);
    assert_eq!((world.take_creations(), world.spread()), (0, vec![2, 0]));
}

#[test]
fn failed_move_deletes_no_old_pod_and_is_not_repeated() {
    for (placing, cause) in [
        (Placing::On("n1"), "no emptier node"),
        (Placing::Unschedulable, "no room"),
        (Placing::NeverReady, "did not become ready"),
    ] {
        let mut world = doubled_up(json!({}));
        let before = world.names();
        world.placing = placing;
        world.run(1_500);
        assert_eq!((world.take_creations(), world.names()), (1, before), "{cause}");
        assert!(world.has_event(cause) && !world.is_marked(), "{:?}", world.events);
    }
}

#[test]
fn failed_move_is_not_repeated_while_another_node_is_down() {
    let mut world = World::new(3, 3, json!({}));
    world.fail("n3");
    world.lose("n2");
    world.placing = Placing::On("n1");
    world.restore("n2");
    world.run(300);
    assert_eq!(world.take_creations(), 1);
    world.placing = Placing::OnEmptiest;
    world.restore("n3");
    world.run(120);
    assert_eq!(world.spread(), [1, 1, 1]);
}

#[test]
fn refused_additional_pod_is_no_replica_failure() {
    let mut world = doubled_up(json!({}));
    world.forbid_pods();
    world.run(10);
    world.cluster.take_actions();
    world.run(200);
    let actions = world.cluster.take_actions();
    assert_eq!(actions.iter().filter(|action| action.starts_with("create pod")).count(), 1);
    assert!(!actions.iter().any(|action| action.starts_with("patch deployment")), "{actions:?}");
    assert_eq!(world.spread(), [2, 0]);
}

#[test]
fn no_move_starts_without_surge_or_room() {
    let mut world = doubled_up(json!({"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}}));
    world.run(200);
    assert!(world.take_creations() == 0 && world.has_event("maxSurge"));

    let mut world = doubled_up(json!({}));
    let container = json!({"name": "c", "resources": {"requests": {"cpu": "3950m"}}});
    let spec = json!({"nodeName": "n2", "containers": [container]});
    world.cluster.create(&pod::ROW, json!({"metadata": {"namespace": NAMESPACE, "name": "large"}, "spec": spec}));
    world.run(200);
    assert!(world.take_creations() == 0 && world.has_event("no room"));
}

#[test]
fn move_waits_for_a_budget_a_cordon_and_a_pause() {
    type Switch = fn(&World, bool);
    let budget: Switch = |world, is_on| {
        let spec = json!({"minAvailable": if is_on { 3 } else { 2 }, "selector": {"matchLabels": {"app": "web"}}});
        let budget = json!({"metadata": {"namespace": NAMESPACE, "name": "web"}, "spec": spec});
        if is_on {
            world.cluster.create(&pod_disruption_budget::ROW, budget);
        } else {
            world.cluster.patch(&pod_disruption_budget::ROW, NAMESPACE, "web", budget);
        }
    };
    let cordon: Switch = |world, is_on| {
        let taints = is_on.then(|| json!([{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}]));
        world.cluster.patch(&node::ROW, "", "n2", json!({"spec": {"taints": taints}}));
    };
    let pause: Switch = |world, is_on| world.change(json!({"paused": is_on}));
    for switch in [budget, cordon, pause] {
        let mut world = doubled_up(json!({}));
        switch(&world, true);
        world.run(200);
        assert_eq!(world.take_creations(), 0);
        switch(&world, false);
        world.run(30);
        assert_eq!(world.spread(), [1, 1]);
    }
}

#[test]
fn move_never_makes_zones_less_even() {
    let mut world = World::empty(4);
    for (name, zone) in [("n1", "a"), ("n2", "b"), ("n3", "b"), ("n4", "b")] {
        world.cluster.patch(
            &node::ROW,
            "",
            name,
            json!({"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}}),
        );
    }
    world.deploy(4, json!({}));
    world.lose("n4");
    world.restore("n4");
    world.run(200);
    assert_eq!((world.take_creations(), world.spread()), (0, vec![2, 1, 1, 0]));
}

#[test]
fn node_that_fails_during_a_move_costs_no_replica() {
    let mut world = doubled_up(json!({}));
    let before = world.names();
    while world.spread() != [2, 1] {
        world.run(1);
    }
    world.fail("n2");
    world.run(30);
    assert_eq!(world.names(), before);
    world.restore("n2");
    world.run(90);
    assert_eq!(world.spread(), [1, 1]);
}

/// Caches lag, and the controller manager is replaced at random, also between two writes of one plan.
#[test]
fn lagging_caches_and_failovers_cost_no_replica() {
    const REPLICAS: usize = 6;
    for seed in 0..8 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut world = World::new(3, REPLICAS, json!({}));
        world.lose("n3");
        world.restore("n3");
        world.run(55);
        let mut refusals = StdRng::seed_from_u64(seed);
        world.cluster.api.0.lock().expect("lock").refusal = Some(Box::new(move |action| {
            let conflict = kubus_proto::ApiError::new(kubus_proto::Reason::Conflict, "fenced");
            let is_create = matches!(action, crate::plan::Action::Create { .. });
            (!is_create && refusals.random_bool(0.2)).then_some(kubus_client::BusError::Api(conflict))
        }));
        for _ in 0..100 {
            world.cluster.pass(1);
            world.tend();
            for _ in 0..30 {
                if random.random_bool(0.003) {
                    world.cluster.fail_over();
                }
                world.cluster.deliver([&pod::ROW, &replica_set::ROW, &deployment::ROW][random.random_range(0..3)]);
                world.cluster.random_step(random);
                assert!(world.ready() >= REPLICAS && world.names().len() <= REPLICAS + 1, "seed {seed}");
            }
        }
        world.run(60);
        assert_eq!((world.spread(), world.is_marked()), (vec![2, 2, 2], false), "seed {seed}");
    }
}
