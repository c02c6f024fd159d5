//! The ConfigMap and Secret generators.

use super::directory::Directory;
use super::file::{Behavior, Generator, GeneratorOptions, Kustomization, Texts};
use super::resource::Resource;
use super::{KustomizeError, layer, path};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

/// Longest line of a secret's value.
const BASE64_LINE: usize = 70;

/// Runs the generators, which create objects or change existing ones.
pub(super) fn add(
    file: &Kustomization,
    directory: &Directory,
    resources: &mut Vec<Resource>,
) -> Result<(), KustomizeError> {
    let maps = file.config_map_generator.iter().map(|generator| ("ConfigMap", generator));
    let secrets = file.secret_generator.iter().map(|generator| ("Secret", generator));
    for (kind, generator) in maps.chain(secrets) {
        let wrong = |reason: String| KustomizeError::Generator { kind, name: generator.name.clone(), reason };
        if generator.name.is_empty() {
            return Err(wrong("name is required".to_owned()));
        }
        if kind == "ConfigMap" && generator.secret_type.is_some() {
            return Err(wrong("a ConfigMap has no type".to_owned()));
        }
        let made = object(kind, generator, &file.generator_options, pairs(generator, directory, &wrong)?);
        let is_hashed =
            !(generator.options.disable_name_suffix_hash || file.generator_options.disable_name_suffix_hash);
        let there = resources.iter_mut().find(|resource| resource.is_meant_by(&made));
        match (generator.behavior, there) {
            (Behavior::Create, _) => {
                let mut resource = Resource::new(made);
                resource.is_hashed = is_hashed;
                layer::put(resources, resource)?;
            }
            (_, None) => return Err(wrong("it does not exist; cannot merge or replace".to_owned())),
            (behavior, Some(resource)) => {
                resource.is_hashed |= is_hashed;
                join(&mut resource.object, &made, behavior);
            }
        }
    }
    Ok(())
}

/// Keys and their values, from files, environments and texts.
type Pairs = Vec<(String, Vec<u8>)>;

fn pairs(
    generator: &Generator,
    directory: &Directory,
    wrong: &dyn Fn(String) -> KustomizeError,
) -> Result<Pairs, KustomizeError> {
    let mut pairs = Pairs::new();
    for name in generator.envs.iter().chain(&generator.env) {
        for line in directory.text("env source", name)?.lines().map(str::trim_start) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            // A bare key has an empty value, so that the build does not depend on the environment.
            let (key, value) = line.split_once('=').unwrap_or((line, ""));
            pairs.push((key.to_owned(), value.as_bytes().to_vec()));
        }
    }
    for source in &generator.files {
        let (key, file) = match source.split_once('=') {
            Some((key, file)) => (key, file),
            None => (source.rsplit('/').next().unwrap_or(source), source.as_str()),
        };
        pairs.push((key.to_owned(), directory.bytes("file source", file)?));
    }
    for source in &generator.literals {
        let Some((key, value)) = source.split_once('=').filter(|(key, _)| !key.is_empty()) else {
            return Err(wrong(format!("invalid literal source {source}, expected key=value")));
        };
        pairs.push((key.to_owned(), unquoted(value).as_bytes().to_vec()));
    }
    for (at, (key, _)) in pairs.iter().enumerate() {
        if pairs[..at].iter().any(|(other, _)| other == key) {
            return Err(wrong(format!("duplicate key {key:?}")));
        }
    }
    Ok(pairs)
}

/// A text without the quotes around it.
fn unquoted(text: &str) -> &str {
    let within = |quote: char| text.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote));
    within('"').or_else(|| within('\'')).unwrap_or(text)
}

fn object(kind: &str, generator: &Generator, common: &GeneratorOptions, pairs: Pairs) -> Value {
    let mut object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": generator.name}});
    if !generator.namespace.is_empty() {
        object["metadata"]["namespace"] = json!(generator.namespace);
    }
    let own = &generator.options;
    for (key, common, own) in
        [("labels", &common.labels, &own.labels), ("annotations", &common.annotations, &own.annotations)]
    {
        let texts: Texts = common.iter().chain(own).map(|(key, text)| (key.clone(), text.clone())).collect();
        if !texts.is_empty() {
            object["metadata"][key] = json!(texts);
        }
    }
    if kind == "Secret" {
        object["type"] = json!(generator.secret_type.as_deref().filter(|text| !text.is_empty()).unwrap_or("Opaque"));
        object["data"] = json!({});
    }
    for (key, bytes) in pairs {
        let (field, text) = match String::from_utf8(bytes) {
            Ok(text) if kind == "ConfigMap" => ("data", text),
            Ok(text) => ("data", encoded(text.as_bytes())),
            Err(error) if kind == "ConfigMap" => ("binaryData", encoded(error.as_bytes())),
            Err(error) => ("data", encoded(error.as_bytes())),
        };
        object[field][key] = json!(text);
    }
    if common.immutable || own.immutable {
        object["immutable"] = json!(true);
    }
    object
}

/// Base64 in lines, as kustomize writes it; the line feeds are part of what is hashed.
fn encoded(bytes: &[u8]) -> String {
    let text = STANDARD.encode(bytes);
    if text.len() <= BASE64_LINE {
        return text;
    }
    let mut lines = String::with_capacity(text.len() + text.len() / BASE64_LINE + 1);
    for (at, character) in text.chars().enumerate() {
        lines.push(character);
        if (at + 1) % BASE64_LINE == 0 || at + 1 == text.len() {
            lines.push('\n');
        }
    }
    lines
}

/// Merges generated data, labels and annotations into an existing object.
fn join(object: &mut Value, made: &Value, behavior: Behavior) {
    for field in ["data", "binaryData"] {
        let mut values = match behavior {
            Behavior::Merge => object[field].as_object().cloned().unwrap_or_default(),
            _ => Map::new(),
        };
        values.extend(made[field].as_object().cloned().unwrap_or_default());
        if values.is_empty() && made[field].is_null() {
            if let Some(map) = object.as_object_mut() {
                map.remove(field);
            }
        } else {
            path::set(object, field, &Value::Object(values));
        }
    }
    for field in ["labels", "annotations"] {
        if let Some(new) = made["metadata"][field].as_object() {
            let mut texts = object["metadata"][field].as_object().cloned().unwrap_or_default();
            texts.extend(new.clone());
            path::set(object, &format!("metadata/{field}"), &Value::Object(texts));
        }
    }
    if made["immutable"] == true {
        path::set(object, "immutable", &json!(true));
    }
}
