//! Resolves resource names to kinds: built-in ones first, then those from API discovery. Discovery results are cached
//! briefly, and fetched again when a name is not found.

use crate::context::Context;
use crate::discovery::{self, Resource};
use crate::error::{CliError, Result};
use kubus_proto::{KIND_TABLE, KindRow, kinds};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::PathBuf;
use tokio::sync::Mutex;

/// Lifetime of the discovery cache, in milliseconds.
const CACHE_TTL_MS: i64 = 60_000;

/// Resolver for the kinds that commands accept.
#[derive(Debug, Default)]
pub struct KnownKinds {
    file: Option<PathBuf>,
    custom: Mutex<Option<Custom>>,
}

/// Discovered resources that are not built in.
#[derive(Clone, Debug)]
struct Custom {
    resources: Vec<Resource>,
    /// Whether this process fetched them, as opposed to reading the cache file.
    is_fresh: bool,
}

/// The names of one kind.
#[derive(Clone, Debug)]
pub struct KindNames {
    /// `apps/v1`.
    pub api_version: String,
    /// CamelCase name.
    pub kind: String,
    /// Plural and singular.
    pub names: Vec<String>,
}

/// Content of the cache file.
#[derive(Serialize, Deserialize)]
struct Cache {
    at_ms: i64,
    resources: Vec<Resource>,
}

impl KnownKinds {
    /// A resolver that caches discovery results in `file` between commands.
    pub fn cached_in(file: PathBuf) -> Self {
        Self { file: Some(file), ..Self::default() }
    }

    /// Looks up a kind by any of its resource names.
    pub async fn by_name(&self, name: &str, context: &Context) -> Result<Option<&'static KindRow>> {
        if let Some(row) = kinds::by_name(name) {
            return Ok(Some(row));
        }
        self.find(context, |resource| resource.matches_name(name)).await
    }

    /// Looks up a kind by an object's apiVersion and kind.
    pub async fn by_kind(&self, api_version: &str, kind: &str, context: &Context) -> Result<Option<&'static KindRow>> {
        if let Some(row) = kinds::by_kind(api_version, kind) {
            return Ok(Some(row));
        }
        self.find(context, |resource| resource.kind == kind && resource.api_version() == api_version).await
    }

    /// Makes the kinds of the CRDs among `objects` known to this process before they are installed.
    pub(crate) async fn add_crds<'a>(&self, objects: impl Iterator<Item = &'a Value>, context: &Context) -> Result<()> {
        let crds = objects.filter(|object| object["kind"] == kinds::custom_resource_definition::ROW.kind);
        let defined: Vec<Resource> = crds.flat_map(Resource::defined_by).collect();
        if !defined.is_empty() {
            let resources = [self.custom(context, true).await?, defined].concat();
            *self.custom.lock().await = Some(Custom { resources, is_fresh: true });
        }
        Ok(())
    }

    /// The kinds of a category such as `all`.
    pub async fn of_category(&self, name: &str, context: &Context) -> Vec<&'static KindRow> {
        let in_table = |row: &&&'static KindRow| row.categories.contains(&name);
        if kinds::by_name(name).is_some() && !KIND_TABLE.iter().any(|row| in_table(&row)) {
            return Vec::new();
        }
        let built_in = KIND_TABLE.iter().filter(in_table).copied();
        // If discovery fails, use the built-in kinds; the request that follows reports the error.
        let custom = self.custom(context, false).await.unwrap_or_default();
        let is_member = |r: &&Resource| r.preferred && r.categories.iter().any(|category| category == name);
        let mut members: Vec<&'static KindRow> = built_in.collect();
        members.extend(custom.iter().filter(is_member).filter_map(|resource| resource.row().ok()));
        // Sort by group and name, the order in which kubectl gets them from discovery.
        members.sort_by_key(|row| (row.group, row.plural));
        members
    }

    /// The names of all kinds, for suggestions.
    pub async fn all(&self, context: &Context) -> Vec<KindNames> {
        let built_in = KIND_TABLE.iter().map(|row| KindNames {
            api_version: row.api_version(),
            kind: row.kind.to_owned(),
            names: vec![row.plural.to_owned(), row.singular.to_owned()],
        });
        let custom = self.custom(context, false).await.unwrap_or_default();
        let custom = custom.into_iter().map(|resource| KindNames {
            api_version: resource.api_version(),
            kind: resource.kind,
            names: vec![resource.plural, resource.singular],
        });
        built_in.chain(custom).collect()
    }

    /// Plural names of the built-in and cached kinds. Accepts a stale cache and sends no request.
    pub fn cached_plurals(&self) -> Vec<String> {
        let mut plurals: Vec<String> = KIND_TABLE.iter().map(|row| row.plural.to_owned()).collect();
        plurals.extend(self.cache().into_iter().flat_map(|cache| cache.resources).map(|resource| resource.plural));
        plurals.sort();
        plurals.dedup();
        plurals
    }

    async fn find(&self, context: &Context, wanted: impl Fn(&Resource) -> bool) -> Result<Option<&'static KindRow>> {
        for refresh in [false, true] {
            let custom = self.custom(context, refresh).await?;
            if let Some(resource) = custom.iter().find(|resource| wanted(resource)) {
                return Ok(Some(resource.row().map_err(|error| CliError::message(error.to_string()))?));
            }
        }
        Ok(None)
    }

    /// Resources that are not built in. `again` bypasses the cache file.
    async fn custom(&self, context: &Context, refresh: bool) -> Result<Vec<Resource>> {
        let mut custom = self.custom.lock().await;
        if custom.is_none() && !refresh {
            let cache = self.read(context.now().as_millisecond());
            *custom = cache.map(|resources| Custom { resources, is_fresh: false });
        }
        if let Some(known) = custom.as_ref().filter(|known| known.is_fresh || !refresh) {
            return Ok(known.resources.clone());
        }
        let mut resources = discovery::fetch(context).await?;
        resources.retain(|resource| kinds::by_kind(&resource.api_version(), &resource.kind).is_none());
        self.write(context.now().as_millisecond(), &resources);
        Ok(custom.insert(Custom { resources, is_fresh: true }).resources.clone())
    }

    fn cache(&self) -> Option<Cache> {
        serde_json::from_slice(&std::fs::read(self.file.as_ref()?).ok()?).ok()
    }

    fn read(&self, now_ms: i64) -> Option<Vec<Resource>> {
        let cache = self.cache()?;
        (cache.at_ms..cache.at_ms + CACHE_TTL_MS).contains(&now_ms).then_some(cache.resources)
    }

    /// Ignores write errors, since a missing cache only costs time.
    fn write(&self, at_ms: i64, resources: &[Resource]) {
        let Some(file) = &self.file else { return };
        let cache = Cache { at_ms, resources: resources.to_vec() };
        let written = file
            .parent()
            .map_or(Ok(()), std::fs::create_dir_all)
            .and_then(|()| std::fs::write(file, serde_json::to_vec(&cache).unwrap_or_default()));
        if let Err(error) = written {
            tracing::debug!(%error, "failed to write the discovery cache");
        }
    }
}
