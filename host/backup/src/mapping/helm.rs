//! Reads a Helm release's record, and moves it to another namespace. Helm updates and deletes whatever the record's
//! manifests name, so with an unchanged record it would act on the original.

use super::rename::Rename;
use super::{Mapping, builtin_kind, label, name};
use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use kubus_proto::json::{items, text};
use kubus_proto::kinds;
use serde_json::Value;
use std::io::{BufReader, Read, Write};

const RELEASE_LIMIT_BYTES: u64 = 64 << 20;

pub fn is_record(object: &Value) -> bool {
    object["metadata"]["labels"]["owner"] == "helm" && object["data"]["release"].is_string()
}

/// Null unless the object is the record of a release's current revision.
fn deployed(record: &Value) -> anyhow::Result<Value> {
    if !is_record(record) || record["metadata"]["labels"]["status"] != "deployed" {
        return Ok(Value::Null);
    }
    read(record).context("it is not a readable Helm release")
}

fn objects(manifest: &[u8]) -> anyhow::Result<Vec<Value>> {
    let parsed = kubus_manifest::parse_file(manifest).context("its Helm manifest cannot be read")?;
    Ok(parsed.documents.into_iter().flat_map(kubus_manifest::objects).collect())
}

/// The objects of a release's current revision. Empty for any other object.
pub fn deployed_objects(record: &Value) -> anyhow::Result<Vec<Value>> {
    objects(text(&deployed(record)?["manifest"]).as_bytes())
}

/// The names of the CRDs in its chart's `crds` directory, which Helm neither labels nor installs in an upgrade.
pub fn definitions(record: &Value) -> Vec<String> {
    let release = deployed(record).unwrap_or_default();
    let files = items(&release["chart"]["files"]).filter(|file| text(&file["name"]).starts_with("crds/"));
    let manifests = files.filter_map(|file| objects(&STANDARD.decode(text(&file["data"])).ok()?).ok());
    manifests.flatten().map(|definition| name(&definition).to_owned()).collect()
}

/// Does nothing to other objects. Returns notes.
pub fn rename(record: &mut Value, mapping: &Mapping, rename: &Rename<'_>) -> anyhow::Result<Vec<String>> {
    let mut notes = Vec::new();
    if !is_record(record) {
        return Ok(notes);
    }
    let mut release = read(record).context("it is not a readable Helm release")?;
    release["namespace"] = mapping.to.as_str().into();
    if let Some(values) = release.get_mut("config") {
        rename.apply(values);
    }
    release["manifest"] = rename_manifest(text(&release["manifest"]), mapping, rename, &mut notes)?.into();
    if let Some(Value::Array(hooks)) = release.get_mut("hooks") {
        for manifest in hooks.iter_mut().filter_map(|hook| hook.get_mut("manifest")) {
            *manifest = rename_manifest(text(manifest), mapping, rename, &mut notes)?.into();
        }
        hooks.retain(|hook| hook["manifest"] != "");
    }
    write(record, &release)?;
    Ok(notes)
}

fn rename_manifest(
    manifest: &str,
    mapping: &Mapping,
    rename: &Rename<'_>,
    notes: &mut Vec<String>,
) -> anyhow::Result<String> {
    let mut renamed = String::new();
    for mut object in objects(manifest.as_bytes())? {
        if is_in_namespace(&object, mapping) {
            rename.apply(&mut object);
            renamed.push_str("---\n");
            renamed.push_str(&kubus_formats::yaml::to_yaml(&object));
        } else {
            notes.push(format!("{} is outside the namespace, and stays with the original release", label(&object)));
        }
    }
    Ok(renamed)
}

fn is_in_namespace(object: &Value, mapping: &Mapping) -> bool {
    let kind = text(&object["kind"]);
    let is_namespaced = match kinds::by_kind(text(&object["apiVersion"]), kind) {
        Some(row) => row.namespaced,
        None => mapping.contents.contains(&(kind.to_owned(), name(object).to_owned())),
    };
    is_namespaced && ["", mapping.from.as_str()].contains(&text(&object["metadata"]["namespace"]))
}

/// Helm stores gzipped JSON in base64. A Secret encodes that once more, and a ConfigMap does not.
pub(super) fn read(record: &Value) -> anyhow::Result<Value> {
    let mut bytes = STANDARD.decode(text(&record["data"]["release"]))?;
    if builtin_kind(record) == "Secret" {
        bytes = STANDARD.decode(bytes)?;
    }
    let json = BufReader::new(GzDecoder::new(bytes.as_slice()).take(RELEASE_LIMIT_BYTES));
    Ok(Value::Object(serde_json::from_reader(json)?))
}

pub(super) fn write(record: &mut Value, release: &Value) -> anyhow::Result<()> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(release.to_string().as_bytes())?;
    let mut encoded = STANDARD.encode(encoder.finish()?);
    if builtin_kind(record) == "Secret" {
        encoded = STANDARD.encode(encoded);
    }
    record["data"]["release"] = encoded.into();
    Ok(())
}
