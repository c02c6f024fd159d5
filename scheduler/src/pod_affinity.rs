//! Inter-pod affinity and anti-affinity terms:
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/#inter-pod-affinity-and-anti-affinity>.

use crate::object_cache::Namespaces;
use crate::pod_attributes::PodAttributes;
use k8s_openapi::api::core::v1 as api;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use kubus_proto::selector::Selector;
use std::collections::BTreeMap;

/// Labels of one object.
pub type Labels = BTreeMap<String, String>;

/// A pod selector and the topology key that defines co-location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodTerm {
    /// Nodes with the same value of this label form one domain.
    pub topology_key: Box<str>,
    /// `None` selects no pod.
    selector: Option<Selector>,
    /// Namespaces by name.
    namespaces: Vec<Box<str>>,
    /// Selects further namespaces by label.
    namespace_selector: Option<Selector>,
}

impl PodTerm {
    fn read(term: &api::PodAffinityTerm, namespace: &str, labels: &Labels) -> Self {
        let mut namespaces: Vec<Box<str>> = term.namespaces.iter().flatten().map(|n| n.as_str().into()).collect();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.push(namespace.into());
        }
        let (same, other) = (term.match_label_keys.as_deref(), term.mismatch_label_keys.as_deref());
        Self {
            topology_key: term.topology_key.as_str().into(),
            selector: selector(term.label_selector.as_ref(), labels, same, other),
            namespaces,
            namespace_selector: term.namespace_selector.as_ref().and_then(|s| Selector::from_label_selector(s).ok()),
        }
    }

    /// Whether it selects a pod with these attributes.
    pub fn matches(&self, traits: &PodAttributes, namespaces: &Namespaces) -> bool {
        let in_reach = self.namespaces.contains(&traits.namespace)
            || self.namespace_selector.as_ref().is_some_and(|selector| {
                selector.is_empty()
                    || namespaces.get(&traits.namespace).is_some_and(|namespace| selector.matches(namespace))
            });
        in_reach && self.matches_labels(&traits.labels)
    }

    /// Whether it selects a pod with these labels, if that is in one of its namespaces.
    pub fn matches_labels(&self, labels: &Labels) -> bool {
        self.selector.as_ref().is_some_and(|selector| selector.matches(labels))
    }

    /// The namespaces that it selects, unless it has a namespace selector.
    pub fn named_namespaces(&self) -> Option<&[Box<str>]> {
        self.namespace_selector.is_none().then_some(&self.namespaces)
    }
}

/// Narrows a selector by `matchLabelKeys` (`same`) and `mismatchLabelKeys` (`other`), with values from `labels`. Keys
/// missing there are ignored. `None` selects no pod.
pub fn selector(
    selector: Option<&LabelSelector>,
    labels: &Labels,
    same: Option<&[String]>,
    other: Option<&[String]>,
) -> Option<Selector> {
    let mut narrowed = selector?.clone();
    for (keys, operator) in [(same, "In"), (other, "NotIn")] {
        for key in keys.unwrap_or_default() {
            let Some(value) = labels.get(key) else { continue };
            narrowed.match_expressions.get_or_insert_default().push(LabelSelectorRequirement {
                key: key.clone(),
                operator: operator.to_owned(),
                values: Some(vec![value.clone()]),
            });
        }
    }
    Selector::from_label_selector(&narrowed).ok()
}

/// All affinity and anti-affinity terms of one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodAffinity {
    /// Required affinity: it must be co-located with pods that match all of these.
    pub required: Vec<PodTerm>,
    /// Required anti-affinity: it must not be co-located with a pod that matches any of these.
    pub forbidden: Vec<PodTerm>,
    /// Preferred terms with their weights, which are negative for anti-affinity.
    pub preferred: Vec<(i64, PodTerm)>,
}

impl PodAffinity {
    /// From the spec of a pod in `namespace` with `labels`.
    pub fn read(spec: Option<&api::PodSpec>, namespace: &str, labels: &Labels) -> Self {
        let Some(affinity) = spec.and_then(|spec| spec.affinity.as_ref()) else { return Self::default() };
        let (near, far) = (affinity.pod_affinity.as_ref(), affinity.pod_anti_affinity.as_ref());
        let read = |term: &api::PodAffinityTerm| PodTerm::read(term, namespace, labels);
        let weigh = |sign: i64, terms: Option<&Vec<api::WeightedPodAffinityTerm>>| -> Vec<(i64, PodTerm)> {
            let weighed = |t: &api::WeightedPodAffinityTerm| (sign * i64::from(t.weight), read(&t.pod_affinity_term));
            terms.into_iter().flatten().map(weighed).collect()
        };
        let mut preferred =
            weigh(1, near.and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref()));
        preferred.extend(weigh(-1, far.and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref())));
        let required = near.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref());
        let forbidden = far.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref());
        Self {
            required: required.into_iter().flatten().map(read).collect(),
            forbidden: forbidden.into_iter().flatten().map(read).collect(),
            preferred,
        }
    }

    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        self.required.is_empty() && self.forbidden.is_empty() && self.preferred.is_empty()
    }

    /// Every term.
    pub fn terms(&self) -> impl Iterator<Item = &PodTerm> {
        self.required.iter().chain(&self.forbidden).chain(self.preferred.iter().map(|(_, term)| term))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::pod;
    use crate::object_cache::ObjectCache;
    use serde_json::{Value, json};

    #[test]
    fn terms_choose_pods_by_labels_and_namespace() {
        let mut all = ObjectCache::default();
        all.add_namespace("default", json!({"team": "a"}));
        all.add_namespace("other", json!({"team": "b"}));
        let app = json!({"matchLabels": {"app": "db"}});
        for (term, namespace, labels, expected) in [
            (json!({"labelSelector": app}), "default", json!({"app": "db"}), true),
            (json!({"labelSelector": app}), "default", json!({"app": "web"}), false),
            (json!({"labelSelector": app}), "other", json!({"app": "db"}), false),
            (json!({"labelSelector": app, "namespaces": ["other"]}), "other", json!({"app": "db"}), true),
            (json!({"labelSelector": app, "namespaces": ["other"]}), "default", json!({"app": "db"}), false),
            (json!({"labelSelector": app, "namespaceSelector": {}}), "other", json!({"app": "db"}), true),
            (
                json!({"labelSelector": app, "namespaceSelector": {"matchLabels": {"team": "b"}}}),
                "other",
                json!({"app": "db"}),
                true,
            ),
            (
                json!({"labelSelector": app, "namespaceSelector": {"matchLabels": {"team": "b"}}}),
                "default",
                json!({"app": "db"}),
                false,
            ),
            (json!({}), "default", json!({"app": "db"}), false),
            (json!({"labelSelector": {}}), "default", json!({}), true),
            (json!({"labelSelector": {}, "matchLabelKeys": ["v"]}), "default", json!({"v": "1"}), true),
            (json!({"labelSelector": {}, "matchLabelKeys": ["v"]}), "default", json!({"v": "2"}), false),
            (json!({"labelSelector": {}, "mismatchLabelKeys": ["v"]}), "default", json!({"v": "1"}), false),
            (json!({"labelSelector": {}, "mismatchLabelKeys": ["none"]}), "default", json!({"v": "1"}), true),
        ] {
            let mut term: Value = term;
            term["topologyKey"] = json!("zone");
            let own = [("v".to_owned(), "1".to_owned())].into();
            let read = PodTerm::read(&serde_json::from_value(term.clone()).expect("term"), "default", &own);
            let other = pod("x").in_namespace(namespace).labels(labels).info();
            assert_eq!(read.matches(&other.traits, &all.namespaces), expected, "{term}");
        }
    }
}
