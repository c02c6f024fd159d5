//! Applies flags to kubeconfig entries: text fields, and files that are referenced by path or embedded.

use crate::error::{CliError, Result, go_error_text};
use crate::kubeconfig::{Kubeconfig, Section};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use serde_json::{Map, Value, json};
use std::path::Path;

/// Fields that hold a file path. Each has a `-data` counterpart that holds the content.
const FILES: [&str; 3] = ["certificate-authority", "client-certificate", "client-key"];

/// What an entry holds.
pub(super) type Fields = Map<String, Value>;

/// The current fields of an entry; empty if it does not exist.
pub(super) fn read(config: &Kubeconfig, section: Section, name: &str) -> Fields {
    config.entry(section, name).and_then(Value::as_object).cloned().unwrap_or_default()
}

/// Stores an entry, including the fields that are required even when empty.
pub(super) fn write(config: &mut Kubeconfig, section: Section, name: &str, mut fields: Fields) {
    let always: &[&str] = match section {
        Section::Clusters => &["server"],
        Section::Contexts => &["cluster", "user"],
        Section::Users => &[],
    };
    for key in always {
        fields.entry(*key).or_insert_with(|| json!(""));
    }
    config.set(section, name, Value::Object(fields));
}

/// Sets a text field if a value is given; an empty value removes the field.
pub(super) fn put_text(fields: &mut Fields, key: &str, text: Option<&str>) {
    match text {
        Some("") => {
            fields.remove(key);
        }
        Some(text) => {
            fields.insert(key.to_owned(), json!(text));
        }
        None => {}
    }
}

/// Stores a file's path, or its content with `embed`.
pub(super) fn put_file(fields: &mut Fields, key: &str, path: &Path, embed: bool) -> Result<()> {
    let data = format!("{key}-data");
    if embed {
        let content = kubus_manifest::read_bytes(path, SMALL_FILE_LIMIT_BYTES).map_err(|error| {
            let (path, why) = (path.display(), go_error_text(&error));
            CliError::message(format!("could not stat {key} file {path}: stat {path}: {why}"))
        })?;
        fields.insert(data, json!(STANDARD.encode(content)));
        fields.remove(key);
    } else {
        // The path must be valid from any working directory.
        fields.insert(key.to_owned(), json!(std::path::absolute(path)?.display().to_string()));
        fields.remove(&data);
    }
    Ok(())
}

/// Replaces an entry's file references with the files' content.
pub(super) fn embed_files(entry: &mut Value) -> Result<()> {
    let Some(fields) = entry.as_object_mut() else { return Ok(()) };
    for key in FILES {
        let Some(Value::String(name)) = fields.remove(key) else { continue };
        if name.is_empty() {
            continue;
        }
        let path = Path::new(&name);
        let content = kubus_manifest::read_bytes(path, SMALL_FILE_LIMIT_BYTES)
            .map_err(|error| CliError::message(format!("open {}: {}", path.display(), go_error_text(&error))))?;
        fields.insert(format!("{key}-data"), json!(STANDARD.encode(content)));
    }
    Ok(())
}
