//! Masks Secret values in a way that still shows which of them change.

use serde_json::{Map, Value, json};

const HIDDEN: &str = "***";
const HIDDEN_BEFORE: &str = "*** (before)";
const HIDDEN_AFTER: &str = "*** (after)";

/// Hides the data of a secret before and after a change.
pub(super) fn hide_values(before: Option<&mut Value>, after: Option<&mut Value>) {
    let data = |secret: Option<&mut Value>| -> Map<String, Value> {
        secret.and_then(|secret| secret["data"].as_object().cloned()).unwrap_or_default()
    };
    let (mut before, mut after) = (before, after);
    let (old, new) = (data(before.as_deref_mut()), data(after.as_deref_mut()));
    let hidden = |own: &Map<String, Value>, other: &Map<String, Value>, changed: &str| -> Value {
        let hide = |(key, value): (&String, &Value)| {
            let is_changed = other.get(key).is_some_and(|other| other != value);
            (key.clone(), json!(if is_changed { changed } else { HIDDEN }))
        };
        Value::Object(own.iter().map(hide).collect())
    };
    for (secret, own, other, changed) in [(before, &old, &new, HIDDEN_BEFORE), (after, &new, &old, HIDDEN_AFTER)] {
        if let Some(data) = secret.and_then(|secret| secret.get_mut("data")).filter(|data| data.is_object()) {
            *data = hidden(own, other, changed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_show_and_values_do_not() {
        let secret = |data: Value| json!({"data": data});
        let (mut before, mut after) = (
            secret(json!({"same": "a", "other": "b", "gone": "c"})),
            secret(json!({"same": "a", "other": "x", "new": "d"})),
        );
        hide_values(Some(&mut before), Some(&mut after));
        assert_eq!(before, secret(json!({"same": HIDDEN, "other": HIDDEN_BEFORE, "gone": HIDDEN})));
        assert_eq!(after, secret(json!({"same": HIDDEN, "other": HIDDEN_AFTER, "new": HIDDEN})));
        let mut only = json!({"metadata": {}});
        hide_values(None, Some(&mut only));
        assert_eq!(only, json!({"metadata": {}}));
    }
}
