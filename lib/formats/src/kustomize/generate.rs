//! The ConfigMap and Secret generators.

use super::KustomizeError;
use super::directory::Directory;
use super::file::{Generator, GeneratorOptions};
use super::node::Node;
use super::resource::{Resource, or};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::collections::BTreeMap;

/// Longest line of a secret's value.
const BASE64_LINE: usize = 70;
/// kubectl silently stops reading an env file at a line of this many bytes.
const KUBECTL_ENV_LINE_BYTES: usize = 64 << 10;

/// What a generator does if its object already exists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Behavior {
    Create,
    Replace,
    Merge,
}

/// The output of a generator.
pub(super) struct Generated {
    pub(super) resource: Resource,
    kind: &'static str,
    behavior: Behavior,
}

/// Runs a generator of `kind`, with the `generatorOptions` of its kustomization.
pub(super) fn run(
    kind: &'static str,
    generator: &Generator,
    common: &GeneratorOptions,
    directory: &Directory<'_>,
) -> Result<Generated, KustomizeError> {
    let error = |reason: String| KustomizeError::Generator { kind, name: generator.name.clone(), reason };
    if generator.name.is_empty() {
        return Err(error("name is required".to_owned()));
    }
    if kind == "ConfigMap" && !generator.secret_type.is_empty() {
        return Err(error("a ConfigMap has no type".to_owned()));
    }
    let mut generated = Generated::new(kind, &generator.name, &generator.namespace, directory);
    generated.behavior = match generator.behavior.as_str() {
        "" | "create" => Behavior::Create,
        "replace" => Behavior::Replace,
        "merge" => Behavior::Merge,
        other => {
            directory
                .warnings()
                .add(format!("behavior {other:?} is not create, replace or merge, and counts as create"));
            Behavior::Create
        }
    };
    let (resource, own) = (&mut generated.resource, &generator.options);
    for (field, common, own) in
        [("labels", &common.labels, &own.labels), ("annotations", &common.annotations, &own.annotations)]
    {
        resource.set_strings(field, &common.clone().into_iter().chain(own.clone()).collect());
    }
    resource.record().needs_hash = !(common.disable_name_suffix_hash || own.disable_name_suffix_hash);
    let object = &mut resource.object;
    if kind == "Secret" {
        object.set("type", Node::string(or(&generator.secret_type, "Opaque")));
        object.set("data", Node::map());
    }
    for (key, bytes) in pairs(generator, directory, &error)? {
        let (field, text) = match (kind, std::str::from_utf8(&bytes)) {
            ("ConfigMap", Ok(text)) => ("data", text.to_owned()),
            ("ConfigMap", Err(_)) => ("binaryData", encoded(&bytes)),
            _ => ("data", encoded(&bytes)),
        };
        object.entry(field, Node::map).set(&key, Node::string(&text));
    }
    if common.immutable || own.immutable {
        object.set("immutable", Node::from_json(&true.into()));
    }
    Ok(generated)
}

/// The keys and values from env files, literals and files.
fn pairs(
    generator: &Generator,
    directory: &Directory<'_>,
    error: &dyn Fn(String) -> KustomizeError,
) -> Result<BTreeMap<String, Vec<u8>>, KustomizeError> {
    let mut pairs = BTreeMap::new();
    let mut add = |key: &str, value: &[u8]| match pairs.insert(key.to_owned(), value.to_vec()) {
        Some(_) => Err(error(format!("duplicate key {key:?}"))),
        None => Ok(()),
    };
    for name in generator.envs.iter().chain(Some(&generator.env).filter(|name| !name.is_empty())) {
        let text = directory.text("env source", name)?;
        if text.split('\n').any(|line| line.len() >= KUBECTL_ENV_LINE_BYTES) {
            directory
                .warnings()
                .add(format!("{name:?} has a line of 64 KiB or more, where kubectl would stop reading"));
        }
        for (key, value) in variables(&text) {
            add(key, value.as_bytes())?;
        }
    }
    for source in &generator.literals {
        let Some((key, value)) = source.split_once('=').filter(|(key, _)| !key.is_empty()) else {
            return Err(error(format!("invalid literal source {source}, expected key=value")));
        };
        add(key, unquoted(value).as_bytes())?;
    }
    for source in &generator.files {
        let (key, file) = source.split_once('=').unwrap_or((source.rsplit('/').next().unwrap_or(source), source));
        if key.is_empty() || file.is_empty() || file.contains('=') {
            return Err(error(format!("invalid file source {source}, expected path or key=path")));
        }
        add(key, &directory.bytes("file source", file)?)?;
    }
    Ok(pairs)
}

/// The variables of an env file. A value is every byte between `=` and the line ending.
fn variables(text: &str) -> Vec<(&str, &str)> {
    let mut variables = Vec::new();
    for line in text.split('\n') {
        let line = line.strip_suffix('\r').unwrap_or(line).trim_start();
        // A bare key has an empty value, so that the build does not depend on the environment.
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        if !key.is_empty() && !key.starts_with('#') {
            variables.push((key, value));
        }
    }
    variables
}

/// A text without the quotes around it.
fn unquoted(text: &str) -> &str {
    let within = |quote: char| text.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote));
    within('"').or_else(|| within('\'')).unwrap_or(text)
}

/// Base64 in lines, as kustomize writes it; the line feeds are part of what is hashed.
fn encoded(bytes: &[u8]) -> String {
    let text = STANDARD.encode(bytes);
    if text.len() <= BASE64_LINE {
        return text;
    }
    text.as_bytes().chunks(BASE64_LINE).map(|line| String::from_utf8_lossy(line).into_owned() + "\n").collect()
}

impl Generated {
    /// An object of the core group that has only a name.
    pub(super) fn new(kind: &'static str, name: &str, namespace: &str, directory: &Directory<'_>) -> Self {
        let object =
            Node::from_json(&serde_json::json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}}));
        let mut resource = Resource::new(object, directory.schema());
        if !namespace.is_empty() {
            resource.set_metadata("namespace", namespace);
        }
        Self { resource, kind, behavior: Behavior::Create }
    }

    /// Adds the object, or puts it in the place of the one that has or had its ID.
    pub(super) fn add_to(self, resources: &mut Vec<Resource>) -> Result<(), KustomizeError> {
        let Self { resource: mut new, kind, behavior } = self;
        let id = new.id();
        let error = |reason: &str| KustomizeError::Generator { kind, name: id.name.clone(), reason: reason.to_owned() };
        let mut found = resources.iter_mut().filter(|resource| resource.has_had(&id));
        let old = match (found.next(), found.next(), behavior) {
            (None, _, Behavior::Create) => {
                resources.push(new);
                return Ok(());
            }
            (None, ..) => return Err(error("it does not exist; cannot merge or replace")),
            (Some(_), Some(_), _) => return Err(error("several objects have had this name")),
            (Some(_), None, Behavior::Create) => return Err(error("it exists; behavior must be merge or replace")),
            (Some(old), None, _) => old,
        };
        for field in ["labels", "annotations"] {
            new.set_strings(field, &old.strings(field).into_iter().chain(new.strings(field)).collect());
        }
        new.set_metadata("name", old.name());
        new.object.entry("metadata", Node::map).remove("namespace");
        if !old.namespace().is_empty() {
            new.set_metadata("namespace", old.namespace());
        }
        if behavior == Behavior::Merge {
            for field in ["data", "binaryData"] {
                let own = new.object.remove(field);
                for (key, value) in old.object.get(field).into_iter().chain(&own).flat_map(Node::entries) {
                    new.object.entry(field, Node::map).set(key, Node::string(value.text()));
                }
            }
            if let Some(origin) = &old.origin {
                origin.assign_to(&mut new);
            }
        }
        old.history.needs_hash &= new.history.needs_hash;
        (old.object, old.origin) = (new.object, new.origin);
        Ok(())
    }
}
