//! What a control plane remembers in its home, to tell a value that is new here from one that is outdated here.

use super::values;
use crate::config::spec::ClusterSpec;
use crate::config::{HostConfig, effective};
use crate::{Home, home};
use anyhow::Context;
use jiff::Timestamp;
use kubus_api::settings::Values;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The directory in the home. It also has the copies of the cluster's CA files and credentials.
pub const DIRECTORY: &str = "cluster-settings";
const FILE: &str = "memory.json";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// The store's epoch at the last exchange. In any other, the object comes from a backup.
    pub epoch: Option<u64>,
    /// The host's own values at the last exchange.
    pub exchanged: Values,
    /// The object's last values that this host has accepted.
    pub accepted: Values,
    /// The settings that commands have given since the last exchange, and the time of the last such command.
    pub given: BTreeSet<String>,
    pub given_at: Option<Timestamp>,
    /// Those of the given settings whose command had `--delete-data`.
    pub consented: BTreeSet<String>,
    /// The [`fingerprints`] of what configuration files, variables and a service's flags last said.
    pub standing: BTreeMap<String, String>,
    /// The digest of the Secret that this host has last accepted.
    pub secret: Option<String>,
    /// The user's file of credentials, and their digest at the last exchange.
    pub credentials_file: Option<(PathBuf, String)>,
    /// The processes that run with outdated arguments, and their IDs.
    pub restarts: BTreeMap<String, i32>,
}

impl Memory {
    /// A host without a readable memory has changed nothing, and is taken to have its values from a file.
    pub fn load(spec: &ClusterSpec, home: &Home) -> Self {
        let saved = std::fs::read(path(home)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        saved.unwrap_or_else(|| Self {
            epoch: spec.restore.is_none().then_some(spec.epoch),
            exchanged: values::saved(spec, home),
            standing: fingerprints(&effective::config(spec, home)),
            ..Self::default()
        })
    }

    pub fn save(&self, home: &Home) -> anyhow::Result<()> {
        write(home, FILE, &serde_json::to_string_pretty(self)?).map(drop)
    }
}

pub fn path(home: &Home) -> PathBuf {
    home.root().join(DIRECTORY).join(FILE)
}

/// A digest of each cluster setting in `config`, by the field's name. For a file, its content counts.
pub fn fingerprints(config: &HostConfig) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for field in values::shared() {
        let Some(mut text) = (field.load)(config).map(|value| field.word(&value)) else { continue };
        if field.name.ends_with("-file") {
            let content = crate::bucket::read_small_file(Path::new(&text)).unwrap_or_default();
            // The other CA files are copied, so their paths do not matter.
            text = if field.name == "backup-ca-file" { text + &content } else { content };
        }
        all.insert(field.name.clone(), values::digest(&text));
    }
    all
}

/// Stores a copy under a name that depends on its content, so that trying a new one does not affect the saved settings.
pub fn copy(home: &Home, content: &str) -> anyhow::Result<PathBuf> {
    write(home, &format!("copy-{}", values::digest(content)), content)
}

pub fn is_copy(home: &Home, file: &Path) -> bool {
    std::path::absolute(home.root().join(DIRECTORY)).is_ok_and(|directory| file.starts_with(directory))
}

/// Removes the copies that none of `specs` uses.
pub fn remove_unused_copies(specs: [&ClusterSpec; 2], home: &Home) -> anyhow::Result<()> {
    let configs = specs.into_iter().filter_map(|spec| Some(spec.bucket_settings()?.config()));
    let files = configs.flat_map(|config| [config.backup_credentials, config.backup_ca_file.and_then(|file| file.0)]);
    let used: Vec<PathBuf> = files.flatten().collect();
    let directory = home.root().join(DIRECTORY);
    let is_unused = |name: &&String| name.starts_with("copy-") && !used.iter().any(|file| file.ends_with(name));
    home::names(&directory)?.iter().filter(is_unused).try_for_each(|name| home::remove(&directory.join(name)))
}

pub fn write(home: &Home, name: &str, content: &str) -> anyhow::Result<PathBuf> {
    let directory = std::path::absolute(home.root().join(DIRECTORY))?;
    let file = directory.join(name);
    if std::fs::read_to_string(&file).ok().as_deref() != Some(content) {
        // It usually exists, and the write reports any other failure.
        _ = std::fs::DirBuilder::new().mode(0o700).create(&directory);
        home::write_private(&file, content.as_bytes()).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(file)
}
