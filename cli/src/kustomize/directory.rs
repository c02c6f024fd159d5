//! The directory of a kustomization. Remote resources are rejected, and so are files outside it unless the load
//! restrictor is off. Other kustomizations may be anywhere.

use super::KustomizeError;
use super::file::{self, Kustomization};
use std::path::{Path, PathBuf};

/// Accepted names of the kustomization file.
const FILE_NAMES: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

/// A kustomization's directory.
pub(super) struct Directory {
    /// Its canonical path.
    pub(super) path: PathBuf,
    /// Whether files outside it may be read.
    is_open: bool,
}

/// An entry of `resources` or `components`.
pub(super) enum Entry {
    /// The content of a manifest file.
    File(String),
    /// Another kustomization.
    Directory(Directory),
}

impl Directory {
    /// Opens the directory at `path`. If it `is_open`, files outside it may be read.
    pub(super) fn at(path: &Path, is_open: bool) -> Result<Self, KustomizeError> {
        let wrong = |reason: String| KustomizeError::NotAFolder(format!("'{}': {reason}", path.display()));
        let path = path.canonicalize().map_err(|error| wrong(error.to_string()))?;
        if !path.is_dir() {
            return Err(wrong("it is a file, not a directory".to_owned()));
        }
        Ok(Self { path, is_open })
    }

    /// Reads its `kustomization.yaml`.
    pub(super) fn kustomization(&self) -> Result<Kustomization, KustomizeError> {
        let shown = self.path.display().to_string();
        let there: Vec<&str> = FILE_NAMES.into_iter().filter(|name| self.path.join(name).is_file()).collect();
        match there.as_slice() {
            [] => Err(KustomizeError::NoKustomization(shown)),
            [name] => file::read(&self.text("reading the kustomization", name)?, &format!("{shown}/{name}")),
            several => Err(KustomizeError::SeveralKustomizations(format!("{}: {shown}", several.join(", ")))),
        }
    }

    /// Resolves an entry of `resources` or `components`.
    pub(super) fn entry(&self, name: &str) -> Result<Entry, KustomizeError> {
        let path = self.path.join(name);
        if path.is_dir() {
            return Ok(Entry::Directory(Self::at(&path, self.is_open)?));
        }
        if !path.exists() && is_remote(name) {
            return Err(KustomizeError::Remote(name.to_owned()));
        }
        self.text("accumulating resources", name).map(Entry::File)
    }

    /// Whether `name` is a file in this directory.
    pub(super) fn has(&self, name: &str) -> bool {
        self.path.join(name).is_file()
    }

    /// Reads a file in or below the directory.
    pub(super) fn bytes(&self, doing: &'static str, name: &str) -> Result<Vec<u8>, KustomizeError> {
        let wrong = |reason: String| KustomizeError::File { doing, file: name.to_owned(), reason };
        let path = self.path.join(name).canonicalize().map_err(|error| wrong(error.to_string()))?;
        if !self.is_open && !path.starts_with(&self.path) {
            return Err(wrong(format!("security; the file is not in or below '{}'", self.path.display())));
        }
        std::fs::read(path).map_err(|error| wrong(error.to_string()))
    }

    /// Reads a UTF-8 file in or below the directory.
    pub(super) fn text(&self, doing: &'static str, name: &str) -> Result<String, KustomizeError> {
        String::from_utf8(self.bytes(doing, name)?).map_err(|_| KustomizeError::File {
            doing,
            file: name.to_owned(),
            reason: "the file is not valid UTF-8".to_owned(),
        })
    }
}

/// Whether a name is a Git repository or URL: `https://…`, `git@…`, `github.com/…`, `…?ref=…`.
fn is_remote(name: &str) -> bool {
    let host = name.split('/').next().unwrap_or_default();
    let known_host = ["github.com", "gitlab.com", "bitbucket.org"].iter().any(|known| host.ends_with(known));
    name.contains("://") || name.starts_with("git@") || known_host || name.contains("?ref=") || name.contains(".git")
}
