//! One kubeconfig file. kubectl reads the same files, so both use the same cluster, user and namespace.
//! <https://kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig/>

use crate::error::{CliError, Result};
use kubus_formats::{KubeconfigError, KubeconfigFile};
use serde_json::Value;
use std::path::Path;

pub use kubus_formats::{ADMIN, Section};

/// A kubeconfig file and its content.
#[derive(Clone, Debug)]
pub struct Kubeconfig(KubeconfigFile);

impl From<KubeconfigError> for CliError {
    fn from(error: KubeconfigError) -> Self {
        CliError::message(error.to_string())
    }
}

impl Kubeconfig {
    /// Reads the file; a missing file is an empty kubeconfig.
    pub fn load(path: &Path) -> Result<Self> {
        Ok(Self(KubeconfigFile::load(path)?))
    }

    /// Replaces the file, or the target of its symbolic link, with one that only its owner can read.
    pub fn save(&self) -> Result<()> {
        Ok(self.0.save()?)
    }

    /// Path of the file.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// The whole document.
    pub fn value(&self) -> &Value {
        self.0.value()
    }

    /// Name of the current context, or empty.
    pub fn current(&self) -> &str {
        self.0.current()
    }

    /// Switches the current context.
    pub fn set_current(&mut self, name: &str) {
        self.0.set_current(name);
    }

    /// Names of a section's entries.
    pub fn names(&self, section: Section) -> Vec<&str> {
        self.0.names(section)
    }

    /// The content of an entry.
    pub fn entry(&self, section: Section, name: &str) -> Option<&Value> {
        self.0.entry(section, name)
    }

    /// Inserts or replaces an entry, keeping the list sorted by name.
    pub fn set(&mut self, section: Section, name: &str, content: Value) {
        self.0.set(section, name, content);
    }

    /// Removes an entry, and returns whether it existed.
    pub fn remove(&mut self, section: Section, name: &str) -> bool {
        self.0.remove(section, name)
    }

    /// The named context, or else the current one if it is set.
    pub fn context(&self, name: Option<&str>) -> Result<Option<&Value>> {
        let wanted = name.unwrap_or_else(|| self.current());
        match self.entry(Section::Contexts, wanted) {
            None if name.is_some() => Err(CliError::Connection(format!(
                "Error in configuration: context was not found for specified context: {wanted}"
            ))),
            found => Ok(found),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn entries_are_kept_by_name() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("kubeconfig");
        let mut config = Kubeconfig::load(&path).expect("an empty one");
        for name in ["b", "c", "a"] {
            config.set(Section::Contexts, name, json!({"cluster": "k", "user": name}));
        }
        config.set(Section::Users, "c", json!({"token": "t", "as": "jane", "as-groups": ["dev"]}));
        config.set_current("b");
        config.save().expect("written");
        let mut config = Kubeconfig::load(&path).expect("read again");
        assert_eq!(config.names(Section::Contexts), ["a", "b", "c"]);
        assert_eq!(config.context(None).expect("current").expect("there")["user"], "b");
        assert!(config.context(Some("z")).is_err());
        assert!(config.remove(Section::Contexts, "a") && !config.remove(Section::Contexts, "a"));
        std::fs::write(&path, "- 1\n").expect("file");
        assert!(Kubeconfig::load(&path).expect_err("a list").to_string().contains("not a kubeconfig"));
    }
}
