//! Refuses a CRD whose rules could cost too much for some object that its schema allows.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#resource-use-by-validation-functions>

use super::versions::schema_path;
use crate::cel::cost::{count_in_request, estimate};
use crate::custom::schema::{Additional, Structural};
use kubus_proto::status::Cause;
use kubus_schema::causes::{Causes, forbidden};
use serde_json::Value;

/// Maximum estimated cost of one expression, for all values that it runs for.
const EXPRESSION_LIMIT: u64 = 10_000_000;
/// Maximum estimated cost of all expressions of a schema.
const SCHEMA_LIMIT: u64 = 100_000_000;

/// Checks the schemas of a CRD that `old`, which is null for a new one, does not have.
pub(crate) fn check_costs(new: &Value, old: &Value, causes: &mut Causes) {
    // The rules of an invalid CRD may be neither well-formed nor well-typed.
    if !causes.is_empty() {
        return;
    }
    let mut checked: std::collections::HashSet<&Value> = schemas(old).collect();
    for (i, schema) in schemas(new).enumerate() {
        if !checked.insert(schema) {
            continue;
        }
        let total = walk(&schema_path(i), &Structural::parse(schema), Some(1), causes);
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        causes.extend(exceeded(schema_path(i), what, total, SCHEMA_LIMIT));
    }
}

fn schemas(definition: &Value) -> impl Iterator<Item = &Value> {
    definition["spec"]["versions"].as_array().into_iter().flatten().map(|version| &version["schema"]["openAPIV3Schema"])
}

/// Returns the cost of a node and its children. `count` is how often an object can have it, if the schema bounds that.
fn walk(path: &str, shape: &Structural, count: Option<u64>, causes: &mut Causes) -> u64 {
    let mut costs = Vec::new();
    for (i, rule) in shape.rules.iter().enumerate() {
        let times = count.unwrap_or_else(|| count_in_request(shape));
        for (field, source, times) in [("rule", &rule.rule, times), ("messageExpression", &rule.message_expression, 1)]
        {
            let cost = if source.is_empty() { 0 } else { estimate(source, shape).saturating_mul(times) };
            let path = format!("{path}.x-kubernetes-validations[{i}].{field}");
            causes.extend(exceeded(path, &format!("estimated {field} cost"), cost, EXPRESSION_LIMIT));
            costs.push(cost);
        }
    }
    let within = |limit: Option<u64>| Some(count?.saturating_mul(limit?));
    for (name, field) in &shape.properties {
        costs.push(walk(&format!("{path}.properties[{name}]"), field, count, causes));
    }
    if let Some(Additional::Schema(entry)) = &shape.additional {
        let count = within(shape.constraints.max_properties);
        costs.push(walk(&format!("{path}.additionalProperties"), entry, count, causes));
    }
    if let Some(item) = &shape.items {
        costs.push(walk(&format!("{path}.items"), item, within(shape.constraints.max_items), causes));
    }
    costs.into_iter().fold(0, u64::saturating_add)
}

fn exceeded(path: String, what: &str, cost: u64, limit: u64) -> Option<Cause> {
    let factor = match cost as f64 / limit as f64 {
        ..=1.0 => return None,
        factor @ ..1.5 => format!("{factor:.6}x"),
        factor @ ..=100.0 => format!("{factor:.1}x"),
        _ => "more than 100x".to_owned(),
    };
    let advice = "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and \
        strings are declared";
    Some(forbidden(path, format!("{what} exceeds budget by factor of {factor} ({advice})")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_stored_schema_is_not_estimated_again() {
        let rules = json!([{"rule": "self.all(a, self.exists_one(b, a == b))"}]);
        let schema = json!({"type": "array", "items": {"type": "string"}, "x-kubernetes-validations": rules});
        let definition = json!({"spec": {"versions": [{"schema": {"openAPIV3Schema": schema}}]}});
        for (old, count) in [(&Value::Null, 2), (&definition, 0)] {
            let mut causes = Causes::default();
            check_costs(&definition, old, &mut causes);
            assert_eq!(causes.len(), count, "{causes:?}");
        }
    }
}
