//! Keeps the labels that a node may not set on itself out of its Node.

use kubus_proto::node_labels::is_reserved;

/// Why the node cannot have this label in `--labels`, and what to do instead.
pub fn refusal(key: &str, value: &str) -> Option<String> {
    is_reserved(key).then(|| {
        format!(
            "--labels: a node may not set the reserved label {key} on itself; leave it out, \
             and run `kubus label node NAME {key}={value}` on a control plane"
        )
    })
}
