//! Pod equivalence classes: pods that affinity and spread rules cannot tell apart, counted per node. A rule is matched
//! against a few classes instead of every pod.

use crate::object_cache::Namespaces;
use crate::pod_affinity::PodTerm;
use crate::pod_attributes::PodAttributes;
use kubus_proto::rng::HashMap;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Pods with equal attributes.
#[derive(Clone, Debug)]
pub struct EquivalenceClass {
    /// What they have in common.
    pub traits: Arc<PodAttributes>,
    /// Pairs of node position and pod count, sorted by position.
    pub on: Vec<(u32, u32)>,
}

/// The classes of all pods on known nodes.
#[derive(Clone, Debug, Default)]
pub struct EquivalenceClasses {
    all: Vec<EquivalenceClass>,
    numbers: HashMap<Arc<PodAttributes>, u32>,
    /// Indexes of empty classes, for reuse.
    free: Vec<u32>,
    by_namespace: HashMap<Box<str>, BTreeSet<u32>>,
    /// The classes that have pod affinity or anti-affinity terms.
    with_affinity: BTreeSet<u32>,
}

impl EquivalenceClasses {
    /// Counts a pod on the node at `position`.
    pub fn add(&mut self, traits: &Arc<PodAttributes>, position: usize) {
        let number = match self.numbers.get(traits) {
            Some(number) => *number,
            None => self.create_class(traits),
        };
        let (on, position) = (&mut self.all[number as usize].on, position as u32);
        match on.binary_search_by_key(&position, |(at, _)| *at) {
            Ok(at) => on[at].1 += 1,
            Err(at) => on.insert(at, (position, 1)),
        }
    }

    /// Removes a pod from the node at `position`.
    pub fn remove(&mut self, traits: &Arc<PodAttributes>, position: usize) {
        let Some(number) = self.numbers.get(traits).copied() else { return };
        let (on, position) = (&mut self.all[number as usize].on, position as u32);
        let Ok(at) = on.binary_search_by_key(&position, |(at, _)| *at) else { return };
        on[at].1 -= 1;
        if on[at].1 == 0 {
            on.remove(at);
        }
        if on.is_empty() {
            self.remove_class(number);
        }
    }

    /// The attributes of the class that `traits` belongs to, if it has pods.
    pub(crate) fn shared(&self, traits: &PodAttributes) -> Option<&Arc<PodAttributes>> {
        self.numbers.get_key_value(traits).map(|(shared, _)| shared)
    }

    /// The classes in `namespace`.
    pub fn in_namespace(&self, namespace: &str) -> impl Iterator<Item = &EquivalenceClass> {
        self.by_namespace.get(namespace).into_iter().flatten().map(|number| &self.all[*number as usize])
    }

    /// The classes that have pod affinity or anti-affinity terms.
    pub fn with_affinity(&self) -> impl Iterator<Item = &EquivalenceClass> {
        self.with_affinity.iter().map(|number| &self.all[*number as usize])
    }

    /// The classes in the namespaces that `term` may select.
    pub fn in_reach<'a>(&'a self, term: &'a PodTerm) -> Box<dyn Iterator<Item = &'a EquivalenceClass> + 'a> {
        match term.named_namespaces() {
            Some(names) => Box::new(names.iter().flat_map(|name| self.in_namespace(name))),
            None => Box::new(self.by_namespace.values().flatten().map(|number| &self.all[*number as usize])),
        }
    }

    /// The classes that `term` selects.
    pub fn matching<'a>(
        &'a self,
        term: &'a PodTerm,
        namespaces: &'a Namespaces,
    ) -> impl Iterator<Item = &'a EquivalenceClass> + 'a {
        self.in_reach(term).filter(|class| term.matches(&class.traits, namespaces))
    }

    fn create_class(&mut self, traits: &Arc<PodAttributes>) -> u32 {
        let class = EquivalenceClass { traits: traits.clone(), on: Vec::new() };
        let number = match self.free.pop() {
            Some(number) => {
                self.all[number as usize] = class;
                number
            }
            None => {
                self.all.push(class);
                self.all.len() as u32 - 1
            }
        };
        self.numbers.insert(traits.clone(), number);
        self.by_namespace.entry(traits.namespace.clone()).or_default().insert(number);
        if !traits.affinity.is_empty() {
            self.with_affinity.insert(number);
        }
        number
    }

    fn remove_class(&mut self, number: u32) {
        let traits = self.all[number as usize].traits.clone();
        self.numbers.remove(&traits);
        self.with_affinity.remove(&number);
        if let Some(numbers) = self.by_namespace.get_mut(&traits.namespace) {
            numbers.remove(&number);
            if numbers.is_empty() {
                self.by_namespace.remove(&traits.namespace);
            }
        }
        self.free.push(number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::pod;
    use serde_json::json;

    #[test]
    fn like_pods_are_one_crowd_for_as_long_as_there_is_one() {
        let web = |name: &str| pod(name).labels(json!({"app": "web"})).info().traits;
        let mut pod_classes = EquivalenceClasses::default();
        pod_classes.add(&web("a"), 3);
        pod_classes.add(&web("b"), 1);
        pod_classes.add(&web("c"), 3);
        pod_classes.add(&pod("x").info().traits, 1);
        let on: Vec<_> = pod_classes.in_namespace("default").map(|class| class.on.clone()).collect();
        assert_eq!(on, [vec![(1, 1), (3, 2)], vec![(1, 1)]]);
        for position in [3, 3, 1] {
            pod_classes.remove(&web("a"), position);
        }
        assert_eq!(pod_classes.in_namespace("default").count(), 1);
        pod_classes.remove(&pod("x").info().traits, 1);
        assert_eq!(pod_classes.in_namespace("default").count() + pod_classes.numbers.len(), 0);
    }
}
