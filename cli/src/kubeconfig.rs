//! One kubeconfig file. kubectl reads the same files, so both use the same cluster, user and namespace.
//! <https://kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig/>

use crate::cluster::write_private;
use crate::error::{CliError, Result};
use crate::fail;
use crate::yaml::{parse_documents, to_yaml};
use kubus_proto::user::{Credential, OnBehalf, UserInfo};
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

/// A kubeconfig file and its content.
#[derive(Clone, Debug)]
pub struct Kubeconfig {
    path: PathBuf,
    value: Value,
}

impl Kubeconfig {
    /// Reads the file; a missing file is an empty kubeconfig.
    pub fn load(path: &Path) -> Result<Self> {
        let wrong = |why: String| CliError::message(format!("error loading config file {:?}: {why}", path.display()));
        let text = match std::fs::read_to_string(path) {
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
    pub fn save(&self) -> Result<()> {
        let path = self.path.canonicalize().unwrap_or_else(|_| self.path.clone());
        // `KUBECONFIG=/dev/null` is common.
        if path.exists() && !path.is_file() {
            fail!("cannot write {}: it is not a regular file", self.path.display());
        }
        let written = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        let written = written.and_then(|()| write_private(&path, to_yaml(&self.value).as_bytes()));
        written.map_err(|error| CliError::message(format!("cannot write {}: {error}", self.path.display())))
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

    /// The identity of requests in this context: the owner of the NATS credentials, unless the user entry has a token
    /// or impersonation fields.
    pub fn identity_of(&self, context: &Value) -> Result<OnBehalf> {
        let name = context["user"].as_str().unwrap_or_default();
        if name.is_empty() {
            return Ok(OnBehalf::default());
        }
        let Some(user) = self.entry(Section::Users, name) else { fail!("auth info {name:?} does not exist") };
        let text = |key: &str| user[key].as_str().unwrap_or_default().to_owned();
        let credential = match text("token") {
            token if !token.is_empty() => Credential::Bearer(token),
            _ if name == ADMIN => Credential::Anonymous,
            _ => fail!(
                "user {name:?} has no token in {}: its other credentials work only over HTTPS; use kubectl, or pass \
                 another NATS identity with --credentials",
                self.path.display()
            ),
        };
        let acted = UserInfo {
            name: text("as"),
            uid: text("as-uid"),
            groups: serde_json::from_value(user["as-groups"].clone()).unwrap_or_default(),
            extra: serde_json::from_value(user["as-user-extra"].clone()).unwrap_or_default(),
        };
        let impersonate = (acted != UserInfo::default()).then_some(acted);
        Ok(OnBehalf { credential, impersonate, ..OnBehalf::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let speaks = config.identity_of(config.context(Some("c")).expect("named").expect("there")).expect("a token");
        assert_eq!(speaks.credential, Credential::Bearer("t".into()));
        assert_eq!(speaks.impersonate.map(|user| (user.name, user.groups)), Some(("jane".into(), vec!["dev".into()])));
        config.set(Section::Users, "b", json!({"client-certificate": "f"}));
        for (name, expected) in [("a", "auth info \"a\" does not exist"), ("b", "user \"b\" has no token")] {
            let context = config.context(Some(name)).expect("named").expect("there");
            assert!(config.identity_of(context).expect_err(name).to_string().contains(expected), "{name}");
        }
        assert!(config.remove(Section::Contexts, "a") && !config.remove(Section::Contexts, "a"));
        std::fs::write(&path, "- 1\n").expect("file");
        assert!(Kubeconfig::load(&path).expect_err("a list").to_string().contains("not a kubeconfig"));
    }
}
