//! What kustomize knows about kinds: which are cluster-scoped, and which lists merge by which keys. The built-in schema
//! is `schema.txt`; the `openapi` field supplies another.

use serde_json::{Value, json};
use std::cell::{Cell, OnceCell};
use std::collections::HashMap;
use std::sync::LazyLock;

/// The version that `openapi.version` may name.
pub(super) const BUILT_IN_VERSION: &str = "v1.21.2";
/// The longest chain of `$ref`s.
const REFERENCE_LIMIT: usize = 32;
const KIND_EXTENSION: &str = "x-kubernetes-group-version-kind";
const STRATEGY_EXTENSION: &str = "x-kubernetes-patch-strategy";
const KEYS_EXTENSION: &str = "x-kubernetes-list-map-keys";

/// The parts of an OpenAPI v2 document that kustomize uses.
#[derive(Debug, Default)]
struct Document {
    definitions: Value,
    /// The name of the definition, by `APIVERSION KIND`.
    kinds: HashMap<String, String>,
    /// By `APIVERSION KIND`.
    is_cluster_scoped: HashMap<String, bool>,
}

static BUILT_IN: LazyLock<Document> = LazyLock::new(|| {
    let mut document = Document::default();
    let name = |short: &str| format!("io.k8s.{short}");
    let reference = |short: &str| json!({"$ref": format!("#/definitions/{}", name(short))});
    for line in include_str!("schema.txt").lines() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["kind", api_version, kind, scope, definition] => {
                document.kinds.insert(format!("{api_version} {kind}"), name(definition));
                if scope != "-" {
                    document.is_cluster_scoped.insert(format!("{api_version} {kind}"), scope == "cluster");
                }
            }
            ["field", owner, field, inner] => document.definitions[name(owner)]["properties"][field] = reference(inner),
            ["list", owner, field, item, keys] => {
                let keys: Vec<&str> = keys.split(',').filter(|key| *key != "-").collect();
                document.definitions[name(owner)]["properties"][field] = json!({"type": "array", "items": reference(item), STRATEGY_EXTENSION: "merge", KEYS_EXTENSION: keys});
            }
            _ => {}
        }
    }
    document
});

/// The schema of one build.
#[derive(Debug, Default)]
pub(super) struct Schema {
    custom: OnceCell<Document>,
    /// A custom schema replaces the built-in one, unless the build has already needed that.
    has_used_built_in: Cell<bool>,
}

impl Schema {
    /// Uses an OpenAPI v2 document from now on. Only the first of a build counts.
    pub(super) fn set_custom(&self, mut openapi: Value) {
        let key = |kind: &Value| {
            let (version, name) = (kind["version"].as_str()?, kind["kind"].as_str()?);
            let group = kind["group"].as_str().filter(|group| !group.is_empty());
            Some(format!("{}{version} {name}", group.map(|group| format!("{group}/")).unwrap_or_default()))
        };
        let mut document = Document::default();
        for (name, definition) in openapi["definitions"].as_object().into_iter().flatten() {
            let kinds = definition[KIND_EXTENSION].as_array().into_iter().flatten().filter_map(key);
            document.kinds.extend(kinds.map(|kind| (kind, name.clone())));
        }
        for (path, item) in openapi["paths"].as_object().into_iter().flatten() {
            if let Some(kind) = key(&item["get"][KIND_EXTENSION]) {
                *document.is_cluster_scoped.entry(kind).or_insert(true) &= !path.contains("namespaces/{namespace}");
            }
        }
        document.definitions = openapi.get_mut("definitions").map(Value::take).unwrap_or_default();
        self.custom.get_or_init(|| document);
    }

    fn documents(&self) -> impl Iterator<Item = &Document> {
        if self.custom.get().is_none() {
            self.has_used_built_in.set(true);
        }
        self.custom.get().into_iter().chain(self.has_used_built_in.get().then(|| &*BUILT_IN))
    }

    /// Whether a kind is known to be cluster-scoped.
    pub(super) fn is_cluster_scoped(&self, api_version: &str, kind: &str) -> bool {
        let key = format!("{api_version} {kind}");
        let known = BUILT_IN.is_cluster_scoped.get(&key);
        known.or_else(|| self.documents().find_map(|document| document.is_cluster_scoped.get(&key))) == Some(&true)
    }

    /// The definition of a kind.
    pub(super) fn of_kind(&self, api_version: &str, kind: &str) -> Option<&Value> {
        let key = format!("{api_version} {kind}");
        self.documents().find_map(|document| document.definitions.get(document.kinds.get(&key)?))
    }

    /// The definition of a field of a map.
    pub(super) fn field<'a>(&'a self, map: &'a Value, name: &str) -> Option<&'a Value> {
        self.resolve(map["properties"].get(name).or_else(|| map.get("additionalProperties"))?)
    }

    /// The definition of the items of a list.
    pub(super) fn item<'a>(&'a self, list: &'a Value) -> Option<&'a Value> {
        self.resolve(list.get("items").filter(|_| list["type"] == "array")?)
    }

    fn resolve<'a>(&'a self, mut definition: &'a Value) -> Option<&'a Value> {
        for _ in 0..REFERENCE_LIMIT {
            let Some(reference) = definition["$ref"].as_str() else { return Some(definition) };
            let name = reference.strip_prefix("#/definitions/")?;
            definition = self.documents().find_map(|document| document.definitions.get(name))?;
        }
        None
    }
}

/// The merge keys of a list that merges. A list of scalars has none.
pub(super) fn merge_keys(list: &Value) -> Option<Vec<&str>> {
    list[STRATEGY_EXTENSION].as_str()?.split(',').find(|strategy| *strategy == "merge")?;
    Some(match list[KEYS_EXTENSION].as_array() {
        Some(keys) => keys.iter().filter_map(Value::as_str).collect(),
        None => list["x-kubernetes-patch-merge-key"].as_str().into_iter().collect(),
    })
}
