//! kubectl's formats, without a cluster or a terminal: YAML output, Go templates, kustomizations, kubeconfig files and
//! the durations of flags.

mod duration;
pub mod go_template;
mod kubeconfig;
pub mod kustomize;
pub mod path_list;
mod suggestion;
pub mod yaml;

pub use duration::parse_duration;
pub use kubeconfig::{ADMIN, KubeconfigError, KubeconfigFile, Section};
pub use suggestion::closest_match;
