//! JSON patch (RFC 6902), with Kubernetes' error messages.

use super::unprocessable;
use json_patch::PatchOperation;
use kubus_proto::codec::OBJECT_DEPTH_LIMIT;
use kubus_proto::decoded_size::{self, Meter};
use kubus_proto::request::BODY_LIMIT_BYTES;
use kubus_proto::{ApiError, Reason};
use serde_json::{Value, json};

/// Maximum operations per patch, as in Kubernetes.
const OPERATIONS_LIMIT: usize = 10_000;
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
    let (mut object, mut copied, mut depth) =
        (original.clone(), 0, Depth { most: depth_of(original), scans_left: DEPTH_SCANS_LIMIT });
    let meter = Meter::default();
    for item in items {
        let operation = &operation_on(&object, item)?;
        if let PatchOperation::Copy(copy) = operation {
            copied += object.pointer(copy.from.as_str()).map_or(0, |value| value.to_string().len());
            // Each copy can double the object.
            if copied > BODY_LIMIT_BYTES {
                return Err(unprocessable(format!(
                    "Unable to complete the copy, the accumulated size increase of copy is {copied}, exceeding the limit \
                     {BODY_LIMIT_BYTES}"
                )));
            }
            meter.add(object.pointer(copy.from.as_str()).map_or(0, decoded_size::of))?;
        }
        if is_absent_as_tested(&object, operation) {
            continue;
        }
        match operation {
            PatchOperation::Move(moved) => move_value(&mut object, moved.from.as_str(), moved.path.as_str())?,
            _ => execute(&mut object, operation)?,
        }
        depth.after(operation, &object)?;
    }
    Ok(object)
}

fn execute(object: &mut Value, operation: &PatchOperation) -> Result<(), ApiError> {
    json_patch::patch_unsafe(object, std::slice::from_ref(operation))
        .map_err(|error| unprocessable(explain(object, operation, &error)))
}

/// Kubernetes resolves `path` after it has removed the value, so an item can move into the one that takes its position.
fn move_value(object: &mut Value, from: &str, path: &str) -> Result<(), ApiError> {
    let missing = |pointer: &str| unprocessable(missing_path("move", pointer));
    let value = object.pointer_mut(from).map(Value::take).ok_or_else(|| missing(from))?;
    let removal = operation_on(object, &json!({"op": "remove", "path": from}))?;
    execute(object, &removal).map_err(|_| missing(from))?;
    // An `add` of the value itself would copy it, and a patch may move megabytes thousands of times.
    let addition = operation_on(object, &json!({"op": "add", "path": path}))?;
    execute(object, &addition).map_err(|_| missing(path))?;
    *object.pointer_mut(addition.path().as_str()).ok_or_else(|| missing(path))? = value;
    Ok(())
}

/// Decodes an operation into the one that has the same effect on `object` under RFC 6902. Kubernetes is more lenient: a
/// missing value is null, `replace` may add a member, and a negative index counts from the end.
fn operation_on(object: &Value, item: &Value) -> Result<PatchOperation, ApiError> {
    let mut op = match item["op"].as_str() {
        Some(op @ ("add" | "remove" | "replace" | "move" | "copy" | "test")) => op,
        kind => return Err(unprocessable(format!("Unexpected kind: {}", kind.unwrap_or("unknown")))),
    };
    let mut value = item["value"].clone();
    let from = item["from"].as_str().map(|from| resolve(object, from, false));
    let path = item["path"].as_str().map(|path| match op {
        "move" => path.to_owned(),
        _ => resolve(object, path, matches!(op, "add" | "copy")),
    });
    let is_absent =
        |pointer: &Option<String>| pointer.as_ref().is_some_and(|pointer| is_absent_member(object, pointer));
    if op == "replace" && is_absent(&path) {
        op = "add";
    } else if op == "copy" && is_absent(&from) {
        (op, value) = ("add", Value::Null);
    }
    let mut operation = json!({"op": op, "path": path, "from": from});
    operation["value"] = value;
    serde_json::from_value(operation).map_err(|error| unprocessable(format!("invalid operation {item}: {error}")))
}

/// Rewrites the array indices of a pointer as plain positions. An array that an operation `inserts` into has one more.
fn resolve(object: &Value, pointer: &str, inserts: bool) -> String {
    let Some(steps) = pointer.strip_prefix('/') else { return pointer.to_owned() };
    let (mut resolved, mut value, mut steps) = (String::new(), object, steps.split('/').peekable());
    while let Some(step) = steps.next() {
        let is_insertion = inserts && steps.peek().is_none();
        let written = if is_insertion && step == "-" { Some(-1) } else { step.parse::<isize>().ok() };
        let index = value.as_array().zip(written).and_then(|(items, index)| {
            let end = items.len() + usize::from(is_insertion);
            usize::try_from(index).ok().or(end.checked_add_signed(index))
        });
        let step = index.map_or_else(|| format!("/{step}"), |index| format!("/{index}"));
        value = value.pointer(&step).unwrap_or(&Value::Null);
        resolved += &step;
    }
    resolved
}

/// Whether `pointer` names a member that its object lacks.
fn is_absent_member(object: &Value, pointer: &str) -> bool {
    let parent = pointer.rsplit_once('/').and_then(|(parent, _)| object.pointer(parent));
    parent.is_some_and(Value::is_object) && object.pointer(pointer).is_none()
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
    matches!(operation, PatchOperation::Test(test) if test.value.is_null() && is_absent_member(object, test.path.as_str()))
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
    missing_path(verb, &path)
}

fn missing_path(verb: &str, path: &str) -> String {
    format!("{verb} operation does not apply: doc is missing path: {path:?}: missing value")
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn missing_members_and_negative_indices_are_accepted() {
        for (operation, expected) in [
            (json!({"op": "replace", "path": "/b", "value": 1}), json!({"a": [1, 2], "b": 1})),
            (json!({"op": "copy", "from": "/c", "path": "/b"}), json!({"a": [1, 2], "b": null})),
            (json!({"op": "replace", "path": "/a/-1", "value": 3}), json!({"a": [1, 3]})),
            (json!({"op": "add", "path": "/a/-1", "value": 3}), json!({"a": [1, 2, 3]})),
            (json!({"op": "move", "from": "/a/0", "path": "/a/-1"}), json!({"a": [2, 1]})),
            (json!({"op": "add", "path": "/-1", "value": 3}), json!({"a": [1, 2], "-1": 3})),
        ] {
            assert_eq!(apply(&json!({"a": [1, 2]}), &json!([operation])), Ok(expected), "{operation}");
        }
    }

    /// The results are those of kube-apiserver 1.34.
    #[test]
    fn a_move_resolves_its_target_after_the_removal() {
        let original = json!([1, {"k": 1}, [5, 6], {"m": 2}]);
        for (from, path, expected) in [
            ("/0", "/0/z", Some(json!([{"k": 1, "z": 1}, [5, 6], {"m": 2}]))),
            ("/0", "/00/z", Some(json!([{"k": 1, "z": 1}, [5, 6], {"m": 2}]))),
            ("/0", "/1/-1", Some(json!([{"k": 1}, [5, 6, 1], {"m": 2}]))),
            ("/0", "/1/01", Some(json!([{"k": 1}, [5, 1, 6], {"m": 2}]))),
            ("/0", "/-1/z", Some(json!([{"k": 1}, [5, 6], {"m": 2, "z": 1}]))),
            ("/3", "/-1/0", Some(json!([1, {"k": 1}, [{"m": 2}, 5, 6]]))),
            ("/3", "/3/z", None),
        ] {
            let patch = json!([{"op": "move", "from": from, "path": path}]);
            assert_eq!(apply(&original, &patch).ok(), expected, "{patch}");
        }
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
                json!([{"op": "replace", "path": "/status/x", "value": 1}]),
                "replace operation does not apply: doc is missing path: \"/status/x\": missing value",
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
        assert_eq!(apply(&original, &json!([{"op": "add"}])).expect_err("no path").reason, Reason::Invalid);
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
