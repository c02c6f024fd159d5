//! The namespace labels that select a Pod Security level.

pub(super) const ENFORCE_LABEL: &str = "pod-security.kubernetes.io/enforce";
const WARN_LABEL: &str = "pod-security.kubernetes.io/warn";

/// A namespace with none of these labels is privileged.
pub const LEVEL_LABELS: [&str; 2] = [ENFORCE_LABEL, WARN_LABEL];
