//! Picks the default StorageClass or IngressClass. If several are marked, the newest wins, and then the first by name.

use serde_json::Value;

/// Returns the name of the default class. Any of `annotations` marks a class as default.
pub fn newest(classes: &[Value], annotations: &[&str]) -> Option<String> {
    let is_default = |class: &&Value| annotations.iter().any(|key| class["metadata"]["annotations"][*key] == "true");
    let text = |class: &Value, key: &str| class["metadata"][key].as_str().unwrap_or_default().to_owned();
    let mut defaults: Vec<&Value> = classes.iter().filter(is_default).collect();
    defaults.sort_by_key(|class| (std::cmp::Reverse(text(class, "creationTimestamp")), text(class, "name")));
    defaults.first().map(|class| text(class, "name"))
}
