//! The settings of this host that environment variables can also set, and the arguments that they become. They are
//! saved in `cluster.json` under the variables' names.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::PathBuf;

/// The variables that [`Variables`] reads. Components do not inherit them, so that only the saved values count.
pub const NAMES: [&str; 7] = [
    "KUBUS_NODE_ARGUMENTS",
    "KUBUS_SCHEDULER_CONFIG",
    "KUBUS_LOAD_BALANCER_POOL",
    "KUBUS_EVICTION_HARD",
    "KUBUS_KUBELET_DIR",
    "KUBUS_POD_LOGS_DIR",
    "KUBUS_CGROUP_ROOT",
];

/// The flags that override those variables. An empty value clears a setting.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct VariableArgs {
    /// Flags for the node agents, separated by spaces
    #[arg(long, value_name = "FLAGS")]
    node_arguments: Option<String>,
    /// KubeSchedulerConfiguration of this control plane
    #[arg(long, value_name = "FILE")]
    scheduler_config: Option<String>,
    /// Addresses for LoadBalancer Services, separated by commas; must be the same on every control plane
    #[arg(long, value_name = "CIDRS")]
    load_balancer_pool: Option<String>,
    /// Hard eviction thresholds, such as memory.available<100Mi; empty disables them
    #[arg(long, value_name = "THRESHOLDS")]
    eviction_hard: Option<String>,
    /// Directory for mounted volumes and plugin sockets [default: /var/lib/kubelet]
    #[arg(long, value_name = "DIR")]
    kubelet_dir: Option<String>,
    /// Parent of the pods and containers directories for log collectors [default: /var/log]
    #[arg(long, value_name = "DIR")]
    pod_logs_dir: Option<String>,
    /// Parent of the kubepods cgroup [default: /]
    #[arg(long, value_name = "CGROUP")]
    cgroup_root: Option<String>,
}

impl VariableArgs {
    /// Sets the kubelet directory and the parent of the log directories, unless a flag or a variable does.
    pub fn default_directories(&mut self, [kubelet, logs]: [String; 2]) {
        let unless_set = |name, default| std::env::var_os(name).is_none().then_some(default);
        self.kubelet_dir = self.kubelet_dir.take().or(unless_set("KUBUS_KUBELET_DIR", kubelet));
        self.pod_logs_dir = self.pod_logs_dir.take().or(unless_set("KUBUS_POD_LOGS_DIR", logs));
    }
}

/// `None` leaves a setting to its component. Earlier releases read this as a map of strings, so it is never null.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variables {
    #[serde(rename = "KUBUS_NODE_ARGUMENTS", skip_serializing_if = "Option::is_none")]
    node_arguments: Option<String>,
    #[serde(rename = "KUBUS_SCHEDULER_CONFIG", skip_serializing_if = "Option::is_none")]
    scheduler_config: Option<PathBuf>,
    #[serde(rename = "KUBUS_LOAD_BALANCER_POOL", skip_serializing_if = "Option::is_none")]
    load_balancer_pool: Option<String>,
    /// Empty for no thresholds.
    #[serde(rename = "KUBUS_EVICTION_HARD", skip_serializing_if = "Option::is_none")]
    eviction_hard: Option<String>,
    #[serde(rename = "KUBUS_KUBELET_DIR", skip_serializing_if = "Option::is_none")]
    kubelet_dir: Option<PathBuf>,
    #[serde(rename = "KUBUS_POD_LOGS_DIR", skip_serializing_if = "Option::is_none")]
    pod_logs_dir: Option<PathBuf>,
    #[serde(rename = "KUBUS_CGROUP_ROOT", skip_serializing_if = "Option::is_none")]
    cgroup_root: Option<String>,
}

impl Variables {
    /// Saves the variables that are set. An empty one clears its saved value.
    pub fn read_environment(&mut self) -> std::io::Result<()> {
        self.apply(NAMES.map(|name| std::env::var(name).ok()))
    }

    /// Those that joining hosts inherit. A controller manager without the pool would take the Services' addresses away.
    pub fn of_cluster(&self) -> Self {
        Self { load_balancer_pool: self.load_balancer_pool.clone(), ..Self::default() }
    }

    /// Applies the flags that were given.
    pub fn change(&mut self, args: &VariableArgs) -> std::io::Result<()> {
        let values = [
            &args.node_arguments,
            &args.scheduler_config,
            &args.load_balancer_pool,
            &args.eviction_hard,
            &args.kubelet_dir,
            &args.pod_logs_dir,
            &args.cgroup_root,
        ];
        self.apply(values.map(Option::clone))
    }

    /// The saved values by their flags' names.
    pub fn fields(&self) -> impl Iterator<Item = (String, Value)> {
        let saved = serde_json::json!(self).as_object().cloned().unwrap_or_default();
        saved
            .into_iter()
            .map(|(name, value)| (name.trim_start_matches("KUBUS_").to_lowercase().replace('_', "-"), value))
    }

    /// `values` has the order of [`NAMES`].
    fn apply(&mut self, values: [Option<String>; NAMES.len()]) -> std::io::Result<()> {
        fn set<T: From<String>>(saved: &mut Option<T>, value: Option<String>) {
            if let Some(value) = value {
                *saved = (!value.is_empty()).then(|| value.into());
            }
        }
        let [node_arguments, scheduler_config, pool, eviction_hard, kubelet_dir, pod_logs_dir, cgroup_root] = values;
        set(&mut self.node_arguments, node_arguments);
        set(&mut self.scheduler_config, scheduler_config);
        set(&mut self.load_balancer_pool, pool);
        set(&mut self.kubelet_dir, kubelet_dir);
        set(&mut self.pod_logs_dir, pod_logs_dir);
        set(&mut self.cgroup_root, cgroup_root);
        self.eviction_hard = eviction_hard.or(self.eviction_hard.take());
        for path in [&mut self.scheduler_config, &mut self.kubelet_dir, &mut self.pod_logs_dir].into_iter().flatten() {
            *path = std::path::absolute(&*path)?;
        }
        Ok(())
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
        let words = self.node_arguments.iter().flat_map(|text| text.split_whitespace()).map(str::to_owned);
        self.eviction_hard.iter().map(|thresholds| format!("--eviction-hard={thresholds}")).chain(words).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Map, json};

    #[test]
    fn variables_are_saved_under_their_names_and_cleared_when_empty() {
        let mut variables = Variables::default();
        variables.apply(NAMES.map(|name| Some(format!("/{name}")))).expect("absolute");
        variables.apply(Default::default()).expect("nothing is set");
        let saved: Value =
            NAMES.iter().map(|name| ((*name).to_owned(), json!(format!("/{name}")))).collect::<Map<_, _>>().into();
        assert_eq!(json!(variables), saved);
        assert_eq!(serde_json::from_value::<Variables>(saved).expect("opens"), variables);
        variables.apply(NAMES.map(|_| Some(String::new()))).expect("cleared");
        assert_eq!(json!(variables), json!({"KUBUS_EVICTION_HARD": ""}));
        assert_eq!(variables.node_arguments(), ["--eviction-hard="]);
    }
}
