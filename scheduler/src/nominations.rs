//! Nominated nodes: the capacity reserved for a preemptor until it is bound.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/pod-priority-preemption/#user-exposed-information>

use crate::pod::PodInfo;
use kubus_proto::rng::HashMap;
use std::sync::Arc;

/// All nominations, by pod and by node.
#[derive(Clone, Debug, Default)]
pub struct Nominations {
    nodes: HashMap<Arc<str>, Arc<str>>,
    pods: HashMap<Arc<str>, Vec<Arc<PodInfo>>>,
}

impl Nominations {
    /// Nominates `node` for `pod`, replacing any earlier nomination.
    pub fn set(&mut self, pod: Arc<PodInfo>, node: Arc<str>) {
        self.remove(&pod.uid);
        self.nodes.insert(pod.uid.clone(), node.clone());
        self.pods.entry(node).or_default().push(pod);
    }

    /// Removes a pod's nomination and returns the pod and the node.
    pub fn remove(&mut self, uid: &str) -> Option<(Arc<PodInfo>, Arc<str>)> {
        let node = self.nodes.remove(uid)?;
        let pods = self.pods.get_mut(&node)?;
        let at = pods.iter().position(|pod| *pod.uid == *uid)?;
        let pod = pods.swap_remove(at);
        if pods.is_empty() {
            self.pods.remove(&node);
        }
        Some((pod, node))
    }

    /// A pod's nominated node.
    pub fn node_of(&self, uid: &str) -> Option<&Arc<str>> {
        self.nodes.get(uid)
    }

    /// The other pods nominated to `node` with at least the priority of `pod`.
    pub fn against<'a>(&'a self, node: &str, pod: &'a PodInfo) -> impl Iterator<Item = &'a Arc<PodInfo>> {
        self.on(node).filter(move |other| other.priority >= pod.priority && other.uid != pod.uid)
    }

    /// The pods nominated to `node` with a lower priority than `pod`.
    pub fn below<'a>(&'a self, node: &str, pod: &'a PodInfo) -> impl Iterator<Item = &'a Arc<PodInfo>> {
        self.on(node).filter(move |other| other.priority < pod.priority)
    }

    /// The pods nominated to `node`.
    pub fn on(&self, node: &str) -> impl Iterator<Item = &Arc<PodInfo>> {
        // This runs for every node, and there usually are no nominations.
        let pods = if self.pods.is_empty() { None } else { self.pods.get(node) };
        pods.into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::pod;

    #[test]
    fn a_node_is_kept_against_pods_that_are_not_more_important() {
        let mut all = Nominations::default();
        let (high, low) = (pod("high").priority(10).arc(), pod("low").arc());
        all.set(high.clone(), "n1".into());
        all.set(high.clone(), "n2".into());
        let against = |node: &str, pod: &PodInfo| all.against(node, pod).count();
        assert_eq!((against("n1", &low), against("n2", &low), against("n2", &high)), (0, 1, 0));
        assert_eq!(against("n2", &pod("higher").priority(11).info()), 0);
        assert_eq!(all.below("n2", &pod("higher").priority(11).info()).count(), 1);
        let removed = all.remove("uid-high").map(|(pod, node)| (pod.name.to_string(), node.to_string()));
        assert_eq!(removed, Some(("high".to_owned(), "n2".to_owned())));
        assert!(all.remove("uid-high").is_none());
        assert!(all.pods.is_empty());
    }
}
