//! Builds a directory with a `kustomization.yaml`, as `kubectl kustomize` does.
//! <https://kubernetes.io/docs/tasks/manage-kubernetes-objects/kustomization/>
//!
//! Each kustomization is a layer: it loads its resources (files and other kustomizations), runs its generators, then
//! its transformers. References to a renamed object are updated. Only `directory` performs I/O.

mod digest;
mod directory;
mod file;
mod generate;
mod images;
mod labels;
mod layer;
mod names;
mod order;
mod patches;
mod path;
mod references;
mod replicas;
mod resource;
#[cfg(test)]
mod tests;

use directory::Directory;
use serde_json::Value;
use std::path::Path;

/// Why a kustomization cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum KustomizeError {
    /// The path is not a directory.
    #[error("must build at directory: not a valid directory: {0}")]
    NotAFolder(String),
    /// The directory has no kustomization file.
    #[error("unable to find one of 'kustomization.yaml', 'kustomization.yml' or 'Kustomization' in directory '{0}'")]
    NoKustomization(String),
    /// The directory has several kustomization files.
    #[error("Found multiple kustomization files: {0}")]
    SeveralKustomizations(String),
    /// The kustomization file is empty.
    #[error("{0} is empty")]
    Empty(String),
    /// The kustomization file is invalid.
    #[error("invalid Kustomization: {0}")]
    Invalid(String),
    /// A resource is remote.
    #[error(
        "accumulating resources: {0:?} is remote; kubus builds from local files only: fetch it (git clone) and reference \
         the directory"
    )]
    Remote(String),
    /// A file cannot be read.
    #[error("{doing}: {file:?}: {reason}")]
    File {
        /// What it was wanted for.
        doing: &'static str,
        /// As the kustomization names it.
        file: String,
        /// Why not.
        reason: String,
    },
    /// Kustomizations that include each other.
    #[error("accumulating resources: cycle detected: '{0}' includes itself")]
    Cycle(String),
    /// Two objects have the same ID.
    #[error("may not add resource with an already registered id: {0}")]
    Twice(String),
    /// A generator failed.
    #[error("{kind} generator {name:?}: {reason}")]
    Generator {
        /// What it makes.
        kind: &'static str,
        /// Its name.
        name: String,
        /// What is wrong.
        reason: String,
    },
    /// A patch cannot be applied.
    #[error("{patch}: {reason}")]
    Patch {
        /// Where it stands.
        patch: String,
        /// What is wrong.
        reason: String,
    },
    /// Replicas of nothing.
    #[error(
        "resource with name {0} does not match a config with the following GVK [Deployment StatefulSet ReplicaSet \
         ReplicationController]"
    )]
    NoReplicas(String),
}

/// The output of a kustomization.
#[derive(Debug, Default)]
pub struct Built {
    /// The objects in the order in which they are created.
    pub objects: Vec<Value>,
    /// Deprecation warnings.
    pub warnings: Vec<String>,
}

/// Builds the kustomization in a directory.
pub fn build(directory: &Path) -> Result<Built, KustomizeError> {
    build_in(&Directory::at(directory, false)?)
}

/// Like [`build`], but allows files outside the directory. Use it only for trusted kustomizations.
pub fn build_unrestricted(directory: &Path) -> Result<Built, KustomizeError> {
    build_in(&Directory::at(directory, true)?)
}

fn build_in(directory: &Directory) -> Result<Built, KustomizeError> {
    let mut warnings = Vec::new();
    let mut resources = layer::build(directory, &mut warnings)?;
    digest::add_to_names(&mut resources);
    order::sort(&mut resources);
    warnings.sort();
    warnings.dedup();
    Ok(Built { objects: resources.into_iter().map(|resource| resource.object).collect(), warnings })
}
