//! Finds every public path of a workspace in rustdoc's JSON, through re-exports and across crates.
//!
//! The JSON stays untyped, because its format changes with each toolchain, mostly in fields that are not read here.

use serde_json::Value;
use std::collections::{BTreeMap, HashMap};

/// An item, and the description of its crate, in which the IDs inside it are valid.
#[derive(Clone, Copy)]
pub struct Item<'a> {
    pub json: &'a Value,
    pub library: &'a Value,
}

impl<'a> Item<'a> {
    fn find(library: &'a Value, id: &Value) -> Option<Self> {
        library["index"].get(id.to_string()).filter(|json| json["crate_id"] == 0).map(|json| Self { json, library })
    }

    pub fn name(self) -> &'a str {
        text(&self.json["name"])
    }

    pub fn kind(self) -> &'a str {
        tagged(&self.json["inner"]).0
    }

    /// The fields of its kind.
    pub fn inner(self) -> &'a Value {
        tagged(&self.json["inner"]).1
    }

    /// The documented items among a list of IDs.
    pub fn members(self, ids: &'a Value) -> impl Iterator<Item = Self> {
        list(ids).iter().filter_map(move |id| Self::find(self.library, id))
    }

    fn identity(self) -> *const Value {
        self.json
    }
}

pub struct Index<'a> {
    /// Items by their kind and the path of their definition, which is how other crates refer to them.
    definitions: HashMap<(&'a Value, &'a Value), Item<'a>>,
    /// Every public path. A re-export from outside the workspace is its `use` item.
    pub paths: Vec<(String, Item<'a>)>,
    shortest_paths: HashMap<*const Value, String>,
}

impl<'a> Index<'a> {
    pub fn new(libraries: &'a [Value]) -> Self {
        let mut index = Self { definitions: HashMap::new(), paths: Vec::new(), shortest_paths: HashMap::new() };
        for library in libraries {
            for (id, summary) in library["paths"].as_object().into_iter().flatten() {
                if let Some(json) = library["index"].get(id).filter(|_| summary["crate_id"] == 0) {
                    index.definitions.insert((&summary["kind"], &summary["path"]), Item { json, library });
                }
            }
        }
        for root in libraries.iter().filter_map(|library| Item::find(library, &library["root"])) {
            index.add_module(root.name(), root, &[]);
        }
        index.paths.sort_by_cached_key(|(path, _)| (path.len(), path.clone()));
        for (path, item) in &index.paths {
            index.shortest_paths.entry(item.identity()).or_insert_with(|| path.clone());
        }
        index
    }

    /// The item with this ID of `library`, if a crate of the workspace defines it.
    pub fn resolve(&self, library: &'a Value, id: &Value) -> Option<Item<'a>> {
        let summary = &library["paths"][id.to_string()];
        Item::find(library, id).or_else(|| self.definitions.get(&(&summary["kind"], &summary["path"])).copied())
    }

    /// The path by which signatures refer to an item.
    pub fn shortest_path(&self, item: Item<'_>) -> Option<&str> {
        self.shortest_paths.get(&item.identity()).map(String::as_str)
    }

    fn add_module(&mut self, path: &str, module: Item<'a>, ancestors: &[*const Value]) {
        let ancestors = [ancestors, &[module.identity()]].concat();
        for ((name, kind), item) in self.exports(module, &[]) {
            if (name, kind) == ("internal", "module") {
                continue;
            }
            let path = format!("{path}::{name}");
            if kind == "module" && !ancestors.contains(&item.identity()) {
                self.add_module(&path, item, &ancestors);
            }
            self.paths.push((path, item));
        }
    }

    /// What a module offers, by name and kind. `importers` are the modules whose globs led here.
    fn exports(&self, module: Item<'a>, importers: &[*const Value]) -> BTreeMap<(&'a str, &'a str), Item<'a>> {
        let importers = [importers, &[module.identity()]].concat();
        let mut exports = BTreeMap::new();
        for member in module.members(&module.inner()["items"]).filter(|member| member.json["visibility"] == "public") {
            let (name, target) = match member.kind() {
                "use" => (
                    text(&member.inner()["name"]),
                    self.resolve(member.library, &member.inner()["id"]).unwrap_or(member),
                ),
                _ => (member.name(), member),
            };
            if member.inner()["is_glob"] != true || target.kind() != "module" {
                let target = self.behind_alias(target);
                exports.insert((name, target.kind()), target);
            } else if !importers.contains(&target.identity()) {
                for (key, item) in self.exports(target, &importers) {
                    exports.entry(key).or_insert(item);
                }
            }
        }
        exports
    }

    /// `type Old = New;` keeps a path as a re-export does.
    fn behind_alias(&self, item: Item<'a>) -> Item<'a> {
        let path = &item.inner()["type"]["resolved_path"];
        let is_plain_alias = item.kind() == "type_alias" && path["args"].is_null();
        let target = self.resolve(item.library, &path["id"]).filter(|_| is_plain_alias);
        target.map_or(item, |target| self.behind_alias(target))
    }
}

/// The variant and the content of a serialized enum.
pub fn tagged(value: &Value) -> (&str, &Value) {
    let entry = value.as_object().and_then(|object| object.iter().next());
    entry.map_or((text(value), &Value::Null), |(tag, content)| (tag, content))
}

pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
