//! kubectl's formats, without a cluster or a terminal: YAML output, Go templates, kustomizations, kubeconfig files and
//! the durations of flags.

mod duration;
pub mod go_template;
mod kubeconfig;
pub mod kustomize;
mod suggestion;
pub mod yaml;

/// For Kubus' own crates; not part of the API.
#[doc(hidden)]
pub mod internal {
    pub use crate::duration::{parse_duration, with_days};
    pub use crate::kubeconfig::{ADMIN, KubeconfigError, KubeconfigFile, Section};
    pub use crate::suggestion::closest_match;
}
