//! JSON, merge and strategic merge patches, applied with the Pod schema. Inputs are `{"object": …, "patch": …}`.

use super::{assert_msgpack_round_trip, part};
use crate::{Form, PLAIN, Target};
use kubus_proto::kinds::pod;
use kubus_schema::patch::PatchKind;
use kubus_validation::strategy::apply_patch;
use serde_json::Value;

/// Returns the patched object and the patch, if the input parses and the patch applies.
fn patched(kind: PatchKind, input: &[u8]) -> Option<(Value, Value)> {
    let mut read: Value = serde_json::from_slice(input).ok()?;
    let (object, patch) = (part(&mut read, "object"), part(&mut read, "patch"));
    let result = apply_patch(kind, &pod::ROW, &object, &patch).ok()?;
    // Clients that list the patched object must be able to decode it.
    assert_msgpack_round_trip(&result);
    let text = result.to_string();
    assert_eq!(serde_json::from_str::<Value>(&text).ok(), Some(result.clone()), "clients can read the object");
    Some((result, patch))
}

pub static JSON: Target = Target {
    name: "json-patches",
    form: Form::Json,
    parsers: &[("apiserver/validation/src/strategy/merge.rs", "apply_patch")],
    words: &[
        "op", "path", "from", "value", "add", "remove", "replace", "move", "copy", "test", "", "/", "/a", "/a/-",
        "/a/0", "/a~1b", "-",
    ],
    memory_multiple: 600,
    // Three megabytes of copies may be a million empty lists.
    memory_base_bytes: 512 * 1024 * 1024,
    run: |input| drop(patched(PatchKind::Json, input)),
};

pub static MERGE: Target = Target {
    name: "merge-patches",
    form: Form::Json,
    parsers: &[("apiserver/validation/src/strategy/merge.rs", "apply_patch")],
    words: &["a", "b", "metadata", "spec"],
    memory_multiple: 300,
    run: |input| {
        if let Some((once, patch)) = patched(PatchKind::Merge, input) {
            let twice = apply_patch(PatchKind::Merge, &pod::ROW, &once, &patch);
            assert_eq!(twice, Ok(once), "a merge patch is idempotent");
        }
    },
    ..PLAIN
};

pub static STRATEGIC: Target = Target {
    name: "strategic-patches",
    form: Form::Json,
    parsers: &[("apiserver/validation/src/strategy/merge.rs", "apply_patch")],
    words: &[
        "$patch",
        "$retainKeys",
        "$setElementOrder/containers",
        "$setElementOrder/finalizers",
        "$deleteFromPrimitiveList/finalizers",
        "replace",
        "delete",
        "merge",
        "spec",
        "metadata",
        "containers",
        "volumes",
        "finalizers",
        "name",
        "env",
        "ports",
        "containerPort",
    ],
    memory_multiple: 400,
    run: |input| drop(patched(PatchKind::Strategic, input)),
    ..PLAIN
};
