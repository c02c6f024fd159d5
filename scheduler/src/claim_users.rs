//! Which claims the pods that have a node use: some are for one pod at a time.

use crate::pod::PodInfo;
use kubus_proto::rng::HashMap;

/// How many pods use a claim, by `namespace/name`. Pods without claims take no room here.
#[derive(Clone, Debug, Default)]
pub struct ClaimUsers(HashMap<String, u32>);

impl ClaimUsers {
    /// A pod has a node.
    pub fn add(&mut self, pod: &PodInfo) {
        for key in pod.claim_keys() {
            *self.0.entry(key).or_default() += 1;
        }
    }

    /// A pod that was counted has none any more.
    pub fn remove(&mut self, pod: &PodInfo) {
        for key in pod.claim_keys() {
            let Some(users) = self.0.get_mut(&key) else { continue };
            *users -= 1;
            if *users == 0 {
                self.0.remove(&key);
            }
        }
    }

    /// How many use the claim of that key.
    pub fn count(&self, key: &str) -> u32 {
        self.0.get(key).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use crate::fixtures::{PodFixture, node, pod};
    use crate::snapshot::Snapshot;
    use serde_json::json;

    #[test]
    fn claims_are_in_use_as_long_as_their_pods_count() {
        let using = |name: &str| -> PodFixture {
            pod(name).spec("volumes", json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]))
        };
        let mut snapshot = Snapshot::default();
        snapshot.set_node(node("n1").build());
        let users = |snapshot: &Snapshot| snapshot.claim_users().count("default/data");
        snapshot.assume(using("a").arc(), "n1".into(), 100);
        snapshot.set_pod(using("a").on("n1").arc(), "n1".into());
        snapshot.set_pod(using("b").on("gone").arc(), "gone".into());
        assert_eq!(users(&snapshot), 2);
        snapshot.remove_node("n1");
        snapshot.remove_pod("uid-b");
        assert_eq!(users(&snapshot), 1);
        snapshot.remove_pod("uid-a");
        assert_eq!((users(&snapshot), snapshot.claim_users().0.len()), (0, 0));
    }
}
