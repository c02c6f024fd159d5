//! Reads an export, and refuses one that is damaged. Later code relies on the shape that is checked here.

use super::title;
use crate::mapping::selection::omission;
use crate::mapping::{Object, current_group, differs};
use anyhow::{Context, bail, ensure};
use kubus_client::HasMetadata;
use kubus_manifest::Warning;
use kubus_proto::json::{items, text};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// For all files together, whose objects are in memory at once.
const EXPORT_LIMIT_BYTES: u64 = 128 << 20;
const DEPTH_LIMIT: usize = 16;

pub fn read(paths: &[PathBuf]) -> anyhow::Result<Vec<Object>> {
    let mut files = Vec::new();
    for path in paths {
        find_files(path, 0, &mut files).with_context(|| path.display().to_string())?;
    }
    let mut objects = Vec::new();
    let mut room = EXPORT_LIMIT_BYTES;
    for path in files {
        let mut read_file = || {
            let file: Box<dyn Read> =
                if path.as_os_str() == "-" { Box::new(io::stdin()) } else { Box::new(File::open(&path)?) };
            let mut bytes = Vec::new();
            room -= file.take(room).read_to_end(&mut bytes)? as u64;
            ensure!(
                room > 0,
                "the export exceeds {} MiB; export fewer namespaces, or use --from",
                EXPORT_LIMIT_BYTES >> 20
            );
            objects_in(&bytes)
        };
        objects.extend(read_file().with_context(|| path.display().to_string())?);
    }
    without_duplicates(objects)
}

fn find_files(path: &Path, depth: usize, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    if !path.is_dir() {
        let extension = path.extension().unwrap_or_default();
        let is_manifest = ["yaml", "yml", "json"].iter().any(|known| extension.eq_ignore_ascii_case(known));
        files.extend((depth == 0 || is_manifest).then(|| path.to_owned()));
        return Ok(());
    }
    ensure!(depth < DEPTH_LIMIT, "it has more than {DEPTH_LIMIT} levels of directories");
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        // Such as .git, and the ._ files of macOS.
        if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            find_files(&entry.path(), depth + 1, files)?;
        }
    }
    Ok(())
}

pub fn objects_in(bytes: &[u8]) -> anyhow::Result<Vec<Object>> {
    let located = |error: kubus_manifest::Error| match name_before(bytes, error.line) {
        Some(name) => anyhow::anyhow!("{error}, in or after the object {name:?}"),
        None => error.into(),
    };
    let parsed = kubus_manifest::parse_file(bytes).map_err(located)?;
    // Each warning means that text was lost or changed.
    match parsed.warnings.into_iter().next() {
        Some(Warning::RepeatedKey { line, key, path }) if key == path => {
            bail!("line {line}: {key} is repeated; put a --- line between the outputs of two commands")
        }
        Some(warning) => return Err(located(warning.into_error())),
        None => {}
    }
    ensure!(!parsed.documents.iter().all(Value::is_null), "it is empty; export it again");
    let mut objects: Vec<Object> = Vec::new();
    for document in parsed.documents.into_iter().filter(|document| !document.is_null()) {
        // kubectl prints a list's kind after its items.
        let is_cut = document["metadata"]["name"].is_null() && !text(&document["kind"]).ends_with("List");
        if let Some(last) = items(&document["items"]).rfind(|item| !text(&item["metadata"]["name"]).is_empty()) {
            let is_page = !text(&document["metadata"]["continue"]).is_empty();
            ensure!(
                !is_cut && !is_page,
                "the list is cut off at {}; export it again",
                title(&Object::from(last.clone()))
            );
        }
        for object in kubus_manifest::objects(document).into_iter().map(Object::from) {
            check_shape(&object).with_context(|| match (object.name(), objects.last()) {
                ("", Some(previous)) => format!("the object after {}", title(previous)),
                ("", None) => "the first object".to_owned(),
                _ => title(&object),
            })?;
            objects.push(object);
        }
    }
    Ok(objects)
}

/// The last `metadata.name` up to a line of text that cannot be parsed.
fn name_before(bytes: &[u8], line: usize) -> Option<String> {
    let mut found = None;
    let mut outermost = usize::MAX;
    let mut field_indent = None;
    let mut is_in_metadata = false;
    for line in String::from_utf8_lossy(bytes).lines().take(line) {
        let indent = line.len() - line.trim_start().len();
        let (key, value) = line.split_once(':').unwrap_or_default();
        let key = key.trim_matches([' ', '"']);
        if key == "metadata" && indent <= outermost {
            outermost = indent;
            field_indent = None;
            is_in_metadata = true;
        } else if is_in_metadata && indent == *field_indent.get_or_insert(indent) && key == "name" {
            found = Some(value.trim_matches([' ', '"', ',']).to_owned());
            is_in_metadata = false;
        }
    }
    found
}

fn check_shape(object: &Object) -> anyhow::Result<()> {
    ensure!(object.kind() != "Config" || !object.name().is_empty(), "it is a kubeconfig; pass that with --from");
    for (field, value) in
        [("apiVersion", object.api_version()), ("kind", object.kind()), ("metadata.name", object.name())]
    {
        ensure!(!value.is_empty(), "{field} is missing, or is not a string");
    }
    let row = object.row();
    for pointer in ["/metadata/labels", "/metadata/annotations"].into_iter().chain(row.map(|_| "/spec")) {
        let is_map = object.json().pointer(pointer).is_none_or(|value| value.is_object() || value.is_null());
        ensure!(is_map, "{} is not a map", pointer[1..].replace('/', "."));
    }
    for field in ["ownerReferences", "managedFields"] {
        ensure!(
            items(&object.json()["metadata"][field]).all(Value::is_object),
            "metadata.{field} is not a list of maps"
        );
    }
    ensure!(
        row.is_none_or(|row| row.namespaced != object.namespace().is_empty()),
        "metadata.namespace is missing or misplaced; export with `kubectl get`, or use `kubus apply` for manifests"
    );
    Ok(())
}

/// `kubectl get all,deployments` lists each Deployment twice, and a source may serve it in `extensions` too.
pub fn without_duplicates(objects: Vec<Object>) -> anyhow::Result<Vec<Object>> {
    let mut unique = BTreeMap::new();
    for object in objects {
        let key = (title(&object), object.group().to_owned());
        let conflicts = omission(&object).is_none() && unique.get(&key).is_some_and(|first| differs(first, &object));
        ensure!(!conflicts, "the export has two versions of {}; remove one", key.0);
        unique.entry(key).or_insert(object);
    }
    let is_alias = |object: &Object| {
        let current = current_group(object.api_version(), object.kind());
        current.is_some_and(|group| unique.contains_key(&(title(object), group.to_owned())))
    };
    let aliases: Vec<_> = unique.iter().filter(|(_, object)| is_alias(object)).map(|(key, _)| key.clone()).collect();
    aliases.iter().for_each(|key| _ = unique.remove(key));
    Ok(unique.into_values().collect())
}
