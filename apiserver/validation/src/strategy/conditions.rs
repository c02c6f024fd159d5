//! Validation of `status.conditions`. Conditions that an update leaves unchanged are not checked again.

use super::at::At;
use super::names::qualified_name;
use kubus_schema::causes::Causes;
use serde_json::Value;

/// Each condition needs a valid type.
pub fn validate_types(new: &Value, old: &Value, causes: &mut Causes) {
    each_changed(new, old, |condition| condition.field("type").require_text(qualified_name, causes));
}

/// The rules of `metav1.Condition`.
pub fn validate_standard(new: &Value, old: &Value, causes: &mut Causes) {
    validate_types(new, old, causes);
    each_changed(new, old, |condition| {
        condition.field("status").require_one_of(&["False", "True", "Unknown"], causes);
        condition.field("lastTransitionTime").require("", causes);
        condition.field("reason").require("", causes);
    });
}

fn each_changed(new: &Value, old: &Value, mut check: impl FnMut(&At<'_>)) {
    let status = At::root(new, "status");
    let conditions = status.field("conditions");
    for (index, condition) in conditions.items().enumerate() {
        if *condition.value != old["status"]["conditions"][index] {
            check(&condition);
        }
    }
}
