//! Topology domains: groups of nodes with the same value of a label. They are indexed for the keys that pods use.

use crate::node::{NodeInfo, NodeSpec};
use kubus_proto::rng::HashMap;
use std::sync::Arc;

/// The domain of a node without the label.
pub const NO_DOMAIN: u32 = u32::MAX;
/// Label that names a node.
pub const HOSTNAME: &str = "kubernetes.io/hostname";
/// Label that names the failure domain a node is in.
pub const ZONE: &str = "topology.kubernetes.io/zone";

/// The domain of each node for one topology key.
#[derive(Clone, Debug, Default)]
pub struct Domains {
    /// The domain index by node position, or [`NO_DOMAIN`].
    pub of: Vec<u32>,
    /// One more than the largest index.
    pub count: usize,
}

#[derive(Clone, Debug, Default)]
struct Topology {
    /// Shared with running cycles, which need no copy.
    domains: Arc<Domains>,
    numbers: HashMap<Box<str>, u32>,
    /// The name and node count of each domain.
    members: Vec<(Box<str>, u32)>,
    /// Indexes of empty domains, for reuse.
    free: Vec<u32>,
}

impl Topology {
    fn enter(&mut self, name: Option<&String>) -> u32 {
        let Some(name) = name else { return NO_DOMAIN };
        if let Some(number) = self.numbers.get(name.as_str()) {
            self.members[*number as usize].1 += 1;
            return *number;
        }
        let member: (Box<str>, u32) = (name.as_str().into(), 1);
        let number = match self.free.pop() {
            Some(number) => {
                self.members[number as usize] = member;
                number
            }
            None => {
                self.members.push(member);
                u32::try_from(self.members.len() - 1).unwrap_or(NO_DOMAIN)
            }
        };
        self.numbers.insert(name.as_str().into(), number);
        number
    }

    fn leave(&mut self, number: u32) {
        let Some((name, nodes)) = self.members.get_mut(number as usize) else { return };
        *nodes -= 1;
        if *nodes == 0 {
            self.numbers.remove(name);
            self.free.push(number);
        }
    }

    fn set(&mut self, position: usize, name: Option<&String>) {
        let number = self.enter(name);
        let before = {
            let domains = Arc::make_mut(&mut self.domains);
            if position == domains.of.len() {
                domains.of.push(NO_DOMAIN);
            }
            std::mem::replace(&mut domains.of[position], number)
        };
        self.leave(before);
        Arc::make_mut(&mut self.domains).count = self.members.len();
    }

    fn swap_remove(&mut self, position: usize) {
        let before = Arc::make_mut(&mut self.domains).of.swap_remove(position);
        self.leave(before);
    }
}

/// The domains of all indexed topology keys.
#[derive(Clone, Debug)]
pub struct Topologies {
    by_key: HashMap<Box<str>, Topology>,
}

impl Default for Topologies {
    fn default() -> Self {
        Self { by_key: [HOSTNAME, ZONE].map(|key| (key.into(), Topology::default())).into_iter().collect() }
    }
}

impl Topologies {
    /// Starts indexing `key`.
    pub fn learn(&mut self, key: &str, nodes: &[NodeInfo]) {
        if !self.by_key.contains_key(key) {
            self.by_key.insert(key.into(), built(key, nodes));
        }
    }

    /// The domains of `key`, computed on the spot if it is not indexed.
    pub fn domains(&self, key: &str, nodes: &[NodeInfo]) -> Arc<Domains> {
        self.by_key.get(key).map_or_else(|| built(key, nodes).domains, |topology| topology.domains.clone())
    }

    /// Appends or updates the node at `position`.
    pub fn set(&mut self, position: usize, node: &NodeSpec) {
        for (key, topology) in &mut self.by_key {
            topology.set(position, node.labels.get(&**key));
        }
    }

    /// Removes a node, moving the last one into its position.
    pub fn swap_remove(&mut self, position: usize) {
        self.by_key.values_mut().for_each(|topology| topology.swap_remove(position));
    }
}

fn built(key: &str, nodes: &[NodeInfo]) -> Topology {
    let mut topology = Topology::default();
    for (position, node) in nodes.iter().enumerate() {
        topology.set(position, node.spec.labels.get(key));
    }
    topology
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::node;

    #[test]
    fn places_follow_labels_and_numbers_are_given_again() {
        let mut all = Topologies::default();
        let in_zone = |name: &str, zone: &str| node(name).label(ZONE, zone).build();
        for (position, (name, zone)) in [("n1", "a"), ("n2", "b"), ("n3", "a")].into_iter().enumerate() {
            all.set(position, &in_zone(name, zone));
        }
        let of = |all: &Topologies| all.domains(ZONE, &[]).of.clone();
        assert_eq!(of(&all), [0, 1, 0]);
        all.set(1, &node("n2").build());
        assert_eq!(of(&all), [0, NO_DOMAIN, 0]);
        all.swap_remove(0);
        assert_eq!(of(&all), [0, NO_DOMAIN]);
        all.set(1, &in_zone("n2", "c"));
        assert_eq!((of(&all), all.domains(ZONE, &[]).count), (vec![0, 1], 2));
    }

    #[test]
    fn a_label_nobody_asked_for_is_looked_up() {
        let nodes = [node("n1").label("rack", "x").with(&[]), node("n2").with(&[])];
        let mut all = Topologies::default();
        assert_eq!(all.domains("rack", &nodes).of, [0, NO_DOMAIN]);
        all.learn("rack", &nodes);
        assert_eq!(all.domains("rack", &[]).of, [0, NO_DOMAIN]);
    }
}
