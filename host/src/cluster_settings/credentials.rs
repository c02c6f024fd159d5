//! The bucket's credentials, which travel in a Secret. A host that has a file of its own keeps reading that file until
//! the Secret changes, and a change of the file changes the Secret.

use super::memory::{self, Memory};
use super::values::{self, BUCKET, CREDENTIALS};
use crate::config::spec::ClusterSpec;
use crate::connection::SYSTEM_NAMESPACE;
use crate::{Home, bucket};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Secret;
use kubus_api::settings::CREDENTIALS_SECRET;
use kubus_client::{Api, Bus, Patch};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

pub fn secrets(bus: &Bus) -> Api<Secret> {
    Api::namespaced(bus, SYSTEM_NAMESPACE)
}

/// The file that `spec` uses.
pub fn file(spec: &ClusterSpec) -> Option<PathBuf> {
    spec.offsite.as_ref()?.config().backup_credentials
}

/// The credentials in a file, as `NAME=VALUE` lines. Nothing else in the file leaves the host.
pub fn read_file(file: &Path) -> Option<String> {
    let found = bucket::credentials(Some(file)).ok()?;
    Some(lines([Some(found.key()), Some(found.secret()), found.token()]))
}

/// The credentials in the Secret, in the same form.
pub async fn read_secret(bus: &Bus) -> anyhow::Result<Option<String>> {
    let Some(secret) = secrets(bus).get_opt(CREDENTIALS_SECRET).await? else { return Ok(None) };
    let data = secret.data.unwrap_or_default();
    let value = |name: &str| String::from_utf8(data.get(name)?.0.clone()).ok();
    Ok(Some(lines(bucket::VARIABLES.map(value).each_ref().map(|value| value.as_deref()))))
}

fn lines(values: [Option<&str>; 3]) -> String {
    let pairs = bucket::VARIABLES.into_iter().zip(values);
    pairs.filter_map(|(name, value)| Some(format!("{name}={}\n", value?.trim()))).collect()
}

pub async fn write_secret(bus: &Bus, lines: &str, exists: bool) -> anyhow::Result<()> {
    let mut data = json!({});
    if exists {
        bucket::VARIABLES.into_iter().for_each(|name| data[name] = Value::Null);
    }
    for (name, value) in lines.lines().filter_map(|line| line.split_once('=')) {
        data[name] = STANDARD.encode(value).into();
    }
    let secret = json!({"metadata": {"name": CREDENTIALS_SECRET}, "data": data});
    if exists {
        secrets(bus).patch(CREDENTIALS_SECRET, Patch::Merge(&secret)).await?;
    } else {
        secrets(bus).create(&secret).await?;
    }
    Ok(())
}

/// The credentials that this host should write into the Secret, which it notes in `memory`.
pub fn proposed(spec: &ClusterSpec, home: &Home, memory: &mut Memory, is_needed: bool) -> Option<String> {
    let used = file(spec)?;
    let known = memory.credentials_file.clone();
    let own_file = if memory::is_copy(home, &used) { known.clone().map(|(file, _)| file) } else { Some(used.clone()) };
    let mut rotated = None;
    if let Some((lines, file)) = own_file.as_deref().and_then(read_file).zip(own_file) {
        let digest = values::digest(&lines);
        rotated = known.is_some_and(|(_, old)| old != digest).then_some(lines);
        memory.credentials_file = Some((file, digest));
    }
    let is_given = memory.given.contains(CREDENTIALS) || memory.given.contains(BUCKET);
    rotated.or_else(|| read_file(&used).filter(|_| is_needed || is_given))
}
