//! kubectl's formats, without a cluster or a terminal: YAML output, Go templates, kustomizations, kubeconfig files and
//! the durations of flags.

mod duration;
pub mod go_template;
mod kubeconfig;
pub mod kustomize;
mod path_list;
mod suggestion;
pub mod yaml;

/// For Kubus' own crates; not part of the API.
#[doc(hidden)]
pub mod internal {
    pub use crate::duration::parse_duration;
    pub use crate::kubeconfig::{ADMIN, KubeconfigError, KubeconfigFile, Section};
    pub use crate::suggestion::closest_match;

    pub mod path_list {
        pub use crate::path_list::{quote, split};
    }
}
