//! Why a pod fits no node, formatted as by kube-scheduler.

use crate::plugins::{PluginSet, Rejection};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The number of nodes per reason. A node may have several reasons.
pub type Reasons = BTreeMap<Cow<'static, str>, usize>;

/// A pod fits on no node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FitError {
    /// How many nodes there are.
    pub nodes: usize,
    /// Why nodes were rejected.
    pub reasons: Reasons,
    /// The pod was rejected before filtering, so its single reason applies to all nodes.
    pub at_once: bool,
    /// The plugins that rejected a node.
    pub plugins: PluginSet,
    /// The positions of the nodes where preemption might help.
    pub curable: Vec<usize>,
    /// Why preemption failed.
    pub preemption: Option<PreemptionFailure>,
}

/// Why no pod is preempted for an unschedulable pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PreemptionFailure {
    /// The pod may not preempt, for this reason. It keeps its nominated node.
    NotEligible(&'static str),
    /// Preemption would not help, for these reasons.
    NoCandidate(Reasons),
}

impl FitError {
    /// Records that a plugin rejected a node.
    pub fn refuse(&mut self, position: usize, plugin: usize, rejection: Rejection) {
        self.plugins.insert(plugin);
        if rejection.curable_by_preemption {
            self.curable.push(position);
        }
        for reason in rejection.into_reasons() {
            *self.reasons.entry(reason).or_default() += 1;
        }
    }
}

/// Writes `0/3 nodes are available: 1 this, 2 that.`, sorting the entries as text, counts included.
fn available(f: &mut std::fmt::Formatter<'_>, nodes: usize, reasons: &Reasons) -> std::fmt::Result {
    let mut texts: Vec<String> = reasons.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    texts.sort();
    write!(f, "0/{nodes} nodes are available:")?;
    if texts.is_empty() { Ok(()) } else { write!(f, " {}.", texts.join(", ")) }
}

impl std::fmt::Display for FitError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.nodes == 0 {
            return f.write_str("no nodes available to schedule pods");
        }
        match self.reasons.first_key_value().filter(|_| self.at_once) {
            Some((reason, _)) => write!(f, "0/{} nodes are available: {reason}.", self.nodes)?,
            None => available(f, self.nodes, &self.reasons)?,
        }
        match &self.preemption {
            None => Ok(()),
            Some(PreemptionFailure::NotEligible(why)) => write!(f, " preemption: not eligible due to {why}."),
            Some(PreemptionFailure::NoCandidate(reasons)) => {
                f.write_str(" preemption: ")?;
                available(f, self.nodes, reasons)
            }
        }
    }
}

impl std::error::Error for FitError {}

#[cfg(test)]
mod tests {
    use super::*;

    fn reasons(all: &[(&'static str, usize)]) -> Reasons {
        all.iter().map(|(reason, count)| (Cow::Borrowed(*reason), *count)).collect()
    }

    fn error(all: &[(&'static str, usize)], preemption: Option<PreemptionFailure>) -> FitError {
        FitError { nodes: 3, reasons: reasons(all), preemption, ..FitError::default() }
    }

    #[test]
    fn reads_like_kube_scheduler() {
        let none = |all| Some(PreemptionFailure::NoCandidate(reasons(all)));
        let unbound = "pod has unbound immediate PersistentVolumeClaims";
        for (error, expected) in [
            (FitError::default(), "no nodes available to schedule pods"),
            (
                error(
                    &[("Insufficient cpu", 2), ("node(s) were unschedulable", 1)],
                    none(&[
                        ("Preemption is not helpful for scheduling", 1),
                        ("No preemption victims found for incoming pod", 2),
                    ]),
                ),
                "0/3 nodes are available: 1 node(s) were unschedulable, 2 Insufficient cpu. preemption: 0/3 nodes are \
                 available: 1 Preemption is not helpful for scheduling, 2 No preemption victims found for incoming pod.",
            ),
            (
                error(&[("Insufficient cpu", 3), ("Insufficient memory", 3)], None),
                "0/3 nodes are available: 3 Insufficient cpu, 3 Insufficient memory.",
            ),
            (
                error(&[("Too many pods", 3)], Some(PreemptionFailure::NotEligible("preemptionPolicy=Never"))),
                "0/3 nodes are available: 3 Too many pods. preemption: not eligible due to preemptionPolicy=Never.",
            ),
            (
                FitError {
                    at_once: true,
                    ..error(&[(unbound, 3)], none(&[("Preemption is not helpful for scheduling", 3)]))
                },
                "0/3 nodes are available: pod has unbound immediate PersistentVolumeClaims. preemption: 0/3 nodes are \
                 available: 3 Preemption is not helpful for scheduling.",
            ),
        ] {
            assert_eq!(error.to_string(), expected);
        }
    }
}
