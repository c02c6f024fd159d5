//! The namespace labels that select a Pod Security level.

use kubus_proto::ENFORCE_LABEL;

const WARN_LABEL: &str = "pod-security.kubernetes.io/warn";

/// A namespace with none of these labels is privileged.
pub const LEVEL_LABELS: [&str; 2] = [ENFORCE_LABEL, WARN_LABEL];
