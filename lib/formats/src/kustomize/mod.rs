//! Builds a directory with a `kustomization.yaml`, as `kubectl kustomize` does.
//! <https://kubernetes.io/docs/tasks/manage-kubernetes-objects/kustomization/>
//!
//! Each kustomization is a layer: it loads its resources (files, URLs and other kustomizations), runs its generators,
//! its components and then its transformers. After the top layer, generated names get their hashes, and references and
//! vars are resolved. Only `directory` and `remote` perform I/O.
//!
//! The output must equal that of kustomize 5.8, including its oddities; `tests/tests/kustomize/` compares the two.

mod configuration;
mod decode;
mod digest;
mod directory;
mod field_spec;
mod file;
mod generate;
mod layer;
mod merge;
mod node;
mod order;
mod origin;
mod path;
mod references;
mod remote;
mod resource;
mod schema;
mod select;
#[cfg(test)]
mod tests;
mod transform;
mod vars;

pub use digest::hash_suffix;

use directory::{Directory, Shared};
use resource::Resource;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;

/// The result of a step. Its error is a reason, to which the caller adds the location.
type Outcome<T = ()> = Result<T, String>;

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
    /// A step failed on a file, URL or kustomization.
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
}

/// The output of a kustomization.
#[derive(Debug, Default)]
pub struct Built {
    /// The objects in the order in which they are created.
    pub objects: Vec<Value>,
    /// Deprecated fields, and settings that have no effect.
    pub warnings: Vec<String>,
}

/// The warnings of one build, each once.
#[derive(Default)]
struct Warnings(RefCell<BTreeSet<String>>);

impl Warnings {
    fn add(&self, warning: String) {
        self.0.borrow_mut().insert(warning);
    }

    /// Warns of something that builds here but not with kubectl.
    fn kubectl_refuses(&self, what: &str) {
        self.add(format!("kubectl refuses {what}"));
    }
}

/// Builds the kustomization in a directory, or at a git URL.
pub fn build(directory: &Path) -> Result<Built, KustomizeError> {
    build_with_file_names(directory, false).map(|(built, _)| built)
}

/// Builds a kustomization, and also returns the name of each object's file in an output directory.
pub fn build_with_file_names(target: &Path, is_unrestricted: bool) -> Result<(Built, Vec<String>), KustomizeError> {
    let shared = Shared::default();
    let directory = Directory::top(target, is_unrestricted, &shared)?;
    let resources = layer::build(directory.clone())?;
    let to_json = |it: &Resource| it.object.to_json().map_err(|reason| format!("{}: {reason}", it.id()));
    let objects = resources.iter().map(to_json).collect::<Outcome<_>>();
    let objects = objects.map_err(|reason| directory.error("checking the output", reason))?;
    Ok((Built { objects, warnings: shared.warnings.0.take().into_iter().collect() }, file_names(&resources)))
}

/// `apps_v1_deployment_web.yaml`, after the namespace if the objects are in several.
fn file_names(resources: &[Resource]) -> Vec<String> {
    let ids: Vec<_> = resources.iter().map(Resource::id).collect();
    let namespaces: BTreeSet<&str> =
        ids.iter().map(|id| &*id.scope).filter(|it| *it != resource::CLUSTER_SCOPE).collect();
    let name = |id: &resource::Id| {
        let namespace = if namespaces.len() > 1 && namespaces.contains(&*id.scope) { &*id.scope } else { "" };
        let parts = [namespace, &id.gvk.group, &id.gvk.version, &id.gvk.kind, &id.name];
        format!(
            "{}.yaml",
            parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("_").to_lowercase()
        )
    };
    ids.iter().map(name).collect()
}
