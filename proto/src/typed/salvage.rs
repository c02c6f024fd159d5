//! Makes a stored object decodable, so that one bad field neither hides the object nor stops its consumer.

use serde_json::{Value, json};

/// Go's zero time, which is what a missing timestamp means to Kubernetes.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";
/// Most trial decodes for one object. Fields that are untried by then are left out.
const TRIAL_LIMIT: usize = 512;

/// Gives each condition in the status a `lastTransitionTime`. The API accepts conditions without one; the Rust type does not.
pub fn fill_condition_times(object: &mut Value) {
    fn fill(value: &mut Value, is_condition: bool) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| fill(item, is_condition)),
            Value::Object(fields) if is_condition => {
                let time = fields.entry("lastTransitionTime").or_insert(Value::Null);
                if time.is_null() {
                    *time = json!(ZERO_TIME);
                }
            }
            Value::Object(fields) => fields.iter_mut().for_each(|(name, field)| fill(field, name == "conditions")),
            _ => {}
        }
    }
    object.get_mut("status").into_iter().for_each(|status| fill(status, false));
}

/// Removes the smallest parts of `object` that keep it from decoding, and returns their JSON pointers.
pub fn salvage(object: &mut Value, decodes: &dyn Fn(&Value) -> bool) -> Vec<String> {
    fill_condition_times(object);
    let mut search = Search { kept: json!({}), dropped: Vec::new(), trials: 0, decodes };
    if !decodes(object) {
        search.add_children("", object);
        *object = search.kept;
    }
    search.dropped
}

/// Rebuilds an object part by part; `kept` always decodes.
struct Search<'a> {
    kept: Value,
    dropped: Vec<String>,
    trials: usize,
    decodes: &'a dyn Fn(&Value) -> bool,
}

impl Search<'_> {
    fn add_children(&mut self, parent: &str, source: &Value) {
        let fields = source.as_object().into_iter().flatten().map(|(name, child)| (name.clone(), child));
        let items =
            source.as_array().into_iter().flatten().enumerate().map(|(index, child)| (index.to_string(), child));
        // Intact parts first, so that the limit never costs the object its metadata.
        let mut damaged = Vec::new();
        for (name, child) in fields.chain(items) {
            if self.try_add(parent, &name, child.clone()).is_none() {
                let shell = if child.is_array() { json!([]) } else { json!({}) };
                match (child.is_array() || child.is_object()).then(|| self.try_add(parent, &name, shell)).flatten() {
                    Some(pointer) => damaged.push((pointer, child)),
                    None => self.dropped.push(format!("{parent}/{name}")),
                }
            }
        }
        damaged.into_iter().for_each(|(pointer, child)| self.add_children(&pointer, child));
    }

    /// Keeps `child` if the object still decodes with it, and returns its pointer.
    fn try_add(&mut self, parent: &str, name: &str, child: Value) -> Option<String> {
        self.trials += 1;
        let mut trial = (self.trials <= TRIAL_LIMIT).then(|| self.kept.clone())?;
        let segment = match trial.pointer_mut(parent)? {
            Value::Array(items) => {
                items.push(child);
                (items.len() - 1).to_string()
            }
            fields => {
                fields[name] = child;
                name.replace('~', "~0").replace('/', "~1")
            }
        };
        self.kept = Some(trial).filter(self.decodes)?;
        Some(format!("{parent}/{segment}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::Service;

    #[test]
    fn only_what_cannot_be_decoded_is_dropped() {
        let mut service = json!({"metadata": {"name": "s"}, "spec": {"ports": [7, {"port": 80, "nodePort": "x"}, {"port": 81}]},
            "status": {"conditions": [{"type": "Seen"}]}});
        let dropped = salvage(&mut service, &|value| crate::typed::from_value::<Service>(value).is_ok());
        assert_eq!(dropped, ["/spec/ports/0", "/spec/ports/0/nodePort"]);
        assert_eq!(
            service,
            json!({"metadata": {"name": "s"}, "spec": {"ports": [{"port": 80}, {"port": 81}]},
            "status": {"conditions": [{"type": "Seen", "lastTransitionTime": ZERO_TIME}]}})
        );
    }
}
