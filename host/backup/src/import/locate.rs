//! Finds the directory that has an exported claim's data. It never guesses from a name that can repeat. Pure.

use super::full_name;
use super::selection::Selection;
use crate::mapping::Object;
use anyhow::{Context, bail, ensure};
use k8s_openapi::api::core::v1::{NodeSelectorTerm, PersistentVolume};
use kubus_client::HasMetadata;
use kubus_proto::storage::directory_of;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// How the names that provisioners give their volumes begin. A UID follows.
const GENERATED_PREFIX: &str = "pvc-";

/// What the planner may ask about this host.
pub trait Directories {
    /// The path without symbolic links, if it is a directory.
    fn resolve(&self, path: &Path) -> Option<PathBuf>;
    /// The type of the network file system that a resolved directory is on, if it is on one.
    fn network_file_system(&self, path: &Path) -> Option<String>;
}

/// A value of `--data-directory`.
#[derive(Clone, Debug)]
pub struct DataDirectory {
    pub content: Content,
    pub path: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// Volumes at the paths that they had in the source, or under their generated names.
    Volumes,
    /// What the source had at this path.
    CopyOf(PathBuf),
    /// The data of the claim `NAMESPACE/NAME`.
    Claim(String),
}

impl DataDirectory {
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let (content, path) = match text.split_once('=') {
            None => (Content::Volumes, text),
            Some((source, path)) if source.starts_with('/') => (Content::CopyOf(source.into()), path),
            Some((claim, path)) => (Content::Claim(claim.to_owned()), path),
        };
        ensure!(!path.is_empty(), "expected DIR, /SOURCE-PATH=DIR or NAMESPACE/CLAIM=DIR");
        Ok(Self { content, path: path.into() })
    }
}

/// The volume's directory on its node in the source.
pub fn source_path(volume: &PersistentVolume) -> Option<&Path> {
    directory_of(volume).map(Path::new)
}

/// The alternatives of the volume's node affinity.
pub fn node_terms(volume: &PersistentVolume) -> &[NodeSelectorTerm] {
    let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    required.map(|selector| selector.node_selector_terms.as_slice()).unwrap_or_default()
}

pub fn overlap(first: &Path, second: &Path) -> bool {
    first.starts_with(second) || second.starts_with(first)
}

/// Whether the volumes' affinities name nodes by the same label, and none in common.
pub fn are_on_different_nodes(first: &PersistentVolume, second: &PersistentVolume) -> bool {
    fn nodes(volume: &PersistentVolume) -> Option<(&str, &[String])> {
        let [term] = node_terms(volume) else { return None };
        let mut requirements = term.match_expressions.iter().chain(&term.match_fields).flatten();
        let requirement = requirements.find(|requirement| requirement.operator == "In")?;
        Some((requirement.key.as_str(), requirement.values.as_deref().unwrap_or_default()))
    }
    nodes(first).zip(nodes(second)).is_some_and(|((key, own), (other_key, theirs))| {
        key == other_key && own.iter().all(|node| !theirs.contains(node))
    })
}

/// The resolved directory of a claim. `volume` is empty if the export lacks it.
pub fn locate(
    claim: &Object,
    volume: &PersistentVolume,
    selection: &Selection,
    given: &[DataDirectory],
    host: &dyn Directories,
) -> anyhow::Result<PathBuf> {
    let own = Content::Claim(full_name(claim));
    let remedy = format!("--data-directory {}=DIR", full_name(claim));
    let volume_name = claim.volume_name();
    // The default of the local-path provisioner.
    let usual = PathBuf::from(format!("{volume_name}_{}_{}", claim.namespace(), claim.name()));
    let path = source_path(volume).unwrap_or(&usual);
    let mut candidates = Vec::from_iter(given.iter().filter(|flag| flag.content == own).map(|flag| flag.path.clone()));
    if candidates.is_empty() {
        let is_twin =
            |other: &PersistentVolume| source_path(other) == Some(path) && are_on_different_nodes(volume, other);
        ensure!(
            !selection.all::<PersistentVolume>().any(is_twin),
            "several nodes of the source have a directory {}; name this claim's with {remedy}",
            path.display()
        );
        candidates = moved(path, given);
    }
    if candidates.is_empty() {
        for parent in given.iter().filter(|flag| flag.content == Content::Volumes) {
            candidates.extend(below(&parent.path, path, volume_name, host));
        }
    }
    let found: BTreeSet<PathBuf> = candidates.iter().filter_map(|candidate| host.resolve(candidate)).collect();
    if found.len() > 1 {
        let paths = Vec::from_iter(found.iter().map(|path| path.display().to_string())).join(" and ");
        bail!("its directory may be {paths}; name the right one with {remedy}");
    }
    found.into_iter().next().with_context(|| {
        format!(
            "its directory {} was not found; name a parent with --data-directory DIR, or if the directory has moved, \
             with --data-directory /SOURCE-PATH=DIR",
            path.display()
        )
    })
}

/// Where the user says that `path` is now. The longest source path applies.
fn moved(path: &Path, given: &[DataDirectory]) -> Vec<PathBuf> {
    let rest = |flag: &DataDirectory| match &flag.content {
        Content::CopyOf(source) => path.strip_prefix(source).ok(),
        Content::Volumes | Content::Claim(_) => None,
    };
    let shortest = given.iter().filter_map(rest).min_by_key(|rest| rest.components().count());
    let matching = given.iter().filter(|flag| rest(flag) == shortest);
    matching.filter_map(|flag| Some(flag.path.join(shortest?))).collect()
}

/// The places below `parent` that can only be this volume's: its whole path, and each end of it with its generated name.
fn below(parent: &Path, path: &Path, volume_name: &str, host: &dyn Directories) -> Vec<PathBuf> {
    let mut places = Vec::new();
    let resolved = host.resolve(path).zip(host.resolve(parent));
    if path.is_absolute()
        && (path.starts_with(parent) || resolved.is_some_and(|(path, parent)| path.starts_with(parent)))
    {
        places.push(path.to_owned());
    }
    let components = Vec::from_iter(path.strip_prefix("/").unwrap_or(path));
    let unique = components.iter().rposition(|component| component.to_string_lossy().contains(volume_name));
    if let Some(last) = unique.filter(|_| volume_name.starts_with(GENERATED_PREFIX) || path.is_relative()) {
        places.extend((0..=last).map(|first| parent.join(PathBuf::from_iter(&components[first..]))));
    }
    places
}
