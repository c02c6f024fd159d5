//! A list of kubeconfig files, merged as kubectl merges `KUBECONFIG`: the first file that has a name wins.
//! <https://kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig/#merging-kubeconfig-files>

use crate::error::Result;
use crate::fail;
use crate::kubeconfig::{Kubeconfig, Section};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const SECTIONS: [Section; 3] = [Section::Clusters, Section::Contexts, Section::Users];
/// Fields that hold a path, which is relative to the file of their entry.
const PATH_FIELDS: [&str; 4] = ["certificate-authority", "client-certificate", "client-key", "tokenFile"];

/// One or more kubeconfig files.
#[derive(Clone, Debug)]
pub(crate) struct KubeconfigFiles {
    files: Vec<Kubeconfig>,
    /// Index of the file that receives new entries: the first that exists, or else the last.
    default: usize,
}

impl KubeconfigFiles {
    /// Reads the files. Missing ones are empty.
    pub(crate) fn load(paths: &[PathBuf]) -> Result<Self> {
        let Some(last) = paths.len().checked_sub(1) else { fail!("no kubeconfig file is named") };
        let files = paths.iter().map(|path| Kubeconfig::load(path)).collect::<Result<_>>()?;
        Ok(Self { files, default: paths.iter().position(|path| path.exists()).unwrap_or(last) })
    }

    /// The paths, as `KUBECONFIG` lists them.
    pub(crate) fn names(&self) -> String {
        self.files.iter().map(|file| file.path().display().to_string()).collect::<Vec<_>>().join(":")
    }

    /// The merged content, with paths as they are written.
    pub(crate) fn merged(&self) -> Kubeconfig {
        self.merge(|content, _| content.clone())
    }

    /// The merged content, with absolute paths.
    pub(crate) fn resolved(&self) -> Kubeconfig {
        self.merge(|content, file| {
            let file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
            resolve(content.clone(), file.parent().unwrap_or(Path::new("/")))
        })
    }

    fn merge(&self, convert: impl Fn(&Value, &Path) -> Value) -> Kubeconfig {
        let mut merged = self.files[self.default].clone();
        // Later files first, so that earlier ones overwrite them.
        for file in self.files.iter().rev() {
            if !file.current().is_empty() {
                merged.set_current(file.current());
            }
            for section in SECTIONS {
                for name in file.names(section) {
                    let content = file.entry(section, name).unwrap_or(&Value::Null);
                    merged.set(section, name, convert(content, file.path()));
                }
            }
        }
        merged
    }

    /// Writes the differences between [`Self::merged`] and `edited`, each to the file that the entry came from.
    pub(crate) fn save(&self, edited: &Kubeconfig) -> Result<()> {
        let changed = self.distribute(edited);
        let differs = |(new, old): &(&Kubeconfig, &Kubeconfig)| new.value() != old.value();
        changed.iter().zip(&self.files).filter(differs).try_for_each(|(new, _)| new.save())
    }

    fn distribute(&self, edited: &Kubeconfig) -> Vec<Kubeconfig> {
        let (before, mut files) = (self.merged(), self.files.clone());
        if edited.current() != before.current() {
            let holder = self.files.iter().position(|file| !file.current().is_empty());
            let target = holder.filter(|_| edited.current().is_empty()).unwrap_or(self.default);
            files[target].set_current(edited.current());
        }
        for section in SECTIONS {
            let origin = |name: &str| self.files.iter().position(|file| file.entry(section, name).is_some());
            let mut removed = before.names(section);
            removed.retain(|name| edited.entry(section, name).is_none());
            for name in edited.names(section) {
                let content = edited.entry(section, name);
                if content != before.entry(section, name) {
                    // A renamed entry stays in its file.
                    let old_name = removed.iter().copied().find(|old| before.entry(section, old) == content);
                    let target = origin(old_name.unwrap_or(name)).unwrap_or(self.default);
                    files[target].set(section, name, content.cloned().unwrap_or_default());
                }
            }
            for name in removed {
                files[origin(name).unwrap_or(self.default)].remove(section, name);
            }
        }
        files
    }
}

fn resolve(mut content: Value, directory: &Path) -> Value {
    for key in PATH_FIELDS {
        if let Some(path) = content[key].as_str().filter(|path| !path.is_empty()) {
            content[key] = json!(directory.join(path).display().to_string());
        }
    }
    // A bare command name is looked up in PATH instead.
    if let Some(command) = content["exec"]["command"].as_str().filter(|command| command.contains('/')) {
        content["exec"]["command"] = json!(directory.join(command).display().to_string());
    }
    content
}
