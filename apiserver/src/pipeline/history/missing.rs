//! Warns when an undo brings back a reference to an object that no longer exists.

use super::read_of;
use crate::objects::namespace_of;
use crate::pipeline::call::PathCall;
use kubus_api::recreate::is_automatic;
use kubus_api::references::{self, Reference};
use kubus_proto::json::text;
use kubus_storage::state::{Key, State};
use serde_json::Value;
use std::collections::BTreeSet;

/// The kinds that only their users bring back. Claims and volumes have warnings of their own.
const KINDS: [&str; 4] = ["ConfigMap", "Secret", "ServiceAccount", "PriorityClass"];

/// What `after` needs, and `before` did not.
pub(super) fn new_references(before: &Value, after: &Value) -> Vec<Reference> {
    let find = |object| references::find(text(&after["kind"]), namespace_of(after), object);
    let earlier = find(before);
    let mut added = find(after);
    added.retain(|reference| {
        KINDS.contains(&reference.kind)
            && !reference.is_optional
            && !is_automatic(reference.kind, &reference.name)
            && !earlier.contains(reference)
    });
    added
}

/// Only about objects that the caller may read.
pub(super) fn warnings(path: &PathCall, references: &[Reference], state: &State) -> BTreeSet<String> {
    let warning = |reference: &Reference| {
        let Reference { kind, namespace, name, .. } = reference;
        let row = reference.row()?;
        let key = Key::new(row.resource_key(), if row.namespaced { namespace.as_str() } else { "" }, name.as_str());
        let is_missing = state.get(&key).is_none() && read_of(path, &key, state).ok()?.authorize(state).is_ok();
        is_missing.then(|| format!("it refers to {kind} {name:?}, which does not exist; restore that too"))
    };
    references.iter().filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn secret_with_the_name_of_the_automatic_account_is_needed() {
        let container = json!({"name": "main", "envFrom": [{"secretRef": {"name": "default"}}]});
        let volume = json!({"name": "ca", "configMap": {"name": "kube-root-ca.crt"}});
        let spec = json!({"serviceAccountName": "default", "containers": [container], "volumes": [volume]});
        let pod = json!({"kind": "Pod", "metadata": {"namespace": "shop"}, "spec": spec});
        let needed = new_references(&Value::Null, &pod);
        let needed: Vec<_> = needed.iter().map(|reference| (reference.kind, reference.name.as_str())).collect();
        assert_eq!(needed, [("Secret", "default")]);
    }
}
