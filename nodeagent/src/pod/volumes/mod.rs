//! Plans a pod's volumes and creates them in the agent's data directory.
//! <https://kubernetes.io/docs/concepts/storage/volumes/>

mod access;
mod claim;
mod clone;
mod devices;
mod error;
pub(crate) mod helper;
mod host_path;
mod layout;
mod mounts;
mod nesting;
mod ownership;
mod payload;
mod presence;
pub(crate) mod secrets;
pub(crate) mod setup;
pub(crate) mod sized;
mod write;

pub(crate) use claim::name as claim_name;
pub use claim::{Claimed, bound};
pub(crate) use devices::devices;
pub(crate) use error::{Cause, blocking};
pub use kubus_runtime::disk_usage as size;
pub use kubus_runtime::host::pod_directory;
pub(crate) use layout::Layout;
pub(crate) use mounts::{is_read_only, mounts, report_mounts};
pub(crate) use nesting::arrange as arrange_mounts;
pub use ownership::of as ownership;
pub(crate) use ownership::{Owners, give as apply_ownership};
pub use payload::File;
pub(crate) use presence::source_of;

use super::env::{DownwardValues, Needs, Sources};
use super::state::spec;
use super::tokens::TokenNeed;
use crate::runtime::MemoryVolume;
use k8s_openapi::api::core::v1::{Pod, Volume};
use kubus_proto::pod_resources::PodResources;
use kubus_proto::quantity::Quantity;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

/// A volume cannot be made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VolumeError {
    /// What it is made of is missing or wrong.
    #[error("MountVolume.SetUp failed for volume {volume:?} : {reason}")]
    SetUp {
        /// Volume's name.
        volume: String,
        /// Why.
        reason: String,
    },
    /// Its claim has no volume that could be used.
    #[error(
        "Unable to attach or mount volumes: unmounted volumes=[{volume}], unattached volumes=[], \
         failed to process volumes=[{volume}]: {reason}"
    )]
    Claim {
        /// Volume's name.
        volume: String,
        /// Why.
        reason: String,
    },
}

/// What backs a volume on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backing {
    /// An empty directory of the pod's own.
    Scratch,
    /// A tmpfs, see [`in_memory`].
    Memory,
    /// A directory with these files, replaced all at once.
    Files(BTreeMap<PathBuf, File>),
    /// A path of the host.
    Host {
        /// Where.
        path: PathBuf,
        /// `Directory`, `DirectoryOrCreate`, `File`, … or empty for anything.
        kind: String,
        /// A created directory is world-writable, because nothing else will set its owner.
        open: bool,
        /// The pod's fsGroup applies.
        given: bool,
    },
}

/// Where a volume is, or a link to where it is.
pub fn volume_directory(pod_dir: &Path, volume: &str) -> PathBuf {
    pod_dir.join("volumes").join(volume)
}

/// The path of a volume that containers mount.
fn host_directory(pod_dir: &Path, volume: &str) -> PathBuf {
    let directory = volume_directory(pod_dir, volume);
    std::fs::read_link(&directory).unwrap_or_else(|_| match Layout::of(pod_dir) {
        // Only the kubelet directory is known to be a shared mount.
        Layout::Kubelet(pod) => Some(crate::mounts::Kind::EmptyDir.volume(&pod, volume))
            .filter(|mounted| crate::mounts::is_same_file(mounted, &directory))
            .unwrap_or(directory),
        Layout::Legacy | Layout::Private => directory,
    })
}

/// Where the termination message of a container's attempt is.
pub fn termination_log(pod_dir: &Path, container: &str, attempt: u32) -> PathBuf {
    pod_dir.join("containers").join(container).join(attempt.to_string())
}

/// uids of the pods that have something on the disk.
pub fn kept(data_dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(data_dir.join("pods")).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// The directories of the emptyDir volumes of `pod`.
pub(crate) fn scratch_directories(pod: &Pod, pod_dir: &Path) -> Vec<PathBuf> {
    let scratch = spec(pod).volumes.iter().flatten().filter(|volume| volume.empty_dir.is_some());
    scratch.map(|volume| volume_directory(pod_dir, &volume.name)).collect()
}

/// The objects that the volumes of `pod` refer to.
pub fn needs(pod: &Pod) -> Needs {
    needs_of(pod, spec(pod).volumes.iter().flatten())
}

fn needs_of<'a>(pod: &Pod, volumes: impl Iterator<Item = &'a Volume>) -> Needs {
    let mut needs = Needs::default();
    for volume in volumes {
        needs.config_maps.extend(volume.config_map.iter().map(|m| m.name.clone()));
        needs.secrets.extend(volume.secret.iter().filter_map(|s| s.secret_name.clone()));
        needs.claims.extend(claim::name(pod, volume));
        for source in volume.projected.iter().flat_map(|p| p.sources.iter().flatten()) {
            needs.config_maps.extend(source.config_map.iter().map(|m| m.name.clone()));
            needs.secrets.extend(source.secret.iter().map(|s| s.name.clone()));
            needs.tokens.extend(source.service_account_token.iter().map(TokenNeed::of));
        }
    }
    needs
}

/// Whether a volume's files are projected from API objects.
pub fn has_files(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.downward_api.is_some()
        || volume.projected.is_some()
}

/// What those volumes of `pod` are that `wanted` names.
pub fn plan(
    pod: &Pod,
    wanted: impl Fn(&Volume) -> bool,
    sources: &Sources,
    downward: &DownwardValues,
) -> Result<BTreeMap<String, Backing>, VolumeError> {
    let volumes = spec(pod).volumes.iter().flatten().filter(|volume| wanted(volume));
    volumes.map(|volume| Ok((volume.name.clone(), backing(pod, volume, sources, downward)?))).collect()
}

fn backing(pod: &Pod, volume: &Volume, sources: &Sources, downward: &DownwardValues) -> Result<Backing, VolumeError> {
    if let Some(empty) = &volume.empty_dir {
        return match empty.medium.as_deref().unwrap_or_default() {
            "" => Ok(Backing::Scratch),
            "Memory" => Ok(Backing::Memory),
            other => Err(Cause::Medium(other.to_owned()).of(&volume.name)),
        };
    }
    if let Some(host) = &volume.host_path {
        let kind = host.type_.clone().unwrap_or_default();
        return Ok(Backing::Host { path: PathBuf::from(&host.path), kind, open: false, given: false });
    }
    if let Some(claim) = claim::name(pod, volume) {
        return claim::backing(volume, &claim, sources).map_err(|error| {
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            let reason = format!("error processing PVC {namespace}/{claim}: {error}");
            VolumeError::Claim { volume: volume.name.clone(), reason }
        });
    }
    let files = payload::files(pod, volume, sources, downward);
    files.map(Backing::Files).map_err(|cause| cause.of(&volume.name))
}

/// The volumes of `pod` that are in memory. Unless the agent mounts them, its sandbox holds them.
pub fn in_memory(pod: &Pod) -> Vec<MemoryVolume> {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let group = ownership(pod).map(|ownership| ownership.group);
    let volumes = spec(pod).volumes.iter().flatten();
    let memory = volumes.filter_map(|volume| {
        let empty = volume.empty_dir.as_ref().filter(|e| e.medium.as_deref() == Some("Memory"))?;
        let limit = empty.size_limit.as_ref().and_then(|limit| Quantity::parse(&limit.0).ok());
        let ceiling = PodResources::from_spec(spec(pod)).ceiling("memory");
        let size_bytes =
            limit.into_iter().chain(ceiling).map(Quantity::value).filter(|bytes| *bytes > 0).min().unwrap_or(0);
        let id = format!("kubus_{uid}_{}", volume.name);
        Some(MemoryVolume { name: volume.name.clone(), id, size_bytes, group })
    });
    memory.collect()
}

/// Validates and normalizes a relative path without `..`.
pub fn relative(path: &str) -> Result<PathBuf, String> {
    descending(path).map_err(|error| error.to_string())
}

fn descending(path: &str) -> Result<PathBuf, Cause> {
    let names: Vec<Component<'_>> = Path::new(path).components().filter(|c| *c != Component::CurDir).collect();
    if path.is_empty() || !names.iter().all(|name| matches!(name, Component::Normal(_))) {
        return Err(Cause::Path(path.into()));
    }
    Ok(if names.is_empty() { ".".into() } else { names.into_iter().collect() })
}

/// Makes what `plan` says; files that changed are replaced. Blocks: run it where blocking is allowed.
pub(crate) fn apply(pod_dir: &Path, plan: &BTreeMap<String, Backing>, owners: &Owners) -> Result<(), VolumeError> {
    plan.iter()
        .try_for_each(|(name, backing)| apply_one(pod_dir, name, backing, owners).map_err(|cause| cause.of(name)))
}

fn apply_one(pod_dir: &Path, name: &str, backing: &Backing, owners: &Owners) -> Result<(), Cause> {
    let directory = volume_directory(pod_dir, name);
    match backing {
        Backing::Scratch => write::scratch(&directory, owners.group())?,
        Backing::Memory => {}
        Backing::Files(files) => drop(write::files(&directory, files, &|path, file| owners.access(name, path, file))?),
        Backing::Host { path, kind, open, given } => {
            host_path::check(path, kind, *open)?;
            if let Some(ownership) = owners.ownership.filter(|_| *given) {
                ownership::give(path, ownership).map_err(|error| Cause::FsGroup { path: path.clone(), error })?;
            }
            write::link(&directory, path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
