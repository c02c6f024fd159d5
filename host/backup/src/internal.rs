//! For the CLI and the release guard; not part of the API.

pub use crate::import::{ImportArgs, SourceCluster, import, restart_source};
pub use crate::offsite::restore::namespace::{Author, NamespaceArgs, is_being_restored, restore_namespace};
pub use crate::offsite::restore::{Remainder, RestoreArgs, restore_cluster, restore_with_key};
pub use crate::offsite::{BucketArgs, create_key};
pub use crate::supervisor::EXTENSION;

pub mod runner {
    pub use crate::runner::{Controller, Job, Plan, run};
}
