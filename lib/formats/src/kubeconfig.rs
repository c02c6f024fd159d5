//! Reads, edits and writes one kubeconfig file, keeping the fields that it does not know.

use crate::yaml::{parse_documents, to_yaml};
use kubus_manifest::MANIFEST_LIMIT_BYTES;
use kubus_os::files::write_private;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The user whose certificate `kubus up` issues. Over NATS, the admin credentials represent this user.
pub const ADMIN: &str = "kubernetes-admin";

/// One of the kubeconfig's lists of named entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// Server addresses and CAs.
    Clusters,
    /// Combinations of cluster, user and namespace.
    Contexts,
    /// User credentials.
    Users,
}

impl Section {
    /// The key of the list, and the key of each entry's content.
    pub fn keys(self) -> (&'static str, &'static str) {
        match self {
            Section::Clusters => ("clusters", "cluster"),
            Section::Contexts => ("contexts", "context"),
            Section::Users => ("users", "user"),
        }
    }
}

/// A kubeconfig file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    /// It cannot be read or parsed.
    #[error("error loading config file {path:?}: {reason}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// It cannot be written.
    #[error("cannot write {path}: {error}")]
    Write {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: std::io::Error,
    },
}

/// A kubeconfig file and its content.
#[derive(Clone, Debug)]
pub struct KubeconfigFile {
    path: PathBuf,
    value: Value,
}

impl KubeconfigFile {
    /// Reads the file; a missing file is an empty kubeconfig.
    pub fn load(path: &Path) -> Result<Self, KubeconfigError> {
        let wrong = |reason: String| KubeconfigError::Read { path: path.to_owned(), reason };
        let text = match kubus_manifest::read_text(path, MANIFEST_LIMIT_BYTES) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(wrong(error.to_string())),
        };
        let documents = parse_documents(&text).map_err(|error| wrong(error.to_string()))?;
        let value = match documents.into_iter().next() {
            None => json!({"apiVersion": "v1", "kind": "Config", "current-context": ""}),
            Some(value) if value.is_object() => value,
            Some(_) => return Err(wrong("not a kubeconfig: expected a YAML mapping".to_owned())),
        };
        Ok(Self { path: path.to_owned(), value })
    }

    /// Replaces the file, or the target of its symbolic link, with one that only its owner can read.
    pub fn save(&self) -> Result<(), KubeconfigError> {
        let failed = |error| KubeconfigError::Write { path: self.path.clone(), error };
        let path = self.path.canonicalize().unwrap_or_else(|_| self.path.clone());
        // `KUBECONFIG=/dev/null` is common.
        if path.exists() && !path.is_file() {
            return Err(failed(std::io::Error::other("it is not a regular file")));
        }
        let written = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        let written = written.and_then(|()| write_private(&path, to_yaml(&self.value).as_bytes()));
        written.map_err(failed)
    }

    /// Path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The whole document.
    pub fn value(&self) -> &Value {
        &self.value
    }

    /// Name of the current context, or empty.
    pub fn current(&self) -> &str {
        self.value["current-context"].as_str().unwrap_or_default()
    }

    /// Switches the current context.
    pub fn set_current(&mut self, name: &str) {
        self.value["current-context"] = json!(name);
    }

    /// Names of a section's entries.
    pub fn names(&self, section: Section) -> Vec<&str> {
        let entries = self.value[section.keys().0].as_array().into_iter().flatten();
        entries.filter_map(|entry| entry["name"].as_str()).collect()
    }

    /// The content of an entry.
    pub fn entry(&self, section: Section, name: &str) -> Option<&Value> {
        let (list, inner) = section.keys();
        let entry = self.value[list].as_array()?.iter().find(|entry| entry["name"] == name)?;
        Some(&entry[inner])
    }

    /// Inserts or replaces an entry, keeping the list sorted by name.
    pub fn set(&mut self, section: Section, name: &str, content: Value) {
        let (list, inner) = section.keys();
        self.remove(section, name);
        let entry = json!({"name": name, inner: content});
        match self.value[list].as_array_mut() {
            Some(entries) => {
                let at = entries.partition_point(|other| other["name"].as_str().unwrap_or_default() < name);
                entries.insert(at, entry);
            }
            None => self.value[list] = json!([entry]),
        }
    }

    /// Removes an entry, and returns whether it existed.
    pub fn remove(&mut self, section: Section, name: &str) -> bool {
        let Some(entries) = self.value.get_mut(section.keys().0).and_then(Value::as_array_mut) else { return false };
        let before = entries.len();
        entries.retain(|entry| entry["name"] != name);
        entries.len() < before
    }
}
