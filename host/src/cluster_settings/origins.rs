//! Remembers which configuration file has set each setting, so that removing it there returns it to its default.

use super::memory;
use crate::Home;
use crate::config::field::Field;
use crate::config::options::Request;
use crate::config::spec::ClusterSpec;
use crate::config::{FIELDS, HostConfig, effective, reset};
use anyhow::Context;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

const FILE: &str = "origins.json";

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Origin {
    file: PathBuf,
    /// What the host then had. Another value has been set since, by other means.
    value: Option<Value>,
}

/// By the names of the settings.
type Origins = BTreeMap<String, Origin>;

fn load(home: &Home) -> anyhow::Result<Origins> {
    let path = home.root().join(memory::DIRECTORY).join(FILE);
    match std::fs::read(&path) {
        Ok(text) => serde_json::from_slice(&text).with_context(|| format!("{} is damaged; delete it", path.display())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Origins::new()),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Adds to `request` the defaults of the settings that its file has set, and no longer has.
pub fn reset_removed(request: &mut Request, spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    // The file of a restore has the original cluster's settings.
    let Some(file) = request.file.clone().filter(|_| request.restore.is_none()) else { return Ok(()) };
    let origins = load(home)?;
    let saved = effective::config(spec, home);
    let is_removed = |field: &&Field| {
        let is_given =
            field.is_set(&request.of_file) || field.is_set(&request.config) || request.typed.contains(&field.id);
        let is_of_file = origins.get(&field.name).is_some_and(|origin| reset::is_same_file(&origin.file, &file));
        is_of_file && !is_given && !request.removed.contains(&field.name)
    };
    let (later, first): (Vec<&Field>, Vec<&Field>) =
        FIELDS.iter().filter(is_removed).partition(|field| reset::is_dependent(field));
    for field in first.into_iter().chain(later) {
        let removal = format!("{} was removed from {}", field.name, file.display());
        request.removed.push(field.name.clone());
        if origins[&field.name].value != field.value(&saved) {
            eprintln!("Warning: {removal}, but keeps the value that it was given elsewhere since");
            continue;
        }
        reset::to_default(field, &mut request.config, spec, home).with_context(|| removal.clone())?;
        request.reset.push(field.name.clone());
        eprintln!("{removal}, and returns to its default");
    }
    Ok(())
}

/// Notes the origins of the settings after `request` has made `spec`.
pub fn note(request: &Request, spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    // A start without settings must not depend on this file.
    if request.file.is_none() && request.typed.is_empty() {
        return Ok(());
    }
    let mut origins = load(home)?;
    let was_empty = origins.is_empty();
    update(&mut origins, request, &effective::config(spec, home));
    if was_empty && origins.is_empty() {
        return Ok(());
    }
    memory::write(home, FILE, &serde_json::to_string_pretty(&origins)?).map(drop)
}

fn update(origins: &mut Origins, request: &Request, saved: &HostConfig) {
    for field in FIELDS.iter() {
        let given = field.value(&request.config);
        let in_file = field.value(&request.of_file);
        let is_overridden = given.is_some() && given != in_file;
        let is_typed = request.typed.contains(&field.id) && in_file.is_none();
        if is_overridden || is_typed || request.removed.contains(&field.name) {
            origins.remove(&field.name);
        } else if let Some(file) = request.file.clone().filter(|_| in_file.is_some()) {
            let origin = Origin { file, value: field.value(saved) };
            // An unchanged cluster setting is not applied again, and so does not claim a newer value.
            if given.is_some() || origins.get(&field.name).is_none_or(|earlier| earlier.value == origin.value) {
                origins.insert(field.name.clone(), origin);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::{from_flags, spec_of};

    /// `kubus up` with the settings `of_file` in `file`, and `flags`.
    fn up(spec: &mut ClusterSpec, home: &Home, file: &str, of_file: &str, flags: &str) -> anyhow::Result<()> {
        let of_file = Box::new(from_flags(of_file)?);
        let flags = from_flags(flags)?;
        let typed = flags.given().map(|field| field.id).collect();
        let config = flags.or(&of_file);
        let mut request = Request { config, of_file, typed, file: Some(file.into()), ..Request::default() };
        reset_removed(&mut request, spec, home)?;
        spec.unset(&request.reset);
        spec.change(&request.config, |port| port)?;
        note(&request, spec, home)
    }

    #[test]
    fn only_the_file_that_set_a_value_resets_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().to_owned());
        let mut spec = spec_of("address: 10.0.0.1").expect("valid");
        let open = "--pod-access-from=0.0.0.0/0 --max-pods=5 --cpus=2";
        up(&mut spec, &home, "/a", open, "").expect("valid");
        up(&mut spec, &home, "/b", "", "--max-pods=6").expect("valid");
        assert_eq!(spec.network.pod_access_from.as_ref().map(Vec::len), Some(1));
        // As a change of the ClusterSettings does.
        spec.change(&from_flags("--cpus=3").expect("valid"), |port| port).expect("valid");
        up(&mut spec, &home, "/a", "", "").expect("valid");
        assert_eq!(spec.network.pod_access_from, Some(Vec::new()));
        assert_eq!(spec.settings.node_arguments(), ["--cpus=3", "--max-pods=6"]);

        up(&mut spec, &home, "/a", "--address=10.0.0.1", "").expect("valid");
        let error = format!("{:#}", up(&mut spec, &home, "/a", "", "").expect_err("it is fixed"));
        assert!(error.contains("--address=10.0.0.1"), "{error}");
        up(&mut spec, &home, "/a", "", "--address=10.0.0.1").expect("valid");
        up(&mut spec, &home, "/a", "", "").expect("valid");
    }
}
