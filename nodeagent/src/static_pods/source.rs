//! Polls the manifest directory and the manifest URL for static pods.

use super::manifest::{self, ManifestError, Origin};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kubus_http::download;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Poll interval of the directory.
const DIRECTORY_INTERVAL: Duration = Duration::from_secs(1);
/// Poll interval of the URL, as in the kubelet.
const URL_INTERVAL: Duration = Duration::from_secs(20);

/// Where manifests are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources {
    /// A directory of YAML or JSON files.
    pub folder: Option<PathBuf>,
    /// A URL.
    pub page: Option<String>,
}

impl Sources {
    /// Whether there are any.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// What was read from one place, and the pods it asks for.
#[derive(Debug, Default)]
struct Read {
    bytes: Vec<u8>,
    pods: Vec<Pod>,
}

/// Polls the sources and publishes their pods. The URL's response is cached in `data_dir`, so that its pods also run if
/// the node starts while it is unreachable.
pub async fn follow(sources: Sources, node: String, data_dir: PathBuf, wanted: watch::Sender<Option<Vec<Pod>>>) {
    let memory = sources
        .page
        .as_ref()
        .map(|address| data_dir.join(format!("manifest-url-{:08x}", kubus_proto::names::fnv32a(address.as_bytes()))));
    let mut page = Read::default();
    if let Some(bytes) = memory.as_ref().and_then(|path| std::fs::read(path).ok()) {
        take(&mut page, "the cached response of --manifest-url", bytes, Origin::Http, &node);
    }
    let mut files: BTreeMap<String, Read> = BTreeMap::new();
    let mut next_page = Instant::now();
    loop {
        if let Some(folder) = &sources.folder {
            match read_files(folder).await {
                Ok(found) => {
                    files.retain(|name, _| found.contains_key(name));
                    for (name, bytes) in found {
                        take(files.entry(name.clone()).or_default(), &name, bytes, Origin::File, &node);
                    }
                }
                Err(error) => {
                    tracing::warn!(directory = %folder.display(), %error, "cannot read the manifest directory")
                }
            }
        }
        publish(&wanted, &files, &page);
        if let Some(address) = sources.page.as_ref().filter(|_| next_page <= Instant::now()) {
            match download::read(address).await {
                Ok(bytes) => {
                    if take(&mut page, address, bytes, Origin::Http, &node)
                        && let Some(Err(error)) = memory.as_ref().map(|path| std::fs::write(path, &page.bytes))
                    {
                        tracing::warn!(%error, "cannot cache the response of --manifest-url");
                    }
                }
                Err(error) => tracing::warn!(%error, "cannot fetch --manifest-url; keeping its pods"),
            }
            next_page = Instant::now() + URL_INTERVAL;
            publish(&wanted, &files, &page);
        }
        tokio::time::sleep(DIRECTORY_INTERVAL).await;
    }
}

fn publish(wanted: &watch::Sender<Option<Vec<Pod>>>, files: &BTreeMap<String, Read>, page: &Read) {
    let pods: Vec<Pod> = files.values().chain([page]).flat_map(|read| read.pods.iter().cloned()).collect();
    wanted.send_if_modified(|known| {
        let changed = known.as_ref() != Some(&pods);
        *known = Some(pods);
        changed
    });
}

/// Parses a manifest if it changed; true if it is new and valid. An invalid one, such as a half-written file, keeps the
/// previous pods.
fn take(read: &mut Read, place: &str, bytes: Vec<u8>, origin: Origin, node: &str) -> bool {
    if read.bytes == bytes {
        return false;
    }
    let text = kubus_manifest::decode(&bytes).map_err(|error| ManifestError::Syntax(error.to_string()));
    let pods = match text.and_then(|text| manifest::read(&text, origin, node, Timestamp::now())) {
        Ok(pods) if pods.is_empty() && origin == Origin::File => Err(ManifestError::Missing("kind")),
        other => other,
    };
    read.bytes = bytes;
    match pods {
        Ok(pods) => {
            read.pods = pods;
            true
        }
        Err(error) => {
            tracing::warn!(manifest = place, %error, "invalid static pod manifest; keeping its pods");
            false
        }
    }
}

/// The files of a directory by name, without hidden files and subdirectories.
async fn read_files(folder: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut entries = match tokio::fs::read_dir(folder).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(found),
        entries => entries?,
    };
    while let Some(entry) = entries.next_entry().await? {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = entry.path();
        if name.starts_with('.') || !tokio::fs::metadata(&path).await.is_ok_and(|found| found.is_file()) {
            continue;
        }
        match tokio::fs::read(&path).await {
            Ok(bytes) => drop(found.insert(name, bytes)),
            // Gone in the meantime.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_manifest_leaves_its_pods_as_they_were() {
        let good = "kind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: c}]}";
        let mut read = Read::default();
        for (text, news, count) in [(good, true, 1), (good, false, 1), ("", false, 1), ("kind: [", false, 1)] {
            assert_eq!(take(&mut read, "f", text.into(), Origin::File, "n"), news, "{text}");
            assert_eq!(read.pods.len(), count, "{text}");
        }
        assert!(take(&mut read, "p", Vec::new(), Origin::Http, "n") || read.pods.len() == 1);
        assert!(take(&mut read, "p", "kind: PodList".into(), Origin::Http, "n") && read.pods.is_empty());
    }
}
