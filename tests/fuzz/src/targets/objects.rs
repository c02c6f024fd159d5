//! Objects of every kind: decoding, defaulting, validation and server-side apply.

use super::{part, text};
use crate::{Form, PLAIN, Target};
use kubus_proto::KindRow;
use kubus_proto::kinds::by_kind;
use kubus_schema::managed_fields::{self, ApplyError, Scope, Writer};
use kubus_validation::strategy::{self, FieldValidation, types_of};
use serde_json::Value;

const WORDS: &[&str] = &[
    "apiVersion",
    "kind",
    "metadata",
    "name",
    "namespace",
    "labels",
    "annotations",
    "finalizers",
    "ownerReferences",
    "spec",
    "status",
    "template",
    "selector",
    "matchLabels",
    "matchExpressions",
    "containers",
    "image",
    "ports",
    "env",
    "resources",
    "limits",
    "requests",
    "cpu",
    "memory",
    "100m",
    "1Gi",
    "-1",
    "replicas",
    "strategy",
    "rollingUpdate",
    "maxSurge",
    "25%",
    "101%",
    "volumes",
    "hostPath",
    "path",
    "rules",
    "schedule",
    "*/5 * * * *",
    "managedFields",
    "fieldsV1",
    "f:spec",
    "k:{\"name\":\"a\"}",
    "v:\"a\"",
    ".",
    "10.0.0.1",
    "fe80::1",
    "10.0.0.0/8",
    "default",
];

/// The object's kind, if it is known and the object decodes as that kind.
fn known(object: &Value) -> Option<&'static KindRow> {
    let row = by_kind(text(object, "apiVersion"), text(object, "kind"))?;
    strategy::decode(row, object, FieldValidation::Ignore).ok().map(|_| row)
}

pub static OBJECTS: Target = Target {
    name: "objects",
    form: Form::Json,
    parsers: &[
        ("apiserver/validation/src/strategy/decode.rs", "decode"),
        ("apiserver/validation/src/strategy/decode.rs", "decode_as"),
        ("apiserver/schema/src/base64.rs", "decode"),
    ],
    words: WORDS,
    memory_multiple: 2_000,
    run: |input| {
        let Ok(mut object) = serde_json::from_slice::<Value>(input) else { return };
        let Some(row) = known(&object) else { return };
        let behaviour = strategy::of(row);
        let sent = object.clone();
        behaviour.default(&mut object);
        let mut again = object.clone();
        behaviour.default(&mut again);
        assert_eq!(again, object, "defaulting is idempotent");
        (behaviour.prepare_create)(&mut object);
        behaviour.validate(&object);
        behaviour.validate_update(&object, &sent);
        behaviour.validate_status(&object, &sent);
        (behaviour.warnings)(&object);
    },
    ..PLAIN
};

pub static APPLY: Target = Target {
    name: "apply-patches",
    form: Form::Json,
    parsers: &[
        ("apiserver/schema/src/managed_fields/mod.rs", "applied"),
        ("apiserver/schema/src/managed_fields/step.rs", "parse"),
    ],
    words: WORDS,
    memory_multiple: 2_000,
    run: |input| {
        let Ok(mut read) = serde_json::from_slice::<Value>(input) else { return };
        let (mut live, config) = (part(&mut read, "live"), part(&mut read, "config"));
        let Some(row) = known(&live) else { return };
        let writer =
            |manager| Writer { manager, api_version: row.version, subresource: "", time: "2024-01-01T00:00:00Z" };
        let types = types_of(row);
        let sent = managed_fields::take(&mut live);
        let stored = managed_fields::created(&types, Scope::NotStatus, &live, &sent, &writer("before"));
        let apply = |live: &Value, stored: &Value, force| {
            managed_fields::applied(&types, Scope::NotStatus, (live, stored), &config, force, &writer("applier"))
        };
        let once = match apply(&live, &stored.unwrap_or_default(), true) {
            Ok(once) => once,
            Err(ApplyError::Conflicts(conflicts)) => panic!("a forced apply reported conflicts: {conflicts}"),
            Err(_) => return,
        };
        let reapply = |managed: &Value| {
            let again = apply(&once.object, managed, false).expect("reapplying causes no conflict");
            assert_eq!(again.object, once.object, "apply is idempotent");
            again.managed.unwrap_or_default()
        };
        // As in kube-apiserver, an apply that leaves no manager makes the next one add `before-first-apply`.
        let managed = once.managed.clone().unwrap_or_else(|| reapply(&Value::Null));
        assert_eq!(reapply(&managed), managed);
    },
    ..PLAIN
};
