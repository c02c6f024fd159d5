//! Objects of every kind with one huge count or one long list: validation, merging and the controllers' plans.
//!
//! An input is not the object, but six bytes that describe it: the kind, its sample, the field (two bytes), what the
//! field is filled with, and whether the workload also asks for billions of pods.

mod build;
mod plans;

use super::text;
use crate::{PLAIN, Target, corpus};
use kubus_proto::status::CAUSES_LIMIT;
use kubus_proto::{KIND_TABLE, KindRow};
use kubus_schema::managed_fields::{self, Scope, Writer};
use kubus_schema::patch::PatchKind;
use kubus_validation::ResourceStrategy;
use kubus_validation::strategy::{self, FieldValidation, apply_patch, types_of};
use serde_json::{Value, json};
use std::sync::LazyLock;

/// Valid objects, so that an enlarged one gets past validation if its field allows it.
static SAMPLES: LazyLock<Vec<Value>> = LazyLock::new(|| {
    let files = corpus::of(&super::objects::OBJECTS).expect("the corpus of objects");
    files.iter().filter_map(|(_, bytes)| serde_json::from_slice(bytes).ok()).collect()
});

pub static LARGE: Target = Target {
    name: "large-objects",
    memory_multiple: 0,
    memory_base_bytes: 128 << 20,
    run: |input| {
        let Some(&[kind, sample, high, low, filling, is_scaled]) = input.first_chunk::<6>() else { return };
        let row = KIND_TABLE[usize::from(kind) % KIND_TABLE.len()];
        let mut object = sample_of(row, sample);
        let schema = (strategy::of(row).schema)();
        if is_scaled % 2 == 1 {
            build::scale(schema, &mut object);
        }
        build::enlarge(schema, &mut object, u16::from_be_bytes([high, low]).into(), filling.into());
        if admit(row, &mut object) {
            plans::run(row, &object);
        }
    },
    ..PLAIN
};

fn sample_of(row: &KindRow, number: u8) -> Value {
    let is_of_kind = |sample: &&Value| text(sample, "kind") == row.kind && sample["apiVersion"] == row.api_version();
    let mut samples = SAMPLES.iter().filter(is_of_kind).cycle();
    let bare = || json!({"apiVersion": row.api_version(), "kind": row.kind, "metadata": {"name": "a"}});
    let mut object = samples.nth(number.into()).cloned().unwrap_or_else(bare);
    if row.namespaced {
        object["metadata"]["namespace"] = json!("default");
    }
    object["metadata"]["uid"] = json!("u");
    object
}

/// Does what the API server does with a new object, and then with patches of it. Returns whether it is valid.
fn admit(row: &'static KindRow, object: &mut Value) -> bool {
    let Ok(warnings) = strategy::decode(row, object, FieldValidation::Warn) else { return false };
    assert!(warnings.len() <= CAUSES_LIMIT + 1, "{} unknown fields", warnings.len());
    let rules = ResourceStrategy::BuiltIn(strategy::of(row));
    rules.default(object);
    let sent = object.clone();
    rules.prepare_create(object);
    rules.canonicalize(object);
    let causes = rules.validate(object);
    for causes in [&causes, &rules.validate_update(&sent, object), &rules.validate_status(&sent, object)] {
        assert!(causes.len() <= CAUSES_LIMIT + 1, "{} errors", causes.len());
    }
    rules.warnings(object);

    let _ = apply_patch(PatchKind::Strategic, row, object, &sent);
    let writer = Writer { manager: "a", api_version: row.version, subresource: "", time: "2024-01-01T00:00:00Z" };
    let _ = managed_fields::applied(&types_of(row), Scope::NotStatus, (&*object, &Value::Null), &sent, false, &writer);
    causes.is_empty()
}
