//! JSON patch (RFC 6902), with Kubernetes' error messages.

use super::unprocessable;
use json_patch::PatchOperation;
use kubus_proto::codec::OBJECT_DEPTH_LIMIT;
use kubus_proto::{ApiError, Reason};
use serde_json::Value;

/// Maximum operations per patch, as in Kubernetes.
const OPERATIONS_LIMIT: usize = 10_000;
/// Maximum bytes that the `copy` operations of a patch may add, as in Kubernetes. Each can double the object.
const COPIED_LIMIT_BYTES: usize = 3 * 1024 * 1024;
/// Maximum number of full depth scans per patch.
const DEPTH_SCANS_LIMIT: usize = 100;

/// Applies all operations of `patch` in order, atomically.
pub fn apply(original: &Value, patch: &Value) -> Result<Value, ApiError> {
    let Value::Array(items) = patch else {
        let message = "json: cannot unmarshal object into Go value of type jsonpatch.Patch";
        return Err(ApiError::new(Reason::BadRequest, message));
    };
    if items.len() > OPERATIONS_LIMIT {
        let found = items.len();
        let message = format!("The allowed maximum operations in a JSON patch is {OPERATIONS_LIMIT}, got {found}");
        return Err(ApiError::new(Reason::RequestEntityTooLarge, message));
    }
    let mut operations = Vec::with_capacity(items.len());
    for item in items {
        match item["op"].as_str() {
            Some("add" | "remove" | "replace" | "move" | "copy" | "test") => {}
            kind => return Err(unprocessable(format!("Unexpected kind: {}", kind.unwrap_or("unknown")))),
        }
        let operation: PatchOperation = serde_json::from_value(item.clone()).map_err(|error| {
            ApiError::new(Reason::BadRequest, format!("invalid JSON patch operation {item}: {error}"))
        })?;
        operations.push(operation);
    }
    let (mut object, mut copied, mut depth) =
        (original.clone(), 0, Depth { most: depth_of(original), scans_left: DEPTH_SCANS_LIMIT });
    for operation in &operations {
        if let PatchOperation::Copy(copy) = operation {
            copied += object.pointer(copy.from.as_str()).map_or(0, |value| value.to_string().len());
            if copied > COPIED_LIMIT_BYTES {
                return Err(unprocessable(format!(
                    "Unable to complete the copy, the accumulated size increase of copy is {copied}, exceeding the limit \
                     {COPIED_LIMIT_BYTES}"
                )));
            }
        }
        if is_absent_as_tested(&object, operation) {
            continue;
        }
        json_patch::patch_unsafe(&mut object, std::slice::from_ref(operation))
            .map_err(|error| unprocessable(explain(&object, operation, &error)))?;
        depth.after(operation, &object)?;
    }
    Ok(object)
}

/// An upper bound on the object's depth. Without it, `copy` and `move` could nest an object too deeply to decode.
struct Depth {
    most: usize,
    /// Remaining exact measurements. Each traverses the whole object.
    scans_left: usize,
}

impl Depth {
    /// Updates the bound after `operation` produced `object`.
    fn after(&mut self, operation: &PatchOperation, object: &Value) -> Result<(), ApiError> {
        let steps = |pointer: &str| pointer.matches('/').count();
        let inner = match operation {
            PatchOperation::Add(add) => depth_of(&add.value),
            PatchOperation::Replace(replace) => depth_of(&replace.value),
            PatchOperation::Move(moved) => self.most.saturating_sub(steps(moved.from.as_str())),
            PatchOperation::Copy(copy) => self.most.saturating_sub(steps(copy.from.as_str())),
            PatchOperation::Remove(_) | PatchOperation::Test(_) => return Ok(()),
        };
        self.most = self.most.max(steps(operation.path().as_str()) + inner);
        if self.most > OBJECT_DEPTH_LIMIT && self.scans_left > 0 {
            (self.most, self.scans_left) = (depth_of(object), self.scans_left - 1);
        }
        if self.most > OBJECT_DEPTH_LIMIT {
            return Err(unprocessable(format!("the object would nest deeper than {OBJECT_DEPTH_LIMIT} levels")));
        }
        Ok(())
    }
}

fn depth_of(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth_of).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth_of).max().unwrap_or(0),
        _ => 0,
    }
}

/// Whether `operation` tests an absent field for null. That passes in Kubernetes, and client libraries use it to check
/// that an object has no finalizers before adding the first.
fn is_absent_as_tested(object: &Value, operation: &PatchOperation) -> bool {
    let PatchOperation::Test(test) = operation else { return false };
    let Some((parent, _)) = test.path.as_str().rsplit_once('/') else { return false };
    let is_field = object.pointer(parent).is_some_and(Value::is_object);
    test.value.is_null() && is_field && object.pointer(test.path.as_str()).is_none()
}

fn has_parent(object: &Value, pointer: &str) -> bool {
    pointer.rsplit_once('/').is_some_and(|(up, _)| object.pointer(up).is_some())
}

/// Why an operation failed on `object`.
fn explain(object: &Value, operation: &PatchOperation, error: &json_patch::PatchError) -> String {
    let path = operation.path().to_string();
    let verb = match operation {
        PatchOperation::Test(_) => return format!("testing value {path} failed: test failed"),
        PatchOperation::Add(_) => "add",
        PatchOperation::Remove(_) if has_parent(object, &path) => {
            let key = path.rsplit('/').next().unwrap_or_default();
            return format!(
                "error in remove for path: '{path}': Unable to remove nonexistent key: {key}: missing value"
            );
        }
        PatchOperation::Remove(_) => "remove",
        PatchOperation::Replace(_) if has_parent(object, &path) => {
            return format!("replace operation does not apply: doc is missing key: {path}: missing value");
        }
        PatchOperation::Replace(_) => "replace",
        PatchOperation::Move(_) | PatchOperation::Copy(_) => return error.kind.to_string(),
    };
    format!("{verb} operation does not apply: doc is missing path: {path:?}: missing value")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn operations_apply_in_order() {
        let original = json!({"spec": {"replicas": 1, "list": ["a", "b"]}});
        let patch = json!([
            {"op": "test", "path": "/spec/replicas", "value": 1},
            {"op": "test", "path": "/spec/paused", "value": null},
            {"op": "replace", "path": "/spec/replicas", "value": 3},
            {"op": "add", "path": "/spec/list/-", "value": "c"},
            {"op": "remove", "path": "/spec/list/0"},
            {"op": "add", "path": "/metadata", "value": {"labels": {"a/b": "c"}}},
            {"op": "copy", "from": "/metadata/labels/a~1b", "path": "/metadata/name"},
            {"op": "move", "from": "/metadata/name", "path": "/metadata/uid"},
        ]);
        let expected = json!({"spec": {"replicas": 3, "list": ["b", "c"]},
            "metadata": {"labels": {"a/b": "c"}, "uid": "c"}});
        assert_eq!(apply(&original, &patch), Ok(expected));
    }

    #[test]
    fn errors_match_kubernetes() {
        let original = json!({"spec": {"replicas": 1}});
        let rejected = "the server rejected our request due to an error in our request: ";
        for (patch, expected) in [
            (
                json!([{"op": "test", "path": "/spec/replicas", "value": 2}]),
                "testing value /spec/replicas failed: test failed",
            ),
            (
                json!([{"op": "test", "path": "/status/phase", "value": null}]),
                "testing value /status/phase failed: test failed",
            ),
            (
                json!([{"op": "remove", "path": "/spec/x"}]),
                "error in remove for path: '/spec/x': Unable to remove nonexistent key: x: missing value",
            ),
            (
                json!([{"op": "replace", "path": "/spec/x", "value": 1}]),
                "replace operation does not apply: doc is missing key: /spec/x: missing value",
            ),
            (
                json!([{"op": "add", "path": "/metadata/labels", "value": {}}]),
                "add operation does not apply: doc is missing path: \"/metadata/labels\": missing value",
            ),
            (json!([{"op": "twist", "path": "/spec"}]), "Unexpected kind: twist"),
        ] {
            let error = apply(&original, &patch).expect_err(expected);
            assert_eq!((error.reason, error.message), (Reason::Invalid, format!("{rejected}{expected}")));
        }
        assert_eq!(apply(&original, &json!({})).expect_err("an object").reason, Reason::BadRequest);
        assert_eq!(apply(&original, &json!([{"op": "add"}])).expect_err("no path").reason, Reason::BadRequest);
        let doubled = vec![json!({"op": "copy", "from": "/spec", "path": "/spec/-"}); 40];
        let error = apply(&json!({"spec": ["x".repeat(100)]}), &json!(doubled)).expect_err("terabytes");
        assert!(error.message.contains("the accumulated size increase of copy is"), "{}", error.message);
        let step = [
            json!({"op": "add", "path": "/b", "value": {}}),
            json!({"op": "move", "from": "/a", "path": "/b/a"}),
            json!({"op": "move", "from": "/b", "path": "/a"}),
        ];
        let deeper = |times| apply(&json!({"a": {}}), &json!(vec![step.clone(); times].concat()));
        assert!(deeper(50).is_ok());
        assert!(deeper(1_000).expect_err("too deep").message.contains("the object would nest deeper than 100 levels"));
        let many = vec![json!({"op": "test", "path": "/spec/replicas", "value": 1}); OPERATIONS_LIMIT + 1];
        assert_eq!(apply(&original, &json!(many)).expect_err("too many").reason, Reason::RequestEntityTooLarge);
    }
}
