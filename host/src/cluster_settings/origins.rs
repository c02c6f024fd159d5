//! Remembers which configuration file has set each setting, so that removing it there returns it to its default.

use super::memory::{self, fingerprints};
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
const DOMAIN_OWNERS: &str = "acme-domain-owners";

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

/// Fails if the request's list of domain owners ends a reservation in passing. A file may end those that it has made, and
/// an empty flag ends all.
pub fn check_reservations(request: &Request, spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    let Some(given) = &request.config.acme_domain_owners else { return Ok(()) };
    if request.typed.contains(&"acme_domain_owners") {
        return if given.is_empty() { Ok(()) } else { spec.settings.acme.check_reservations(given, &[]) };
    }
    let is_own = |origin: &Origin| request.file.as_ref().is_some_and(|file| reset::is_same_file(&origin.file, file));
    let of_file = load(home)?.remove(DOMAIN_OWNERS).filter(is_own).and_then(|origin| origin.value);
    let of_file: Vec<String> = of_file.and_then(|list| serde_json::from_value(list).ok()).unwrap_or_default();
    spec.settings.acme.check_reservations(given, &of_file)
}

/// The same for a start that must not fail: it keeps the saved list.
pub fn keep_reservations(request: &mut Request, spec: &ClusterSpec, home: &Home) {
    if let Err(error) = check_reservations(request, spec, home) {
        eprintln!("Warning: not applied: {error:#}");
        request.config.acme_domain_owners = None;
    }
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
    let file_digests = fingerprints(&request.of_file);
    let saved_digests = fingerprints(saved);
    for field in FIELDS.iter() {
        let given = field.value(&request.config);
        let in_file = field.value(&request.of_file);
        let is_overridden = given.is_some() && given != in_file;
        let is_typed = request.typed.contains(&field.id) && in_file.is_none();
        if is_overridden || is_typed || request.removed.contains(&field.name) {
            origins.remove(&field.name);
        } else if let Some(file) = request.file.clone().filter(|_| in_file.is_some()) {
            let origin = Origin { file, value: field.value(saved) };
            // The host has a copy of a CA file, so only the digests are equal.
            let has_same_digest =
                file_digests.get(&field.name).is_some_and(|digest| saved_digests.get(&field.name) == Some(digest));
            let is_from_file = origins
                .get(&field.name)
                .map_or(in_file == origin.value || has_same_digest, |earlier| earlier.value == origin.value);
            // A setting that was not applied, as a repeated one or in a join, does not claim a value from elsewhere.
            if given.is_some() || is_from_file {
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
        check_reservations(&request, spec, home)?;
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

    #[test]
    fn file_ends_only_the_reservations_that_it_has_made() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().to_owned());
        let mut spec = spec_of("{}").expect("valid");
        let [a, b, c] = ["a", "b", "c"].map(|name| format!("--acme-domain-owners={name}.test={name}"));
        up(&mut spec, &home, "/a", &a, "").expect("valid");
        up(&mut spec, &home, "/a", &b, "").expect("the file has reserved a.test");
        up(&mut spec, &home, "/b", &c, "").expect_err("another file has reserved b.test");
        // As a change of the ClusterSettings does.
        spec.change(&from_flags(&format!("{b} {c}")).expect("valid"), |port| port).expect("valid");
        let error = up(&mut spec, &home, "/a", &a, "").expect_err("c.test was reserved elsewhere").to_string();
        assert!(error.contains("add c.test=c to it"), "{error}");
        up(&mut spec, &home, "/a", "", "--acme-domain-owners=").expect("an empty flag releases all");
        assert!(spec.settings.acme.owners().is_empty());
    }

    #[test]
    fn file_that_was_not_applied_claims_no_value() {
        let of_file = Box::new(from_flags("--acme-domain-owners=a.test=a").expect("valid"));
        let request = Request { of_file, file: Some("/a".into()), ..Request::default() };
        for (saved, is_claimed) in [("b.test=b", false), ("a.test=a", true)] {
            let mut origins = Origins::new();
            update(&mut origins, &request, &from_flags(&format!("--acme-domain-owners={saved}")).expect("valid"));
            assert_eq!(origins.contains_key(DOMAIN_OWNERS), is_claimed, "{saved}");
        }
    }
}
