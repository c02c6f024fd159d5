//! Topology spread constraints: <https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/>.

use crate::pod_affinity::{Labels, selector};
use crate::pod_attributes::PodAttributes;
use k8s_openapi::api::core::v1 as api;
use kubus_proto::selector::Selector;

/// One topology spread constraint of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpreadRule {
    /// By how many pods a domain may exceed the emptiest one.
    pub max_skew: i64,
    /// Nodes with the same value of this label form one domain.
    pub topology_key: Box<str>,
    /// `minDomains`: with fewer domains, the global minimum counts as zero.
    pub min_places: usize,
    /// Whether `whenUnsatisfiable` is `DoNotSchedule`.
    pub strict: bool,
    /// Only nodes that the pod's node affinity allows count.
    pub honours_affinity: bool,
    /// Only nodes whose taints the pod tolerates count.
    pub honours_taints: bool,
    /// `None` selects no pod.
    selector: Option<Selector>,
}

impl SpreadRule {
    /// From the spec of a pod with `labels`.
    pub fn read(rule: &api::TopologySpreadConstraint, labels: &Labels) -> Self {
        Self {
            max_skew: rule.max_skew.into(),
            topology_key: rule.topology_key.as_str().into(),
            min_places: rule.min_domains.map_or(1, |count| usize::try_from(count).unwrap_or(1)),
            strict: rule.when_unsatisfiable == "DoNotSchedule",
            honours_affinity: rule.node_affinity_policy.as_deref() != Some("Ignore"),
            honours_taints: rule.node_taints_policy.as_deref() == Some("Honor"),
            selector: selector(rule.label_selector.as_ref(), labels, rule.match_label_keys.as_deref(), None),
        }
    }

    /// Whether the constraint's own pod matches its selector.
    pub fn includes_itself(&self, labels: &Labels) -> bool {
        self.selector.as_ref().is_some_and(|selector| selector.matches(labels))
    }

    /// Whether a pod with these attributes counts towards the constraint of a pod in `namespace`.
    pub fn counts(&self, namespace: &str, traits: &PodAttributes) -> bool {
        !traits.terminating
            && *traits.namespace == *namespace
            && self.selector.as_ref().is_some_and(|selector| !selector.is_empty() && selector.matches(&traits.labels))
    }
}
