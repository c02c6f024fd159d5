//! The field specs of the built-in transformers: the defaults in `field_specs.txt`, extended by `configurations` and
//! `crds`.

use super::field_spec::{self, FieldSpec};
use super::resource::Gvk;
use super::{Outcome, decode, order};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::LazyLock;

/// The most properties that the types in one `crds` file may expand to. It also ends recursive types.
const CRD_PROPERTY_LIMIT: usize = 100_000;
/// The deepest nesting of those types.
const CRD_DEPTH_LIMIT: usize = 64;

/// The content of a `configurations` file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Configuration {
    pub(super) name_prefix: Vec<FieldSpec>,
    pub(super) name_suffix: Vec<FieldSpec>,
    pub(super) namespace: Vec<FieldSpec>,
    pub(super) common_labels: Vec<FieldSpec>,
    pub(super) labels: Vec<FieldSpec>,
    pub(super) template_labels: Vec<FieldSpec>,
    pub(super) common_annotations: Vec<FieldSpec>,
    pub(super) var_reference: Vec<FieldSpec>,
    pub(super) images: Vec<FieldSpec>,
    pub(super) replicas: Vec<FieldSpec>,
    pub(super) name_reference: Vec<NameReference>,
}

/// The fields that hold the name of an object of some kind.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct NameReference {
    group: String,
    version: String,
    kind: String,
    pub(super) field_specs: Vec<FieldSpec>,
}

impl NameReference {
    /// The kind that is referred to.
    pub(super) fn gvk(&self) -> Gvk {
        Gvk::new(&self.group, &self.version, &self.kind)
    }
}

/// The field specs that every kustomization starts with.
pub(super) static DEFAULT: LazyLock<Configuration> = LazyLock::new(|| {
    let selector = |group_version: &str, kind: &str| {
        let (group, version) = group_version.rsplit_once('/').unwrap_or_default();
        json!({"group": group.trim_matches('*'), "version": version.trim_matches('*'), "kind": kind.trim_matches('*')})
    };
    let mut file = json!({});
    for section in include_str!("field_specs.txt").split("\n[").skip(1) {
        let (header, rows) = section.split_once("]\n").unwrap_or_default();
        let specs = rows.lines().map(|row| {
            let words: Vec<&str> = row.split(' ').collect();
            let mut spec = selector(words[0], words[1]);
            (spec["path"], spec["create"]) = (json!(words[2]), json!(words.get(3) == Some(&"create")));
            spec
        });
        if let [name, group_version, kind] = header.split(' ').collect::<Vec<_>>()[..] {
            let mut reference = selector(group_version, kind);
            reference["fieldSpecs"] = specs.collect();
            file[name] = file[name].as_array().into_iter().flatten().cloned().chain([reference]).collect();
        } else {
            file[header] = specs.collect();
        }
    }
    Configuration::read(&file).expect("the default field specs are valid")
});

impl Configuration {
    /// Reads a `configurations` file.
    pub(super) fn read(file: &Value) -> Outcome<Self> {
        let mut configuration: Self = decode::strictly(file)?;
        configuration.sort();
        Ok(configuration)
    }

    /// Reads a `crds` file: OpenAPI definitions by type name, whose extensions mark the fields.
    pub(super) fn read_crds(file: &Value) -> Outcome<Self> {
        let is_definitions =
            |types: &&serde_json::Map<String, Value>| types.values().all(|it| it.is_object() || it.is_null());
        let types = file
            .as_object()
            .filter(is_definitions)
            .ok_or("expected OpenAPI definitions by type name; a CustomResourceDefinition belongs under `resources`")?;
        let mut reader = CrdReader { file, configuration: Self::default(), visited: 0 };
        for name in types.keys() {
            if ["apiVersion", "kind", "metadata"].iter().all(|field| reader.properties(name).get(field).is_some()) {
                reader.add(name.rsplit('.').next().unwrap_or(name), name, &[])?;
            }
        }
        reader.configuration.sort();
        Ok(reader.configuration)
    }

    fn lists(&mut self) -> [&mut Vec<FieldSpec>; 10] {
        [
            &mut self.name_prefix,
            &mut self.name_suffix,
            &mut self.namespace,
            &mut self.common_labels,
            &mut self.labels,
            &mut self.template_labels,
            &mut self.common_annotations,
            &mut self.var_reference,
            &mut self.images,
            &mut self.replicas,
        ]
    }

    /// Adds the specs of `other`.
    pub(super) fn merge(&mut self, mut other: Self) -> Outcome {
        for (own, more) in self.lists().into_iter().zip(other.lists()) {
            field_spec::merge(own, more)?;
        }
        other.name_reference.into_iter().try_for_each(|reference| self.add_reference(reference))?;
        self.sort();
        Ok(())
    }

    fn add_reference(&mut self, new: NameReference) -> Outcome {
        match self.name_reference.iter_mut().find(|old| old.gvk() == new.gvk()) {
            Some(old) => field_spec::merge(&mut old.field_specs, &new.field_specs)?,
            None => self.name_reference.push(new),
        }
        Ok(())
    }

    /// The order decides which of two overlapping specs a merge keeps, and which kind a name refers to.
    fn sort(&mut self) {
        for specs in self.lists() {
            specs.sort_by_cached_key(|spec| order::kind_key(&spec.gvk()));
        }
        self.name_reference.sort_by_cached_key(|reference| order::kind_key(&reference.gvk()));
    }
}

struct CrdReader<'a> {
    file: &'a Value,
    configuration: Configuration,
    visited: usize,
}

impl<'a> CrdReader<'a> {
    fn properties(&self, type_name: &str) -> &'a Value {
        let definition = &self.file[type_name];
        &definition.get("Schema").unwrap_or(&definition["schema"])["properties"]
    }

    /// Adds the marked fields of a type that is at `path` in objects of `kind`.
    fn add(&mut self, kind: &str, type_name: &str, path: &[&str]) -> Outcome {
        for (name, property) in self.properties(type_name).as_object().into_iter().flatten() {
            self.visited += 1;
            if self.visited > CRD_PROPERTY_LIMIT || path.len() > CRD_DEPTH_LIMIT {
                return Err(format!("the type {type_name:?} is recursive or too large; use `configurations` instead"));
            }
            let path = [path, &[name.as_str()]].concat();
            let spec = |path: String| FieldSpec { kind: kind.to_owned(), path, ..FieldSpec::default() };
            let extension = |name: &str| property[format!("x-kubernetes-{name}")].as_str();
            for (name, specs) in [
                ("annotation", &mut self.configuration.common_annotations),
                ("label-selector", &mut self.configuration.common_labels),
                ("identity", &mut self.configuration.name_prefix),
            ] {
                if extension(name).is_some() {
                    field_spec::merge(specs, &[spec(path.join("/"))])?;
                }
            }
            if let (Some(version), Some(target)) = (extension("object-ref-api-version"), extension("object-ref-kind")) {
                let key = extension("object-ref-name-key").unwrap_or("name");
                self.configuration.add_reference(NameReference {
                    group: String::new(),
                    version: version.to_owned(),
                    kind: target.to_owned(),
                    field_specs: vec![spec(format!("{}/{key}", path.join("/")))],
                })?;
            }
            if let Some(inner) = property["$ref"].as_str() {
                self.add(kind, inner, &path)?;
            }
        }
        Ok(())
    }
}
