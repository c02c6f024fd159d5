//! The keys that encrypt Secrets at rest: an EncryptionConfiguration that all API servers read, stored apart from the
//! data. <https://kubernetes.io/docs/tasks/administer-cluster/encrypt-data/>

use crate::Home;
use crate::home::write_private;
use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_proto::json::items;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Length of a key, in bytes.
const SECRET_BYTES: usize = 32;
/// Prefix of key names.
const NAME: &str = "key";

/// The file that holds the keys.
pub fn file(home: &Home) -> PathBuf {
    home.pki("encryption.yaml")
}

/// Creates the file if it is missing.
pub fn ensure(home: &Home) -> anyhow::Result<()> {
    if file(home).exists() {
        return Ok(());
    }
    let rule = json!({"resources": ["secrets"], "providers": [{"aesgcm": {"keys": [key(1)]}}]});
    let kind = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"});
    let mut configuration = kind;
    configuration["resources"] = json!([rule]);
    write(home, &configuration)
}

/// One step of changing the key. Every API server restarts after each. Old keys stay, because backups need them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Appends a new key, so that every API server can decrypt with it before any encrypts with it.
    Add,
    /// Moves the new key to the front. It then encrypts, and all stored Secrets are rewritten.
    Promote,
}

/// Applies a step to the file.
pub fn apply(step: Step, home: &Home) -> anyhow::Result<()> {
    let mut configuration = read(home)?;
    change(step, &mut configuration, key);
    write(home, &configuration)
}

/// Fails unless the file of `new` has every key that the store and the backups of `old` may need.
pub fn check_successor(old: &Home, new: &Home) -> anyhow::Result<()> {
    let kept = secrets(&read(new)?);
    ensure!(
        secrets(&read(old)?).iter().all(|secret| kept.contains(secret)),
        "its encryption.yaml lacks a key of this host's; use the pki directory of a control plane of this cluster"
    );
    Ok(())
}

fn secrets(configuration: &Value) -> Vec<Value> {
    let providers = items(&configuration["resources"]).flat_map(|rule| items(&rule["providers"]));
    providers.flat_map(|provider| items(&provider["aesgcm"]["keys"])).map(|key| key["secret"].clone()).collect()
}

fn read(home: &Home) -> anyhow::Result<Value> {
    let path = file(home);
    let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    kubus_manifest::from_str(&text).with_context(|| format!("cannot parse {}", path.display()))
}

/// Applies a step to every key list in the configuration. `make` creates the key with a given number.
fn change(step: Step, configuration: &mut Value, make: fn(u64) -> Value) {
    let rules = configuration["resources"].as_array_mut().into_iter().flatten();
    let providers = rules.filter_map(|rule| rule["providers"].as_array_mut()).flatten();
    for keys in providers.filter_map(|provider| provider.pointer_mut("/aesgcm/keys")?.as_array_mut()) {
        let number = |key: &Value| key["name"].as_str()?.strip_prefix(NAME)?.parse::<u64>().ok();
        match step {
            Step::Add => keys.push(make(keys.iter().filter_map(number).max().unwrap_or(0) + 1)),
            Step::Promote => keys.rotate_right(1),
        }
    }
}

fn key(number: u64) -> Value {
    let secret: [u8; SECRET_BYTES] = rand::random();
    json!({"name": format!("{NAME}{number}"), "secret": STANDARD.encode(secret)})
}

fn write(home: &Home, configuration: &Value) -> anyhow::Result<()> {
    let path = file(home);
    let text = kubus_formats::yaml::to_yaml(configuration);
    write_private(&path, text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn keys_come_behind_then_first() {
        let keys = |names: &[&str]| {
            let keys: Vec<Value> = names.iter().map(|name| json!({"name": name})).collect();
            json!({"resources": [{"providers": [{"aesgcm": {"keys": keys}}, {"identity": {}}]}]})
        };
        let mut configuration = keys(&["key7", "own"]);
        for (step, expected) in
            [(Step::Add, keys(&["key7", "own", "key8"])), (Step::Promote, keys(&["key8", "key7", "own"]))]
        {
            change(step, &mut configuration, |number| json!({"name": format!("{NAME}{number}")}));
            assert_eq!(configuration, expected, "{step:?}");
        }
    }

    #[test]
    fn the_file_is_made_once_and_for_its_owner_alone() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().join("home"));
        home.create().expect("folders");
        ensure(&home).expect("made");
        let first = std::fs::read_to_string(file(&home)).expect("reads");
        ensure(&home).expect("kept");
        assert_eq!(std::fs::read_to_string(file(&home)).expect("reads"), first);
        assert_eq!(std::fs::metadata(file(&home)).expect("there").permissions().mode() & 0o777, 0o600);
        apply(Step::Add, &home).expect("adds");
        let text = std::fs::read_to_string(file(&home)).expect("reads");
        assert!(text.contains("key1") && text.contains("key2"), "{text}");

        let earlier = Home::at(directory.path().join("earlier"));
        earlier.create().expect("folders");
        std::fs::write(file(&earlier), first).expect("writes");
        check_successor(&earlier, &home).expect("it has the first key");
        check_successor(&home, &earlier).expect_err("it lacks the second key");
    }
}
