//! The DefaultTolerationSeconds admission plugin.

use super::{list_mut, spec};
use serde_json::{Value, json};

/// How long a pod tolerates a not-ready or unreachable node.
const DEFAULT_TOLERATION_SECONDS: u64 = 300;
/// Taints of such a node.
const NODE_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// Adds the default tolerations, so that a pod survives a brief node outage.
pub fn fill(pod: &mut Value) {
    let Some(tolerations) = spec(pod).and_then(|spec| list_mut(spec, "tolerations")) else { return };
    for taint in NODE_TAINTS {
        let covers = |key: &str, wanted: &str, value: &Value| {
            let own = value[key].as_str().unwrap_or_default();
            own.is_empty() || own == wanted
        };
        if !tolerations.iter().any(|t| covers("key", taint, t) && covers("effect", "NoExecute", t)) {
            tolerations.push(json!({"key": taint, "operator": "Exists", "effect": "NoExecute",
                "tolerationSeconds": DEFAULT_TOLERATION_SECONDS}));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_tolerations_are_added() {
        let own = json!({"key": NODE_TAINTS[0], "effect": "NoExecute", "operator": "Exists"});
        for (given, count) in [(json!([]), 2), (json!([own]), 2), (json!([{"operator": "Exists"}]), 1)] {
            let mut pod = json!({"spec": {"tolerations": given}});
            fill(&mut pod);
            let tolerations = pod["spec"]["tolerations"].as_array().expect("a list");
            assert_eq!(tolerations.len(), count, "{pod}");
            assert!(tolerations.starts_with(given.as_array().expect("a list")), "{pod}");
        }
    }
}
