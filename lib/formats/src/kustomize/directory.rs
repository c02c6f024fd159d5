//! The directory of a kustomization, through which it reads everything. Files must be in or below it unless the load
//! restrictor is off. Other kustomizations may be anywhere, but those in a git repository cannot leave it.

use super::file::Kustomization;
use super::remote::{self, Remotes, Repository};
use super::resource::{self, Resource};
use super::schema::Schema;
use super::{KustomizeError, Outcome, Warnings, decode};
use kubus_manifest::MANIFEST_LIMIT_BYTES;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Accepted names of the kustomization file.
const FILE_NAMES: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

/// What all directories of one build share.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) warnings: Warnings,
    schema: Rc<Schema>,
    remotes: Remotes,
}

/// A kustomization's directory.
#[derive(Clone)]
pub(super) struct Directory<'a> {
    /// Its canonical path.
    pub(super) path: PathBuf,
    /// Whether files outside it may be read.
    is_open: bool,
    /// The repository that it is in, with the root of its checkout.
    checkout: Option<(Repository, PathBuf)>,
    shared: &'a Shared,
}

fn canonical_directory(path: &Path, shown: &str) -> Result<PathBuf, KustomizeError> {
    let error = |reason: String| KustomizeError::NotAFolder(format!("'{shown}': {reason}"));
    let path = path.canonicalize().map_err(|reason| error(reason.to_string()))?;
    if path.is_dir() { Ok(path) } else { Err(error("it is a file, not a directory".to_owned())) }
}

impl<'a> Directory<'a> {
    /// Opens the directory or git URL that a build starts at. If it `is_open`, files outside it may be read.
    pub(super) fn top(target: &Path, is_open: bool, shared: &'a Shared) -> Result<Self, KustomizeError> {
        let name = target.to_string_lossy();
        let mut top = Self { path: PathBuf::new(), is_open, checkout: None, shared };
        if Repository::from_url(&name).is_some() {
            return top.open(&name);
        }
        top.path = canonical_directory(target, &name)?;
        Ok(top)
    }

    /// Opens another kustomization's directory, given as a path or a git URL.
    pub(super) fn open(&self, name: &str) -> Result<Self, KustomizeError> {
        let error =
            |reason: String| KustomizeError::File { doing: "accumulating resources", file: name.to_owned(), reason };
        let mut other = self.clone();
        let path = match Repository::from_url(name) {
            Some(repository) => {
                if repository.is_local() && self.checkout.as_ref().is_some_and(|(own, _)| !own.is_local()) {
                    return Err(error("security; a remote base cannot use a repository on this machine".to_owned()));
                }
                let root = self.shared.remotes.check_out(&repository).map_err(error)?;
                let path = root.join(repository.directory.trim_start_matches('/'));
                (other.is_open, other.checkout) = (false, Some((repository, root)));
                path
            }
            None => self.path.join(name),
        };
        other.path = canonical_directory(&path, name)?;
        if other.checkout.as_ref().is_some_and(|(_, root)| !other.path.starts_with(root)) {
            return Err(error("security; the bases of a git repository must be within that repository".to_owned()));
        }
        if Path::new(name).is_absolute() || self.path.starts_with(&other.path) {
            self.warnings().kubectl_refuses(&format!("the base {name:?}, which is absolute or contains its overlay"));
        }
        Ok(other)
    }

    /// Whether `name` is a local directory.
    pub(super) fn has_directory(&self, name: &str) -> bool {
        !name.is_empty() && self.path.join(name).is_dir()
    }

    pub(super) fn warnings(&self) -> &'a Warnings {
        &self.shared.warnings
    }

    pub(super) fn schema(&self) -> &'a Rc<Schema> {
        &self.shared.schema
    }

    /// How messages name it. A checkout is temporary, so its URL is shown instead.
    pub(super) fn shown(&self) -> String {
        match &self.checkout {
            Some((repository, root)) => {
                format!("{}//{}", repository.url, self.path.strip_prefix(root).unwrap_or(&self.path).display())
            }
            None => self.path.display().to_string(),
        }
    }

    /// The error for a step of its kustomization.
    pub(super) fn error(&self, doing: &'static str, reason: String) -> KustomizeError {
        KustomizeError::File { doing, file: self.shown(), reason }
    }

    /// Reads its kustomization, and returns it with the name of the file.
    pub(super) fn kustomization(&self) -> Result<(Kustomization, &'static str), KustomizeError> {
        let shown = self.shown();
        let found: Vec<&str> = FILE_NAMES.into_iter().filter(|name| self.path.join(name).is_file()).collect();
        match found[..] {
            [] => Err(KustomizeError::NoKustomization(shown)),
            [name] => {
                let text = self.text("reading the kustomization", name)?;
                Ok((Kustomization::read(&text, &format!("{shown}/{name}"), self.warnings())?, name))
            }
            _ => Err(KustomizeError::SeveralKustomizations(format!("{}: {shown}", found.join(", ")))),
        }
    }

    /// Reads a file in or below the directory, or an HTTP URL.
    pub(super) fn bytes(&self, doing: &'static str, name: &str) -> Result<Vec<u8>, KustomizeError> {
        let error = |reason: String| KustomizeError::File { doing, file: name.to_owned(), reason };
        if remote::is_http(name) {
            return self.shared.remotes.download(name).map_err(error);
        }
        let path = self.path.join(name).canonicalize().map_err(|reason| error(reason.to_string()))?;
        if !self.is_open && !path.starts_with(&self.path) {
            return Err(error(format!("security; the file is not in or below '{}'", self.shown())));
        }
        kubus_manifest::read_bytes(path, MANIFEST_LIMIT_BYTES).map_err(|reason| error(reason.to_string()))
    }

    /// Reads a file as text.
    pub(super) fn text(&self, doing: &'static str, name: &str) -> Result<String, KustomizeError> {
        kubus_manifest::decode(&self.bytes(doing, name)?).map_err(|reason| KustomizeError::File {
            doing,
            file: name.to_owned(),
            reason: reason.to_string(),
        })
    }

    /// Reads the one document of a settings file.
    pub(super) fn document(&self, doing: &'static str, name: &str) -> Result<Value, KustomizeError> {
        let document = decode::document(&self.text(doing, name)?, name, self.warnings());
        document.map_err(|reason| KustomizeError::File { doing, file: name.to_owned(), reason })
    }

    /// Decodes settings in which kustomize ignores unknown fields, with a warning for each.
    pub(super) fn settings<T: DeserializeOwned>(&self, value: &Value, shown: &str) -> Result<T, KustomizeError> {
        let decoded = decode::leniently(value);
        let (settings, unknown) =
            decoded.map_err(|reason| KustomizeError::Invalid(format!("{reason} (in {shown})")))?;
        unknown.into_iter().for_each(|field| self.warnings().add(format!("{shown}: ignored {field}")));
        Ok(settings)
    }

    /// Reads the objects of a manifest file.
    pub(super) fn manifest(&self, doing: &'static str, name: &str) -> Result<Vec<Resource>, KustomizeError> {
        self.objects(&self.text(doing, name)?).map_err(|reason| KustomizeError::File {
            doing,
            file: name.to_owned(),
            reason,
        })
    }

    /// Reads the objects of a text.
    pub(super) fn objects(&self, text: &str) -> Outcome<Vec<Resource>> {
        resource::read(text, self.schema(), self.warnings())
    }
}
