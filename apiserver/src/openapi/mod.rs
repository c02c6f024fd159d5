//! The OpenAPI documents, generated on first request from the kind table, the Kubernetes types and the CRDs.

mod custom;
mod definitions;
mod enums;
mod extensions;
mod operations;
#[cfg(test)]
mod tests;
mod types;
mod v2;
mod v2_protobuf;
mod v3;

#[doc(hidden)]
pub use crate::compat::openapi::*;

use crate::discovery::{self, Group, Version, served, version_path};
use bytes::Bytes;
use definitions::{Definitions, KindName};
use kubus_proto::{KindRow, VERSION, kinds};
use kubus_storage::state::State;
use operations::PathItem;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeSet, HashMap};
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
/// What older clients send for [`v2_protobuf::CONTENT_TYPE`]. The `@` makes it an invalid media type.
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
        if matches!(media, v2_protobuf::CONTENT_TYPE | OLD_V2_PROTOBUF) {
            return v2_protobuf::CONTENT_TYPE;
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
            digest.update(custom::revision(state, row).to_be_bytes());
        }
    }
}

fn hex(digest: Sha256) -> String {
    digest.finalize().iter().map(|byte| format!("{byte:02X}")).collect()
}

fn is_custom(row: &KindRow) -> bool {
    kinds::custom::of(row).is_some()
}

/// Adds the definitions of one group version and returns its paths.
fn collect(definitions: &mut Definitions, state: &State, group: &Group, version: &Version) -> Vec<PathItem> {
    let mut items = Vec::new();
    for row in &version.kinds {
        let name = KindName { group: group.name, version: version.name, kind: row.kind };
        let schema = is_custom(row).then(|| custom::schema(state, row));
        definitions.add(name, row, schema.as_ref());
        items.extend(operations::of_kind(name, row, schema.is_none()));
    }
    items
}

fn every_version(groups: &[Group]) -> Vec<(&str, &str)> {
    groups.iter().flat_map(|group| group.versions.iter().map(|version| (group.name, version.name))).collect()
}

fn v3_document(state: &State, group: &str, version: &str) -> Option<Vec<u8>> {
    let groups = served(discovery::kinds(state));
    let (group, version) = find(&groups, &version_path(group, version))?;
    let mut definitions = Definitions::default();
    let items = collect(&mut definitions, state, group, version);
    definitions.add_common(&every_version(&groups));
    serde_json::to_vec(&v3::document(definitions.finish(), &items)).ok()
}

fn v2_document(state: &State, content_type: &str) -> Option<Vec<u8>> {
    let groups = served(discovery::kinds(state));
    let mut definitions = Definitions::default();
    let (mut items, mut of_custom) = (Vec::new(), BTreeSet::new());
    for group in &groups {
        for version in &group.versions {
            items.extend(collect(&mut definitions, state, group, version));
            let custom = version.kinds.iter().filter(|row| is_custom(row));
            of_custom.extend(
                custom.map(|row| KindName { group: group.name, version: version.name, kind: row.kind }.definition()),
            );
        }
    }
    definitions.add_common(&every_version(&groups));
    let document = v2::document(definitions.finish(), &items, |name| of_custom.contains(name));
    if content_type == "application/json" {
        return serde_json::to_vec(&document).ok();
    }
    Some(v2_protobuf::encode(&document))
}
