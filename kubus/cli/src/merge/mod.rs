//! Strategic merge patches as `apply`, `edit` and `set` compute them.
//! <https://kubernetes.io/docs/tasks/manage-kubernetes-objects/declarative-config/#how-apply-calculates-differences-and-merges-changes>

mod apply;
mod diff;
mod repeated;

pub use apply::{NewItems, PatchError, apply};

use crate::context::PatchKind;
use diff::{States, diff_maps};
use kubus_proto::KindRow;
use kubus_proto::kinds::custom;
use kubus_proto::merge_keys::{self, MergeType};
use serde_json::Value;

/// The patch type for a kind. Custom resources have no merge keys, so they get JSON merge patches.
pub fn language(row: &KindRow) -> PatchKind {
    if custom::of(row).is_some() { PatchKind::Merge } else { PatchKind::Strategic }
}

fn merge_type(row: &KindRow) -> &'static MergeType {
    if language(row) == PatchKind::Merge { &merge_keys::PLAIN } else { merge_keys::of_kind(row.group, row.kind) }
}

/// The patch that `apply` sends: it sets the fields of `modified` on `current`, and deletes those that are in
/// `original` but not in `modified`. An empty map means no change.
pub fn three_way(row: &KindRow, original: &Value, modified: &Value, current: &Value) -> Value {
    Value::Object(diff_maps(merge_type(row), States { original, modified, current }))
}

/// The patch that turns `original` into `modified`. An empty map means that they are equal.
pub fn two_way(row: &KindRow, original: &Value, modified: &Value) -> Value {
    three_way(row, original, modified, original)
}

/// Applies a patch from this module to `object`.
pub fn applied(row: &KindRow, object: &Value, patch: &Value) -> Result<Value, PatchError> {
    apply(merge_type(row), object, patch, NewItems::Last)
}

/// Whether two patches set one field to different values.
pub fn contradict(row: &KindRow, one: &Value, other: &Value) -> bool {
    diff::contradict(merge_type(row), one, other)
}

/// Whether applying `modified` would revert a change that was made to `current` since `original` was applied.
pub(crate) fn overwrites(row: &KindRow, original: &Value, modified: &Value, current: &Value) -> bool {
    // A replaced list names all its items, so it would contradict every change to one of them.
    let mut states = [original, modified, current].map(Value::clone);
    repeated::make_keys_unique(merge_type(row), states.iter_mut().collect());
    let [original, modified, current] = &states;
    contradict(row, &three_way(row, original, modified, current), &two_way(row, original, current))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds::{by_kind, deployment, pod, service};
    use serde_json::json;

    fn deployment_of(containers: Value) -> Value {
        json!({"spec": {"template": {"spec": {"containers": containers}}}})
    }

    #[test]
    fn patches_say_what_changed_and_nothing_else() {
        let row = &deployment::ROW;
        let cases: Vec<(&str, Value, Value, Value, Value)> = vec![
            ("nothing", json!({"a": 1}), json!({"a": 1}), json!({"a": 1, "status": {}}), json!({})),
            ("a value", json!({"a": 1}), json!({"a": 2}), json!({"a": 1}), json!({"a": 2})),
            ("drift is mended", json!({"a": 1}), json!({"a": 1}), json!({"a": 5}), json!({"a": 1})),
            ("a key taken out", json!({"a": 1, "b": 2}), json!({"a": 1}), json!({"a": 1, "b": 2}), json!({"b": null})),
            ("others' keys stay", json!({"a": 1}), json!({"a": 1}), json!({"a": 1, "b": 2}), json!({})),
            (
                "a nested key taken out",
                json!({"metadata": {"labels": {"x": "1", "y": "2"}}}),
                json!({"metadata": {"labels": {"x": "1"}}}),
                json!({"metadata": {"labels": {"x": "1", "y": "2"}}}),
                json!({"metadata": {"labels": {"y": null}}}),
            ),
            (
                "an item of a keyed list",
                deployment_of(json!([{"name": "c", "image": "a"}])),
                deployment_of(json!([{"name": "c", "image": "b"}])),
                deployment_of(json!([{"name": "c", "image": "a", "imagePullPolicy": "Always"}])),
                json!({"spec": {"template": {"spec": {
                    "$setElementOrder/containers": [{"name": "c"}],
                    "containers": [{"name": "c", "image": "b"}],
                }}}}),
            ),
            (
                "an item taken out, another added",
                deployment_of(json!([{"name": "old"}])),
                deployment_of(json!([{"name": "new", "image": "x"}])),
                deployment_of(json!([{"name": "old"}])),
                json!({"spec": {"template": {"spec": {
                    "$setElementOrder/containers": [{"name": "new"}],
                    "containers": [{"name": "new", "image": "x"}, {"$patch": "delete", "name": "old"}],
                }}}}),
            ),
            (
                "a nested keyed list",
                deployment_of(
                    json!([{"name": "c", "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]}]),
                ),
                deployment_of(json!([{"name": "c", "env": [{"name": "A", "value": "3"}]}])),
                deployment_of(
                    json!([{"name": "c", "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]}]),
                ),
                json!({"spec": {"template": {"spec": {
                    "$setElementOrder/containers": [{"name": "c"}],
                    "containers": [{
                        "$setElementOrder/env": [{"name": "A"}],
                        "env": [{"name": "A", "value": "3"}, {"$patch": "delete", "name": "B"}],
                        "name": "c",
                    }],
                }}}}),
            ),
            (
                "an atomic list",
                deployment_of(json!([{"name": "c", "command": ["a"]}])),
                deployment_of(json!([{"name": "c", "command": ["b", "c"]}])),
                deployment_of(json!([{"name": "c", "command": ["a"]}])),
                json!({"spec": {"template": {"spec": {
                    "$setElementOrder/containers": [{"name": "c"}],
                    "containers": [{"name": "c", "command": ["b", "c"]}],
                }}}}),
            ),
            (
                "a strategy whose fields must be those of the file",
                json!({"spec": {}}),
                json!({"spec": {"strategy": {"type": "Recreate"}}}),
                json!({"spec": {"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%"}}}}),
                json!({"spec": {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}}),
            ),
            (
                "a set",
                json!({"metadata": {"finalizers": ["a", "b"]}}),
                json!({"metadata": {"finalizers": ["b", "c"]}}),
                json!({"metadata": {"finalizers": ["a", "b", "z"]}}),
                json!({"metadata": {
                    "$setElementOrder/finalizers": ["b", "c"],
                    "$deleteFromPrimitiveList/finalizers": ["a"],
                    "finalizers": ["c"],
                }}),
            ),
        ];
        for (name, original, modified, current, expected) in cases {
            assert_eq!(three_way(row, &original, &modified, &current), expected, "{name}");
        }
    }

    #[test]
    fn ports_of_one_number_are_told_apart_by_their_place() {
        let ports = |list: Value| json!({"spec": {"ports": list}});
        let written = ports(json!([
            {"name": "dns", "port": 53, "protocol": "UDP"},
            {"name": "dns-tcp", "port": 53, "protocol": "TCP"},
        ]));
        let stored = ports(json!([
            {"name": "dns", "port": 53, "protocol": "UDP", "targetPort": 53},
            {"name": "dns-tcp", "port": 53, "protocol": "TCP", "targetPort": 53},
        ]));
        assert_eq!(three_way(&service::ROW, &written, &written, &stored), json!({}));
        assert_eq!(two_way(&service::ROW, &written, &written), json!({}));
    }

    #[test]
    fn only_a_change_to_the_same_repeated_item_is_overwritten() {
        let ports = |udp: u16, tcp: u16| {
            json!({"spec": {"ports": [
                {"port": 53, "protocol": "UDP", "targetPort": udp}, {"port": 53, "targetPort": tcp},
            ]}})
        };
        let mut current = ports(1, 2);
        current["spec"]["ports"][1]["protocol"] = json!("TCP");
        assert!(overwrites(&service::ROW, &ports(1, 1), &ports(1, 3), &current));
        assert!(!overwrites(&service::ROW, &ports(1, 2), &ports(3, 4), &current));
    }

    #[test]
    fn edits_take_away_too() {
        let before =
            json!({"metadata": {"labels": {"a": "1"}}, "spec": {"containers": [{"name": "x"}, {"name": "y"}]}});
        let after = json!({"metadata": {"labels": {}}, "spec": {"containers": [{"name": "x", "image": "i"}]}});
        let patch = two_way(&pod::ROW, &before, &after);
        let expected = json!({
            "metadata": {"labels": {"a": null}},
            "spec": {
                "$setElementOrder/containers": [{"name": "x"}],
                "containers": [{"name": "x", "image": "i"}, {"$patch": "delete", "name": "y"}],
            },
        });
        assert_eq!(patch, expected);
        assert_eq!(two_way(&pod::ROW, &before, &before), json!({}));
        assert_eq!(by_kind("v1", "Pod").map(|row| row.kind), Some("Pod"));
    }
}
