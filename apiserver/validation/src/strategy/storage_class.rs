//! The StorageClass strategy.
//! <https://kubernetes.io/docs/concepts/storage/storage-classes/>

use super::at::{At, immutable};
use super::names::qualified_name;
use super::{PLAIN, Strategy, schema_of};
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_proto::defaulting::put;
use kubus_proto::status::Cause;
use kubus_schema::causes::Causes;
use serde_json::Value;

/// Strategy of StorageClass.
pub static STRATEGY: Strategy = Strategy {
    row: &kubus_proto::kinds::storage_class::ROW,
    schema: schema_of!(StorageClass),
    defaults: |class| {
        let Some(class) = class.as_object_mut() else { return };
        put(class, "reclaimPolicy", "Delete");
        put(class, "volumeBindingMode", "Immediate");
    },
    rules,
    update_rules,
    ..PLAIN
};

/// Maximum number of parameters.
pub const PARAMETERS_LIMIT: usize = 512;
/// Maximum size of all parameters of a class.
pub const PARAMETERS_LIMIT_BYTES: usize = 256 * 1024;

fn rules(class: &Value, causes: &mut Causes) {
    let provisioner = At::root(class, "provisioner");
    provisioner.require_text(|name| qualified_name(&name.to_lowercase()), causes);
    validate_parameters(&At::root(class, "parameters"), causes);
    if class["reclaimPolicy"] != "" {
        At::root(class, "reclaimPolicy").one_of(&["Delete", "Retain"], causes);
    }
    At::root(class, "volumeBindingMode").require_one_of(&["Immediate", "WaitForFirstConsumer"], causes);
    for term in At::root(class, "allowedTopologies").items() {
        let expressions = term.field("matchLabelExpressions");
        expressions.unique("key", causes);
        for expression in expressions.items() {
            expression.field("values").require("", causes);
            expression.field("key").follow(qualified_name, causes);
        }
    }
}

/// Validates the number, total size and keys of a class's parameters.
pub fn validate_parameters(parameters: &At<'_>, causes: &mut Causes) {
    if parameters.len() > PARAMETERS_LIMIT {
        causes.push(kubus_schema::causes::too_many(parameters.path, parameters.len(), PARAMETERS_LIMIT));
        return;
    }
    let mut total_bytes = 0;
    for (key, value) in parameters.entries() {
        if key.is_empty() {
            causes.push(kubus_schema::causes::invalid(parameters.path, key, "field can not be empty."));
        }
        total_bytes += key.len() + value.text().len();
    }
    if total_bytes > PARAMETERS_LIMIT_BYTES {
        causes.push(kubus_schema::causes::too_long(parameters.path, PARAMETERS_LIMIT_BYTES));
    }
}

fn update_rules(new: &Value, old: &Value, causes: &mut Causes) {
    for field in ["parameters", "provisioner", "reclaimPolicy"] {
        let (at, before) = (At::root(new, field), At::root(old, field));
        if at.value != before.value && !(at.is_empty() && before.is_empty()) {
            at.forbidden(format!("updates to {field} are forbidden."), causes);
        }
    }
    let root = At { value: new, path: super::path::FieldPath::root("") };
    let mut found = Causes::default();
    immutable(&root, old, &["volumeBindingMode"], &mut found);
    causes.extend(found.into_iter().map(|cause| Cause { field: "volumeBindingMode".to_owned(), ..cause }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn classes_are_checked() {
        let mut class = json!({"provisioner": "Bad Name", "reclaimPolicy": "Recycle", "volumeBindingMode": "Later",
            "allowedTopologies": [{"matchLabelExpressions": [{"key": "a", "values": []}]}]});
        let fields = |causes: Causes| causes.into_iter().map(|cause| cause.field).collect::<Vec<_>>();
        let mut causes = Causes::default();
        rules(&class, &mut causes);
        let list = "allowedTopologies[0].matchLabelExpressions[0].values";
        assert_eq!(fields(causes), ["provisioner", "reclaimPolicy", "volumeBindingMode", list]);
        let old = class.clone();
        class["parameters"] = json!({"a": "b"});
        class["volumeBindingMode"] = json!("Immediate");
        let mut causes = Causes::default();
        update_rules(&class, &old, &mut causes);
        assert_eq!(fields(causes), ["parameters", "volumeBindingMode"]);
    }
}
