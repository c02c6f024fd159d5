//! VolumeRestrictions: allows only one pod in the cluster to use a `ReadWriteOncePod` claim.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#access-modes>

use super::{CycleContext, CycleState, PLAIN, Plugin, Rejection};
use crate::cluster_event::ClusterEvent;
use crate::node::NodeInfo;
use crate::pod::PodInfo;

const IN_USE: &str = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by \
                      another pod";

pub(super) const PLUGIN: Plugin = Plugin {
    name: "VolumeRestrictions",
    prepare: Some(prepare),
    filter: Some(filter),
    displace: Some(displace),
    helps,
    ..PLAIN
};

/// A pod's `ReadWriteOncePod` claims, if any is in use.
#[derive(Debug)]
pub(super) struct Exclusive {
    /// Their keys, `namespace/name`.
    claims: Vec<String>,
    /// How often other pods use them.
    uses: i64,
}

fn prepare(context: &CycleContext<'_>, state: &mut CycleState) -> Result<(), Rejection> {
    let CycleContext { pod, snapshot, .. } = *context;
    let known = &snapshot.object_cache().claims;
    let is_exclusive = |key: &String| known.get(key).is_some_and(|claim| claim.is_for_one_pod());
    let claims: Vec<String> = pod.claim_keys().filter(is_exclusive).collect();
    let uses: i64 = claims.iter().map(|key| i64::from(snapshot.claim_users().count(key))).sum();
    state.exclusive = (uses > 0).then_some(Exclusive { claims, uses });
    Ok(())
}

fn filter(state: &CycleState, _: &PodInfo, _: &NodeInfo) -> Result<(), Rejection> {
    match &state.exclusive {
        Some(exclusive) if exclusive.uses > 0 => Err(Rejection::resolvable(IN_USE)),
        _ => Ok(()),
    }
}

fn displace(state: &mut CycleState, _: &CycleContext<'_>, other: &PodInfo, _: &NodeInfo, change: i64) {
    if let Some(Exclusive { claims, uses }) = &mut state.exclusive {
        *uses += other.claim_keys().filter(|key| claims.contains(key)).map(|_| change).sum::<i64>();
    }
}

fn helps(pod: &PodInfo, event: &ClusterEvent<'_>) -> bool {
    let ClusterEvent::PodRemoved { pod: other, .. } = event else { return false };
    other.claim_keys().any(|left| pod.claim_keys().any(|key| key == left))
}

#[cfg(test)]
mod tests {
    use super::super::testing::refusals;
    use super::*;
    use crate::change::Change;
    use crate::fixtures::{PodFixture, cluster, node, pod};
    use crate::object_cache::CacheChange;
    use crate::profile::Profile;
    use crate::snapshot::Snapshot;
    use crate::volume::{Claim, Class};
    use crate::{cycle, preemption};
    use serde_json::json;

    fn using(name: &str, claim: &str) -> PodFixture {
        pod(name).spec("volumes", json!([{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]))
    }

    /// Two nodes, the second with a pod that uses the claim `data`, which has this access mode.
    fn with_user(mode: &str) -> Snapshot {
        let mut snapshot = cluster([(node("n1"), vec![]), (node("n2"), vec![using("user", "data").on("n2")])]);
        let class = json!({"metadata": {"name": "standard"}, "provisioner": "x/y",
            "volumeBindingMode": "WaitForFirstConsumer"});
        let class = Class::read(&serde_json::from_value(class).expect("class")).expect("named");
        snapshot.observe(CacheChange::Class(Change::Seen(class)));
        for name in ["data", "other"] {
            let claim = json!({"metadata": {"namespace": "default", "name": name},
                "spec": {"storageClassName": "standard", "accessModes": [mode]}});
            let claim = Claim::read(&serde_json::from_value(claim).expect("claim")).expect("named");
            snapshot.observe(CacheChange::Claim(Change::Seen(claim)));
        }
        snapshot
    }

    #[test]
    fn a_claim_for_one_pod_is_used_by_one_at_a_time() {
        for (mode, wants, expected) in [
            ("ReadWriteOncePod", using("p", "data"), [IN_USE; 2]),
            ("ReadWriteOncePod", using("p", "other"), [""; 2]),
            ("ReadWriteOncePod", using("p", "data").in_namespace("elsewhere"), [""; 2]),
            ("ReadWriteOnce", using("p", "data"), [""; 2]),
        ] {
            assert_eq!(refusals(&PLUGIN, &with_user(mode), &wants), expected, "{mode}");
        }
        let mut snapshot = with_user("ReadWriteOncePod");
        snapshot.remove_pod("uid-user");
        assert_eq!(refusals(&PLUGIN, &snapshot, &using("p", "data")), [""; 2]);
    }

    #[test]
    fn only_its_user_stands_in_the_way() {
        let (user, other) = (using("user", "data").on("n2").info(), using("x", "other").on("n2").info());
        let wants = using("p", "data").priority(10).info();
        assert!(helps(&wants, &ClusterEvent::PodRemoved { pod: &user, node: None }));
        assert!(!helps(&wants, &ClusterEvent::PodRemoved { pod: &other, node: None }));
        let mut snapshot = with_user("ReadWriteOncePod");
        for (name, at) in [("x", "n1"), ("y", "n2")] {
            snapshot.set_pod(pod(name).arc(), at.into());
        }
        let context = CycleContext { pod: &wants, snapshot: &snapshot, profile: &Profile::default() };
        let error = cycle::schedule(&context, 0, 0).expect_err("its claim is in use");
        for seed in 0..2 {
            let eviction = preemption::find(&context, &error, seed).expect("room can be made");
            let victims: Vec<&str> = eviction.victims.iter().map(|victim| &*victim.name).collect();
            assert_eq!((&*eviction.node, victims), ("n2", vec!["user"]));
        }
    }
}
