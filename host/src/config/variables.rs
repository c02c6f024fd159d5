//! The settings that `cluster.json` has under the names of their environment variables, and the arguments that they
//! become.

use super::HostConfig;
use super::node_arguments::with_units;
use super::value::Clearable;
use kubus_proto::address_range::AddressRange;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// `None` leaves a setting to its component. Earlier releases read this as a map of strings, so it is never null.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variables {
    #[serde(rename = "KUBUS_NODE_ARGUMENTS", skip_serializing_if = "Option::is_none")]
    node_arguments: Option<String>,
    #[serde(rename = "KUBUS_SCHEDULER_CONFIG", skip_serializing_if = "Option::is_none")]
    pub scheduler_config: Option<PathBuf>,
    #[serde(rename = "KUBUS_LOAD_BALANCER_POOL", skip_serializing_if = "Option::is_none")]
    load_balancer_pool: Option<String>,
    /// Empty for no thresholds.
    #[serde(rename = "KUBUS_EVICTION_HARD", skip_serializing_if = "Option::is_none")]
    pub(super) eviction_hard: Option<String>,
    #[serde(rename = "KUBUS_KUBELET_DIR", skip_serializing_if = "Option::is_none")]
    kubelet_dir: Option<PathBuf>,
    #[serde(rename = "KUBUS_POD_LOGS_DIR", skip_serializing_if = "Option::is_none")]
    pod_logs_dir: Option<PathBuf>,
    #[serde(rename = "KUBUS_CGROUP_ROOT", skip_serializing_if = "Option::is_none")]
    cgroup_root: Option<String>,
}

impl Variables {
    /// Those that joining hosts inherit. A controller manager without the pool would take the Services' addresses away.
    pub fn of_cluster(&self) -> Self {
        Self { load_balancer_pool: self.load_balancer_pool.clone(), ..Self::default() }
    }

    /// Applies the settings that were given.
    pub fn change(&mut self, config: &HostConfig) {
        if let Some(arguments) = &config.node_arguments {
            self.node_arguments = (!arguments.is_empty()).then(|| with_units(arguments).join(" "));
        }
        if let Some(pool) = &config.load_balancer_pool {
            let ranges: Vec<String> = pool.iter().map(ToString::to_string).collect();
            self.load_balancer_pool = (!ranges.is_empty()).then(|| ranges.join(","));
        }
        if let Some(thresholds) = &config.eviction_hard {
            self.eviction_hard = Some(thresholds.join(","));
        }
        Clearable::apply(&config.scheduler_config, &mut self.scheduler_config);
        Clearable::apply(&config.kubelet_dir, &mut self.kubelet_dir);
        Clearable::apply(&config.pod_logs_dir, &mut self.pod_logs_dir);
        Clearable::apply(&config.cgroup_root, &mut self.cgroup_root);
    }

    /// The saved settings of the nodes.
    pub fn node_config(&self) -> HostConfig {
        let items = |text: &String| text.split_terminator(',').map(str::to_owned).collect();
        // Releases have saved durations without their units.
        let arguments: Vec<String> = self.free_arguments().collect();
        HostConfig {
            node_arguments: self.node_arguments.is_some().then(|| with_units(&arguments)),
            eviction_hard: self.eviction_hard.as_ref().map(items),
            kubelet_dir: Clearable::from_saved(&self.kubelet_dir),
            pod_logs_dir: Clearable::from_saved(&self.pod_logs_dir),
            cgroup_root: Clearable::from_saved(&self.cgroup_root),
            ..HostConfig::default()
        }
    }

    /// The pool. Release 0.3.0 saved it unchecked, and a malformed range is left out.
    pub fn pool(&self) -> Vec<AddressRange> {
        let ranges = self.load_balancer_pool.iter().flat_map(|pool| pool.split(','));
        ranges.filter_map(|range| range.parse().ok()).collect()
    }

    pub fn scheduler_arguments(&self) -> Vec<String> {
        self.scheduler_config.iter().map(|file| format!("--config={}", file.display())).collect()
    }

    pub fn controller_arguments(&self) -> Vec<String> {
        self.load_balancer_pool.iter().map(|pool| format!("--load-balancer-pool={pool}")).collect()
    }

    /// Where node agents keep things on the host, which their subcommands need too.
    pub fn host_path_arguments(&self) -> Vec<String> {
        let kubelet = self.kubelet_dir.iter().map(|path| format!("--kubelet-dir={}", path.display()));
        let logs = self.pod_logs_dir.iter().map(|path| format!("--pod-logs-dir={}", path.display()));
        kubelet.chain(logs).chain(self.cgroup_root.iter().map(|root| format!("--cgroup-root={root}"))).collect()
    }

    /// The last arguments of a node agent, which override the others.
    pub fn node_arguments(&self) -> Vec<String> {
        let eviction = self.eviction_hard.iter().map(|thresholds| format!("--eviction-hard={thresholds}"));
        eviction.chain(self.free_arguments()).collect()
    }

    fn free_arguments(&self) -> impl Iterator<Item = String> {
        self.node_arguments.iter().flat_map(|text| text.split_whitespace()).map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn variables_are_saved_under_their_names_and_cleared_when_empty() {
        let value = |name: &str| if name.ends_with("POOL") { "192.0.2.0/28".to_owned() } else { format!("/{name}") };
        let mut variables = Variables::default();
        variables.change(&HostConfig::from_variables(|name| Some(value(name))).expect("valid"));
        variables.change(&HostConfig::default());
        let saved: Value = HostConfig::variables().map(|name| (name, value(name))).collect();
        assert_eq!(json!(variables), saved);
        assert_eq!(serde_json::from_value::<Variables>(saved).expect("opens"), variables);
        variables.change(&HostConfig::from_variables(|_| Some(String::new())).expect("cleared"));
        assert_eq!(json!(variables), json!({"KUBUS_EVICTION_HARD": ""}));
        assert_eq!(variables.node_arguments(), ["--eviction-hard="]);
    }
}
