//! Counts the assigned pods that use each claim, for `ReadWriteOncePod`.

use crate::pod::PodInfo;
use kubus_proto::rng::HashMap;

/// The number of pods per claim, keyed by `namespace/name`.
#[derive(Clone, Debug, Default)]
pub struct ClaimUsers(HashMap<String, u32>);

impl ClaimUsers {
    /// Counts the claims of an assigned pod.
    pub fn add(&mut self, pod: &PodInfo) {
        for key in pod.claim_keys() {
            *self.0.entry(key).or_default() += 1;
        }
    }

    /// Reverses [`Self::add`].
    pub fn remove(&mut self, pod: &PodInfo) {
        for key in pod.claim_keys() {
            let Some(users) = self.0.get_mut(&key) else { continue };
            *users -= 1;
            if *users == 0 {
                self.0.remove(&key);
            }
        }
    }

    /// The number of pods that use the claim with this key.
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
