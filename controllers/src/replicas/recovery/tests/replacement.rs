//! Replacements for the pods of a failed node.

use super::*;
use kubus_proto::kinds::{persistent_volume, persistent_volume_claim, resource_quota};

#[test]
fn pod_of_a_failed_node_is_replaced_after_fifteen_seconds_and_kept() {
    let mut world = World::new(3, 3, json!({}));
    let before = world.names();
    world.fail("n3");
    world.run(14);
    assert_eq!(world.take_creations(), 0);
    world.run(3);
    assert_eq!((world.take_creations(), world.spread()), (1, vec![2, 1, 0]));
    assert!(world.names().is_superset(&before));
    assert!(world.has_event("ReplacingPods Replacing pods on failed nodes: n3"), "{:?}", world.events);
    let status = world.status();
    assert_eq!(["replicas", "updatedReplicas", "availableReplicas"].map(|field| status[field].clone()), [3, 3, 3]);
    world.run(PAST_EVICTION_S);
    assert_eq!((world.take_creations(), world.names().len()), (0, 3));
}

#[test]
fn partition_that_ends_before_the_eviction_keeps_the_original_pods() {
    for (nodes, replicas, seconds) in
        [(3, 3, 10), (3, 3, 16), (3, 3, 200), (2, 1, 60), (2, 2, 60), (3, 9, 60), (3, 4, 60)]
    {
        let mut world = World::new(nodes, replicas, json!({}));
        let before = world.names();
        world.fail("n1");
        world.run(seconds);
        world.restore("n1");
        for _ in 0..90 {
            world.run(1);
            assert!(world.ready() >= replicas);
            assert_eq!(world.status()["replicas"], replicas);
        }
        assert_eq!(world.names(), before, "{replicas} replicas on {nodes} nodes, {seconds} s");
        assert!(!world.is_marked());
    }
}

#[test]
fn flapping_node_causes_one_replacement() {
    let mut world = World::new(2, 2, json!({}));
    world.fail("n2");
    world.run(20);
    for _ in 0..10 {
        world.restore("n2");
        world.run(40);
        world.fail("n2");
        world.run(20);
        assert_eq!(world.spread(), [2, 0]);
    }
    assert_eq!(world.take_creations(), 1);
}

#[test]
fn unschedulable_replacement_yields_to_the_returning_pod() {
    let mut world = World::new(2, 2, json!({}));
    let before = world.names();
    world.placing = Placing::Unschedulable;
    world.fail("n2");
    world.run(100);
    world.restore("n2");
    world.run(2);
    assert_eq!((world.take_creations(), world.names()), (1, before));
    assert_eq!(world.status()["availableReplicas"], 2);
}

#[test]
fn brake_on_evictions_also_stops_replacements() {
    let mut world = World::new(3, 3, json!({}));
    world.fail_with("n3", &["NoSchedule"]);
    world.run(PAST_EVICTION_S);
    assert_eq!(world.take_creations(), 0);
}

#[test]
fn only_pods_without_data_or_own_tolerations_are_replaced_early() {
    let volume = |source: &str, value: Value| pod_spec(json!({"volumes": [{"name": "v", source: value}]}));
    let claim = |name: &str| volume("persistentVolumeClaim", json!({"claimName": name}));
    let toleration =
        |key: &str| pod_spec(json!({"tolerations": [{"key": key, "operator": "Exists", "tolerationSeconds": 300}]}));
    for (patch, expected) in [
        (volume("emptyDir", json!({})), 1),
        (volume("configMap", json!({"name": "settings"})), 1),
        (claim("shared"), 1),
        (toleration("gpu"), 1),
        (json!({"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}}), 1),
        (volume("hostPath", json!({"path": "/data"})), 0),
        (volume("ephemeral", json!({})), 0),
        (claim("single"), 0),
        (claim("local"), 0),
        (claim("missing"), 0),
        (toleration(UNREACHABLE), 0),
        (json!({"strategy": {"type": "Recreate"}}), 0),
        (pod_spec(json!({"nodeSelector": {"name": "n1"}})), 0),
    ] {
        let mut world = World::empty(2);
        let csi = json!({"csi": {"driver": "d", "volumeHandle": "h"}});
        let local = json!({"hostPath": {"path": "/data"}});
        for (name, mode, spec) in
            [("shared", "ReadWriteMany", &csi), ("single", "ReadWriteOnce", &csi), ("local", "ReadWriteMany", &local)]
        {
            world.cluster.create(&persistent_volume::ROW, json!({"metadata": {"name": name}, "spec": spec}));
            let spec = json!({"accessModes": [mode], "volumeName": name});
            let claim = json!({"metadata": {"namespace": NAMESPACE, "name": name}, "spec": spec});
            world.cluster.create(&persistent_volume_claim::ROW, claim);
        }
        world.deploy(1, patch.clone());
        world.fail("n1");
        world.run(100);
        assert_eq!(world.take_creations(), expected, "{patch}");
    }
}

#[test]
fn toleration_from_a_webhook_prevents_the_replacement() {
    let mut world = World::new(2, 1, json!({}));
    world.patch_pod(&world.pods()[0], json!({"spec": {"tolerations": [{"operator": "Exists"}]}}));
    world.fail("n1");
    world.run(100);
    assert_eq!(world.take_creations(), 0);
}

#[test]
fn stranded_pod_is_deleted_early_only_to_free_a_quota() {
    for (has_quota, expected) in [(true, 1), (false, 2)] {
        let mut world = World::new(2, 2, json!({}));
        if has_quota {
            let metadata = json!({"namespace": NAMESPACE, "name": "pods"});
            world.cluster.create(
                &resource_quota::ROW,
                json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata}),
            );
        }
        world.forbid_pods();
        world.fail("n2");
        world.run(20);
        assert_eq!((world.names().len(), world.ready()), (expected, 1));
    }
}

#[test]
fn rollout_during_an_outage_completes_and_drops_the_stranded_pod() {
    for delay in [0, 14, 30] {
        let mut world = World::new(3, 3, json!({}));
        let before = world.names();
        world.fail("n3");
        world.run(delay);
        world.change(json!({"template": {"metadata": {"annotations": {"release": "2"}}}}));
        for _ in 0..30 {
            world.run(1);
            assert!(world.ready() >= 2);
        }
        assert!(world.names().is_disjoint(&before));
        assert_eq!((world.names().len(), world.ready()), (3, 3));
    }
}

#[test]
fn scaling_to_zero_deletes_the_stranded_pod() {
    let mut world = World::new(2, 2, json!({}));
    world.fail("n2");
    world.run(20);
    world.change(json!({"replicas": 0}));
    world.run(15);
    assert!(world.names().is_empty() && !world.is_marked());
}

#[test]
fn scaling_down_after_a_return_keeps_no_spare_pod() {
    let mut world = World::new(2, 4, json!({}));
    world.fail("n2");
    world.run(20);
    world.restore("n2");
    world.run(5);
    world.change(json!({"replicas": 2}));
    world.run(1);
    assert_eq!((world.names().len(), world.ready()), (2, 2));
}

#[test]
fn clock_that_goes_back_keeps_no_spare_pod() {
    let mut world = World::new(2, 2, json!({}));
    world.fail("n2");
    world.run(20);
    world.restore("n2");
    world.run(5);
    world.cluster.api.0.lock().expect("lock").second -= 1_000;
    world.run(15);
    assert_eq!((world.spread(), world.take_creations(), world.is_marked()), (vec![1, 1], 1, false));
}
