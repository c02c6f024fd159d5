//! The scheduler's view of a PodDisruptionBudget: <https://kubernetes.io/docs/concepts/workloads/pods/disruptions/>.

use crate::pod::PodInfo;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kubus_proto::selector::Selector;
use std::sync::Arc;

/// How many pods of a group may be disrupted now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Budget {
    namespace: Box<str>,
    /// `None` selects no pod.
    selector: Option<Selector>,
    allowed: i32,
    /// Pods whose eviction is counted in `allowed` already.
    disrupted: Vec<String>,
}

impl Budget {
    /// Converts an API object and returns it with its key; `None` if it has no name.
    pub fn read(budget: &PodDisruptionBudget) -> Option<(Arc<str>, Self)> {
        let namespace = budget.metadata.namespace.as_deref().unwrap_or_default();
        let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let status = budget.status.as_ref();
        let read = Self {
            namespace: namespace.into(),
            selector: selector.and_then(|s| Selector::from_label_selector(s).ok()).filter(|s| !s.is_empty()),
            allowed: status.and_then(|status| status.disruptions_allowed).unwrap_or(0),
            disrupted: status.iter().flat_map(|s| s.disrupted_pods.iter().flatten()).map(|(n, _)| n.clone()).collect(),
        };
        Some((format!("{namespace}/{}", budget.metadata.name.as_deref()?).into(), read))
    }

    fn covers(&self, pod: &PodInfo) -> bool {
        self.namespace == pod.traits.namespace
            && self.selector.as_ref().is_some_and(|selector| selector.matches(&pod.traits.labels))
            && !self.disrupted.iter().any(|name| **name == *pod.name)
    }
}

/// Which of `pods`, evicted in this order, would violate a budget.
pub fn breaking<'a>(budgets: impl Iterator<Item = &'a Arc<Budget>>, pods: &[Arc<PodInfo>]) -> Vec<bool> {
    let mut breaks = vec![false; pods.len()];
    for budget in budgets {
        let mut allowed = budget.allowed;
        for (pod, breaks) in pods.iter().zip(&mut breaks) {
            if !pod.traits.labels.is_empty() && budget.covers(pod) {
                allowed -= 1;
                *breaks |= allowed < 0;
            }
        }
    }
    breaks
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{budget, pod};
    use serde_json::json;

    #[test]
    fn a_budget_is_broken_by_the_pod_that_is_one_too_many() {
        let web = |name: &str| pod(name).labels(json!({"app": "web"})).arc();
        let pods = [web("a"), pod("x").arc(), web("b"), web("gone"), web("c")];
        let mut one = budget("web", json!({"app": "web"}), 1);
        one.disrupted.push("gone".to_owned());
        assert_eq!(breaking([&Arc::new(one)].into_iter(), &pods), [false, false, true, false, true]);
        let all = budget("all", json!({}), 0);
        assert_eq!(breaking([&Arc::new(all)].into_iter(), &pods), [false; 5], "an empty selector chooses nothing");
    }
}
