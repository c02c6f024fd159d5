//! The hash suffix of generated names. It changes with the content, so that pods that use the object are replaced.

use super::Outcome;
use super::node::embedded::go_json;
use super::resource::Resource;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// Characters of the hash that are kept.
const LENGTH: usize = 10;

/// Appends hashes to the names of generated objects.
pub(super) fn add_to_names(resources: &mut [Resource]) -> Outcome {
    for resource in resources.iter_mut().filter(|resource| resource.history.needs_hash) {
        if !matches!(resource.kind(), "ConfigMap" | "Secret") {
            return Err(format!("kubus adds a hash suffix only to ConfigMaps and Secrets, not to {}", resource.id()));
        }
        let mut object = resource.object.to_json().map_err(|reason| format!("{}: {reason}", resource.id()))?;
        if let Some(null) = resource.object.get("data").filter(|data| data.is_null()) {
            object["data"] = json!(null.spelling());
        }
        let name = format!("{}-{}", resource.name(), of(&object));
        resource.record_id();
        resource.set_metadata("name", &name);
    }
    Ok(())
}

/// kustomize's hash of a ConfigMap or Secret, so that both tools generate the same name.
fn of(object: &Value) -> String {
    let or_empty = |key: &str| object.get(key).filter(|value| !value.is_null()).cloned().unwrap_or(json!(""));
    let mut content = json!({"kind": object["kind"], "name": "", "data": or_empty("data")});
    let more = if object["kind"] == "Secret" { "stringData" } else { "binaryData" };
    if object[more].is_object() {
        content[more] = object[more].clone();
    }
    if object["kind"] == "Secret" {
        content["type"] = or_empty("type");
    }
    hash_suffix(&go_json(&content, false))
}

/// The suffix that kubectl and kustomize derive from an object's encoded content.
pub fn hash_suffix(content: &str) -> String {
    let hash = hex::encode(Sha256::digest(content));
    // No vowels and no digits that look like them: the hash must not read as a word.
    let spoken = |character| match character {
        '0' => 'g',
        '1' => 'h',
        '3' => 'k',
        'a' => 'm',
        'e' => 't',
        other => other,
    };
    hash.chars().take(LENGTH).map(spoken).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_kustomizes() {
        for (object, hash) in [
            (json!({"kind": "ConfigMap", "data": {"A": "1", "B": "two words"}}), "5gttg69dkf"),
            (json!({"kind": "ConfigMap"}), "6ct58987ht"),
            (json!({"kind": "ConfigMap", "data": {"a": "<b>&c"}}), "6tcbt66fg9"),
            (json!({"kind": "ConfigMap", "data": {"a": "line\nnext\ttab é"}}), "td5hf48kdc"),
            (json!({"kind": "Secret", "type": "Opaque", "data": {}}), "46f8b28mk5"),
            (json!({"kind": "Secret", "type": "Opaque", "data": {"a": "Yg=="}}), "k695gkmbtk"),
        ] {
            assert_eq!(of(&object), hash, "{object}");
        }
    }
}
