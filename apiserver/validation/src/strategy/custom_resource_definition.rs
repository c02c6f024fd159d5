//! The CustomResourceDefinition strategy. Its rules are in [`crate::custom::definition`].

use super::{Strategy, WITH_STATUS, prepare, schema_of};
use crate::custom::definition;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use serde_json::{Value, json};

/// Strategy of CustomResourceDefinition.
pub static STRATEGY: Strategy = Strategy {
    row: &kubus_proto::kinds::custom_resource_definition::ROW,
    schema: schema_of!(CustomResourceDefinition),
    defaults: definition::default,
    prepare_create: |object| prepare::first_generation(object, json!({})),
    create_rules: |new, causes| {
        definition::check(new, causes);
        definition::check_costs(new, &Value::Null, causes);
    },
    update_rules: |new, old, causes| {
        definition::check_changed(new, old, causes);
        definition::check_update(new, old, causes);
        definition::check_costs(new, old, causes);
    },
    status_rules: |new, _, causes| definition::check_stored(new, &new["status"], causes),
    warnings: definition::warnings,
    ..WITH_STATUS
};
