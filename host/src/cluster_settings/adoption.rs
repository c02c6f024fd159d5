//! Parses and tries the values of the `ClusterSettings`, and returns the spec with those that work on this host.

use super::credentials;
use super::memory::{self, Memory};
use super::values::{self, BUCKET, ISSUER};
use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::config::value::Clearable;
use crate::config::{HostConfig, ports};
use crate::membership::api_address;
use crate::volumes::restic;
use anyhow::{Context, ensure};
use kubus_api::settings::{CREDENTIALS_SECRET, Values};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;

pub struct Adoption {
    pub spec: ClusterSpec,
    pub memory: Memory,
    /// Why some settings were not applied.
    pub failures: Vec<String>,
}

/// Settings that depend on each other are applied together, and a failure holds back only its own group.
fn group_of(name: &str) -> &str {
    if name.starts_with("acme-") { "acme" } else { values::switch_of(name).unwrap_or(name) }
}

impl Adoption {
    /// It blocks while it tests a new bucket or API address.
    pub fn new(spec: ClusterSpec, memory: Memory, wanted: &Values, secret: Option<&str>, home: &Home) -> Self {
        let mut adoption = Self { spec, memory, failures: Vec::new() };
        let mut groups: BTreeMap<&str, Values> = BTreeMap::new();
        for (name, value) in wanted {
            groups.entry(group_of(name)).or_default().insert(name.clone(), value.clone());
        }
        adoption.memory.exchanged = values::saved(&adoption.spec, home);
        for group in groups.into_values() {
            match adoption.adopt(&group, secret, home) {
                Ok(()) => adoption.memory.accepted.extend(group),
                Err(error) => adoption.failures.push(format!("{error:#}")),
            }
        }
        adoption
    }

    fn adopt(&mut self, group: &Values, secret: Option<&str>, home: &Home) -> anyhow::Result<()> {
        let saved = &self.memory.exchanged;
        let is_off = |switch: &str| group.get(switch).or(saved.get(switch)).is_some_and(|value| value == "");
        let mut config = HostConfig::default();
        for (name, value) in group {
            // This host's own CA file may be one that cannot be shared.
            let is_current = saved.get(name).map_or(value == "", |own| own == value);
            if !is_current {
                set(&mut config, name, value, home)?;
            }
        }
        // What is turned off keeps its other settings, so any host can turn it on again.
        if is_off(ISSUER) && crate::config::oidc::is_given(&config) {
            config.oidc_issuer_url = Some(String::new());
        }
        if is_off(BUCKET) && crate::config::offsite::is_given(&config) {
            config.backup_bucket = Some(Clearable(None));
        }
        let has_bucket = group.contains_key(BUCKET) && !is_off(BUCKET);
        if has_bucket && let Some(lines) = self.new_credentials(config.backup_bucket.is_some(), secret)? {
            config.backup_credentials = Some(memory::copy(home, lines)?);
        }
        if config.given().next().is_some() {
            let mut planned = self.spec.clone();
            planned.change(&config, ports::chooser())?;
            let values = values::saved(&planned, home);
            // Another spelling of the same value restarts nothing.
            if values != *saved || config.backup_credentials.is_some() {
                check(&planned, &config)?;
                self.spec = planned;
                self.memory.exchanged = values;
            }
        }
        if config.backup_bucket.is_some() {
            self.memory.credentials_file = None;
        }
        if has_bucket {
            self.memory.secret = secret.map(values::digest);
        }
        Ok(())
    }

    fn new_credentials<'a>(&self, is_new_bucket: bool, secret: Option<&'a str>) -> anyhow::Result<Option<&'a str>> {
        let Some(lines) = secret else {
            ensure!(
                !is_new_bucket,
                "{BUCKET}: create the Secret kube-system/{CREDENTIALS_SECRET} with its credentials"
            );
            return Ok(None);
        };
        let is_rotated = self.memory.secret.as_ref().is_some_and(|known| *known != values::digest(lines));
        let used = credentials::file(&self.spec).and_then(|file| credentials::read_file(&file));
        Ok(((is_new_bucket || is_rotated) && used.as_deref() != Some(lines)).then_some(lines))
    }
}

/// Parses one value. It can name neither a file nor a program of this host.
fn set(config: &mut HostConfig, name: &str, value: &Value, home: &Home) -> anyhow::Result<()> {
    let field = values::field_of(name).with_context(|| format!("{name}: this release has no such cluster setting"))?;
    let text = field.word(value);
    let is_content = field.name != name;
    // No process can be started with a null character in an argument.
    ensure!(is_content || !text.contains(char::is_control), "{name}: the value contains a control character");
    ensure!(
        name != "acme-dns-provider" || text != "exec",
        "{name}: exec runs a program of the host, so set it there: kubus up --{name} exec"
    );
    let value = if is_content && !text.is_empty() {
        let file = memory::copy(home, &text)?;
        let is_valid = crate::config::oidc::read_ca(name, &file).is_ok();
        ensure!(is_valid, "{name}: expected certificates in PEM format, and no private key");
        json!(file.display().to_string())
    } else {
        value.clone()
    };
    field.set_from_file(config, &value, Path::new("/"))?;
    field.require_unit(&text).context(name.to_owned())
}

/// The checks of `kubus up` that concern cluster settings.
fn check(planned: &ClusterSpec, config: &HostConfig) -> anyhow::Result<()> {
    if config.api_address.is_some() {
        api_address::check(planned)?;
        api_address::check_unused(planned)?;
    }
    if let Some(offsite) = planned.offsite.as_ref().filter(|_| crate::config::offsite::is_given(config)) {
        if offsite.has_volumes() {
            restic::program::find().context(BUCKET)?;
        }
        let tested = offsite.bucket().and_then(|bucket| bucket.test());
        tested.with_context(|| format!("{BUCKET}: the test failed; check it and the Secret {CREDENTIALS_SECRET}"))?;
    }
    Ok(())
}
