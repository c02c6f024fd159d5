//! Scheduling profiles, which pods select with `spec.schedulerName`.
//! <https://kubernetes.io/docs/reference/scheduling/config/#multiple-profiles>

use crate::plugins::{PluginSet, TABLE};
use crate::pod::SCHEDULER_NAME;
use std::sync::Arc;

/// The enabled plugins and their weights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// The name that pods ask for.
    pub name: Arc<str>,
    filters: PluginSet,
    /// By the plugins' positions; 0 for those that do not score.
    weights: [i64; TABLE.len()],
    /// Whether to prefer fuller nodes (`MostAllocated`).
    pub packs: bool,
}

impl Default for Profile {
    fn default() -> Self {
        Self::named(SCHEDULER_NAME)
    }
}

impl Profile {
    /// A profile with all plugins and Kubernetes' default weights.
    pub fn named(name: &str) -> Self {
        let weights = std::array::from_fn(|at| TABLE[at].score.map_or(0, |score| score.weight));
        Self { name: name.into(), filters: PluginSet::ALL, weights, packs: false }
    }

    /// Whether the filter of the plugin at `position` is enabled.
    pub fn filters(&self, position: usize) -> bool {
        self.filters.contains(position)
    }

    /// The score weight of the plugin at `position`; 0 if it does not score.
    pub fn weight(&self, position: usize) -> i64 {
        self.weights[position]
    }

    /// Enables or disables the filter of the plugin at `position`.
    pub fn set_filter(&mut self, position: usize, takes_part: bool) {
        if takes_part { self.filters.insert(position) } else { self.filters.remove(position) }
    }

    /// Sets the score weight of the plugin at `position`; `None` restores its default.
    pub fn set_weight(&mut self, position: usize, weight: Option<i64>) {
        let usual = TABLE[position].score.map_or(0, |score| score.weight);
        self.weights[position] = if usual == 0 { 0 } else { weight.unwrap_or(usual) };
    }
}
