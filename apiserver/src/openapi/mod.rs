//! Serves the OpenAPI documents, which are built on first request and then cached.

#[cfg(test)]
mod tests;

use crate::crd::registry;
use crate::discovery::{self, Group, Version, served, version_path};
use bytes::Bytes;
use kubus_openapi::{Builder, KindName, V2_PROTOBUF, encode_v2_protobuf};
use kubus_proto::{KindRow, VERSION, kinds};
use kubus_storage::state::State;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::Mutex;

/// Maximum total size of cached documents. The cache is cleared when it is full.
const CACHE_LIMIT_BYTES: usize = 64 << 20;
/// Part of every hash. Increment it when the same kinds produce different documents.
const FORMAT_VERSION: u32 = 2;
/// The path of the v3 index, and the prefix of the v3 documents.
const V3: &str = "/openapi/v3";
/// The path of the v2 document.
const V2: &str = "/openapi/v2";
/// What older clients send for [`V2_PROTOBUF`]. The `@` makes it an invalid media type.
const OLD_V2_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";

/// A serialized OpenAPI document.
#[derive(Clone, Debug)]
pub struct Document {
    /// Its media type.
    pub content_type: &'static str,
    /// Its bytes.
    pub body: Bytes,
}

/// The cache of generated documents. Clones share it.
#[derive(Clone, Default)]
pub struct OpenApi {
    cache: Arc<Mutex<HashMap<String, (String, Bytes)>>>,
}

impl OpenApi {
    /// The document at a path below `/openapi`, if there is one.
    pub async fn document(&self, path: &str, accept: &str, state: &Arc<State>) -> Option<Document> {
        let json = |body| Some(Document { content_type: "application/json", body });
        if path == V2 {
            let content_type = v2_media_type(accept);
            let state = state.clone();
            let hash = hash(&state, served(discovery::kinds(&state)).iter());
            let build = move || v2_document(&state, content_type);
            let body = self.cached(format!("{V2} {content_type}"), hash, build).await?;
            return Some(Document { content_type, body });
        }
        let rest = path.strip_prefix(V3)?;
        let groups = served(discovery::kinds(state));
        if rest.is_empty() {
            return json(serde_json::to_vec(&index(state, &groups)).ok()?.into());
        }
        let (group, version) = find(&groups, rest)?;
        let (group, version) = (group.name, version.name);
        let hash = version_hash(state, &groups, group, version)?;
        let state = state.clone();
        json(self.cached(path.to_owned(), hash, move || v3_document(&state, group, version)).await?)
    }

    /// Returns the document cached under `key` if its hash matches, and builds it otherwise.
    async fn cached(
        &self,
        key: String,
        hash: String,
        build: impl FnOnce() -> Option<Vec<u8>> + Send + 'static,
    ) -> Option<Bytes> {
        let mut cache = self.cache.lock().await;
        if let Some((_, body)) = cache.get(&key).filter(|(made_of, _)| *made_of == hash) {
            return Some(body.clone());
        }
        let body: Bytes = tokio::task::spawn_blocking(build).await.ok()??.into();
        cache.remove(&key);
        if cache.values().map(|(_, body)| body.len()).sum::<usize>() + body.len() > CACHE_LIMIT_BYTES {
            cache.clear();
        }
        cache.insert(key, (hash, body.clone()));
        Some(body)
    }
}

/// The first supported v2 media type in `accept`.
fn v2_media_type(accept: &str) -> &'static str {
    for media in accept.split(',').map(|media| media.split(';').next().unwrap_or_default().trim()) {
        if matches!(media, V2_PROTOBUF | OLD_V2_PROTOBUF) {
            return V2_PROTOBUF;
        }
        if matches!(media, "application/json" | "application/*" | "*/*") {
            break;
        }
    }
    "application/json"
}

/// The version of a group that `/apis/apps/v1` names.
fn find<'a>(groups: &'a [Group], path: &str) -> Option<(&'a Group, &'a Version)> {
    let all = groups.iter().flat_map(|group| group.versions.iter().map(move |version| (group, version)));
    let mut found = all.filter(|(group, version)| version_path(group.name, version.name) == path);
    found.next()
}

/// The v3 index. Each URL contains the document's hash, so that clients can cache it.
fn index(state: &State, groups: &[Group]) -> Value {
    let mut paths = Map::new();
    for group in groups {
        for version in &group.versions {
            let path = version_path(group.name, version.name);
            let hash = version_hash(state, groups, group.name, version.name).unwrap_or_default();
            let entry = json!({"serverRelativeURL": format!("{V3}{path}?hash={hash}")});
            paths.insert(path.trim_start_matches('/').to_owned(), entry);
        }
    }
    json!({ "paths": paths })
}

fn version_hash(state: &State, groups: &[Group], group: &str, version: &str) -> Option<String> {
    let group = groups.iter().find(|served| served.name == group)?;
    let version = group.versions.iter().find(|served| served.name == version)?;
    let mut digest = seed();
    add_to_hash(&mut digest, state, group, version);
    // The definition of DeleteOptions lists every group version.
    groups
        .iter()
        .for_each(|group| group.versions.iter().for_each(|v| digest.update(format!("{}/{};", group.name, v.name))));
    Some(hex(digest))
}

fn hash<'a>(state: &State, groups: impl Iterator<Item = &'a Group>) -> String {
    let mut digest = seed();
    for group in groups {
        group.versions.iter().for_each(|version| add_to_hash(&mut digest, state, group, version));
    }
    hex(digest)
}

fn seed() -> Sha256 {
    let mut digest = Sha256::new();
    digest.update(format!("{VERSION} {FORMAT_VERSION};"));
    digest
}

fn add_to_hash(digest: &mut Sha256, state: &State, group: &Group, version: &Version) {
    for row in &version.kinds {
        digest.update(format!("{}/{} {row:?} {:?};", group.name, version.name, row.subresources));
        if is_custom(row) {
            digest.update(custom_revision(state, row).to_be_bytes());
        }
    }
}

fn hex(digest: Sha256) -> String {
    digest.finalize().iter().map(|byte| format!("{byte:02X}")).collect()
}

fn is_custom(row: &KindRow) -> bool {
    kinds::custom::of(row).is_some()
}

/// The CRD's schema for one version; null if it has none.
fn custom_schema(state: &State, row: &KindRow) -> Value {
    let found = registry::find(state, row.group, row.version, row.plural);
    found.map(|custom| custom.version().document.clone()).unwrap_or_default()
}

/// The revision of the CRD; 0 if there is none.
fn custom_revision(state: &State, row: &KindRow) -> u64 {
    registry::find(state, row.group, row.version, row.plural).map_or(0, |custom| custom.kind.revision)
}

fn add_version(builder: &mut Builder, state: &State, group: &Group, version: &Version) {
    let base = version_path(group.name, version.name);
    for row in &version.kinds {
        let name = KindName { group: group.name, version: version.name, kind: row.kind };
        builder.add(&base, name, row, is_custom(row).then(|| custom_schema(state, row)).as_ref());
    }
}

fn every_version(groups: &[Group]) -> Vec<(&str, &str)> {
    groups.iter().flat_map(|group| group.versions.iter().map(|version| (group.name, version.name))).collect()
}

fn v3_document(state: &State, group: &str, version: &str) -> Option<Vec<u8>> {
    let groups = served(discovery::kinds(state));
    let (group, version) = find(&groups, &version_path(group, version))?;
    let mut builder = Builder::default();
    add_version(&mut builder, state, group, version);
    serde_json::to_vec(&builder.into_v3(&every_version(&groups))).ok()
}

fn v2_document(state: &State, content_type: &str) -> Option<Vec<u8>> {
    let groups = served(discovery::kinds(state));
    let mut builder = Builder::default();
    for group in &groups {
        group.versions.iter().for_each(|version| add_version(&mut builder, state, group, version));
    }
    let document = builder.into_v2(&every_version(&groups));
    if content_type == "application/json" {
        return serde_json::to_vec(&document).ok();
    }
    Some(encode_v2_protobuf(&document))
}
