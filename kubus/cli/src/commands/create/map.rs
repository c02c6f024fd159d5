//! `kubus create configmap` and `kubus create secret generic`.

use crate::error::{CliError, Result, go_error_text};
use crate::fail;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use kubus_formats::path_list;
use kubus_manifest::Variable;
use kubus_proto::go_format::json as json_text;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::Path;

/// Flags of `create configmap` and `create secret generic`.
#[derive(Args, Clone, Debug)]
pub(super) struct MapArgs {
    /// Name of the ConfigMap or Secret
    name: String,
    /// Key and literal value to add; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    from_literal: Vec<String>,
    /// File to add, under its own name or KEY, or a directory whose files are added; may be repeated or comma-separated
    #[arg(long, value_name = "[KEY=]PATH")]
    from_file: Vec<String>,
    /// File of KEY=VALUE lines to add; may be repeated or comma-separated
    #[arg(long, value_name = "PATH")]
    from_env_file: Vec<String>,
    /// Append a hash of the content to the name
    #[arg(long)]
    append_hash: bool,
}

/// The API takes 1 MiB of data, which it says itself. This limit only keeps a wrong path out of memory.
const DATA_LIMIT_BYTES: u64 = 16 << 20;

type Entries = BTreeMap<String, Vec<u8>>;

/// Collects the entries from all flags. `twice` formats the error for a duplicate key.
fn entries(args: &MapArgs, twice: impl Fn(&str) -> String) -> Result<Entries> {
    let mut entries = Entries::new();
    let mut size = 0;
    let mut add = |key: &str, value: Vec<u8>| -> Result<()> {
        size += value.len() as u64;
        if size > DATA_LIMIT_BYTES {
            fail!("the values are larger than {} MiB together; an object holds 1 MiB", DATA_LIMIT_BYTES >> 20);
        }
        if key.is_empty() || !key.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
            fail!(
                "{key:?} is not a valid key name: a valid key must consist of alphanumeric characters, '-', '_' or '.'"
            );
        }
        if entries.insert(key.to_owned(), value).is_some() {
            fail!("{}", twice(key));
        }
        Ok(())
    };
    let read = |path: &Path| {
        kubus_manifest::read_bytes(path, DATA_LIMIT_BYTES)
            .map_err(|e| CliError::message(format!("error reading {}: {}", path.display(), go_error_text(&e))))
    };
    for literal in &args.from_literal {
        let Some((key, value)) = literal.split_once('=').filter(|(key, _)| !key.is_empty()) else {
            fail!("invalid literal source {literal}, expected key=value");
        };
        // Quotes that the shell has left are part of the value.
        add(key, value.as_bytes().to_vec())?;
    }
    for source in &paths(&args.from_file) {
        let (key, path) = match source.split_once('=') {
            Some((key, path)) => (Some(key), Path::new(path)),
            None => (None, Path::new(source)),
        };
        let name_of = |path: &Path| path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
        if path.is_dir() {
            if key.is_some() {
                fail!("cannot give a key name for a directory path");
            }
            let mut files: Vec<_> =
                std::fs::read_dir(path)?.filter_map(|e| e.ok().map(|e| e.path())).filter(|p| p.is_file()).collect();
            files.sort();
            for file in files {
                add(&name_of(&file), read(&file)?)?;
            }
        } else {
            add(key.unwrap_or(&name_of(path)), read(path)?)?;
        }
    }
    for path in &paths(&args.from_env_file) {
        let text = kubus_manifest::decode(&read(Path::new(path))?)
            .map_err(|error| CliError::message(format!("{path}: {error}. Use --from-file for binary values")))?;
        for Variable { name, value } in kubus_manifest::parse_env_file(&text) {
            let inherited = || std::env::var_os(name).unwrap_or_default().into_encoded_bytes();
            add(name, value.map_or_else(inherited, Vec::from))?;
        }
    }
    Ok(entries)
}

/// Splits the values of a flag at commas, unless the comma is part of an existing file's name.
fn paths(values: &[String]) -> Vec<String> {
    let exists = |source: &str| {
        let keyed = source.split_once('=').filter(|(key, _)| !key.contains([',', '"']));
        Path::new(source).exists() || keyed.is_some_and(|(_, path)| Path::new(path).exists())
    };
    let split = |value: &String| if exists(value) { vec![value.clone()] } else { path_list::split(value, exists) };
    values.iter().flat_map(split).collect()
}

/// The ConfigMap; what is not UTF-8 goes to `binaryData`.
pub(super) fn config_map(args: &MapArgs) -> Result<Value> {
    let mut object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": args.name}});
    let name = &args.name;
    let twice = |key: &str| {
        format!("cannot add key {key:?}, another key by that name already exists in Data for ConfigMap {name:?}")
    };
    for (key, value) in entries(args, twice)? {
        match String::from_utf8(value) {
            Ok(text) => object["data"][key] = json!(text),
            Err(error) => object["binaryData"][key] = json!(STANDARD.encode(error.as_bytes())),
        }
    }
    Ok(if args.append_hash { with_hash(object) } else { object })
}

/// The Secret.
pub(super) fn secret(args: &MapArgs, secret_type: Option<&str>) -> Result<Value> {
    let twice = |key: &str| format!("cannot add key {key}, another key by that name already exists");
    let data: Map<String, Value> =
        entries(args, twice)?.into_iter().map(|(key, value)| (key, json!(STANDARD.encode(value)))).collect();
    let mut object = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": args.name}});
    if !data.is_empty() {
        object["data"] = Value::Object(data);
    }
    if let Some(secret_type) = secret_type {
        object["type"] = json!(secret_type);
    }
    Ok(if args.append_hash { with_hash(object) } else { object })
}

/// Appends a content hash to the object's name, as kubectl and kustomize do.
pub(super) fn with_hash(mut object: Value) -> Value {
    let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    let mut hashed = json!({"kind": object["kind"], "name": name, "data": object["data"]});
    if object["kind"] == "Secret" {
        hashed["type"] = json!(object["type"].as_str().unwrap_or_default());
    } else if object["binaryData"].is_object() {
        hashed["binaryData"] = object["binaryData"].clone();
    }
    let hash = kubus_formats::kustomize::hash_suffix(&json_text(&hashed));
    object["metadata"]["name"] = json!(format!("{name}-{hash}"));
    object
}
