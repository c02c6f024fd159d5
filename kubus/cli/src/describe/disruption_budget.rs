//! Description of a PodDisruptionBudget.

use super::writer::{Description, number, selector_text, text};
use serde_json::Value;

/// Adds the budget.
pub(super) fn describe(budget: &Value, out: &mut Description) {
    let (metadata, spec, status) = (&budget["metadata"], &budget["spec"], &budget["status"]);
    out.field(0, "Name", &text(&metadata["name"]));
    out.field(0, "Namespace", &text(&metadata["namespace"]));
    out.field_if(0, "Min available", &spec["minAvailable"]);
    out.field_if(0, "Max unavailable", &spec["maxUnavailable"]);
    let selector = if spec["selector"].is_object() { selector_text(budget) } else { Some("<unset>".to_owned()) };
    out.field(0, "Selector", &selector.unwrap_or_default());
    out.line(0, "Status:");
    for (name, key) in [
        ("Allowed disruptions", "disruptionsAllowed"),
        ("Current", "currentHealthy"),
        ("Desired", "desiredHealthy"),
        ("Total", "expectedPods"),
    ] {
        out.field(2, name, &number(&status[key]).to_string());
    }
}
