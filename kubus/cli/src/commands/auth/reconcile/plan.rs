//! Computes the changes that make a role or binding match its manifest. Performs no I/O.

use kubus_proto::KindRow;
use kubus_proto::policy_rule::{PolicyRule, missing};
use serde_json::{Map, Value, json};

/// Annotation by which an object opts out of reconciliation.
const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";

/// The operation to perform on the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Nothing,
    Create,
    Update,
    /// `roleRef` is immutable, so a binding to another role must be recreated.
    Recreate,
}

impl Operation {
    /// Its name in messages; `None` if there is nothing to do.
    pub fn name(self) -> Option<&'static str> {
        match self {
            Operation::Nothing => None,
            Operation::Create => Some("create"),
            Operation::Update => Some("update"),
            Operation::Recreate => Some("recreate"),
        }
    }
}

/// The planned operation and the differences that require it.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub operation: Operation,
    /// The desired object.
    pub object: Value,
    /// Whether the object opted out of reconciliation.
    pub protected: bool,
    /// The differences to report, grouped by title.
    pub differences: Vec<(&'static str, Vec<String>)>,
}

/// Compares the live object with the desired one. With `removes`, entries that the manifest does not list are removed.
pub(super) fn plan(row: &KindRow, existing: Option<&Value>, wanted: &Value, removes: bool) -> Plan {
    let is_binding = row.kind.ends_with("Binding");
    let Some(existing) = existing else {
        let added = if is_binding {
            ("missing subjects added", subjects(wanted).iter().map(subject_text).collect())
        } else {
            ("missing rules added", rules(wanted).iter().map(rule_text).collect())
        };
        return Plan {
            operation: Operation::Create,
            object: wanted.clone(),
            protected: false,
            differences: not_empty([added]),
        };
    };
    let protected = existing["metadata"]["annotations"][AUTOUPDATE] == "false";
    if is_binding && existing["roleRef"] != wanted["roleRef"] {
        return Plan { operation: Operation::Recreate, object: wanted.clone(), protected, differences: Vec::new() };
    }
    let mut object = existing.clone();
    for key in ["annotations", "labels"] {
        add_missing(&mut object["metadata"], key, &wanted["metadata"][key]);
    }
    let differences = if is_binding {
        bind(&mut object, existing, wanted, removes)
    } else {
        let mut differences = allow(&mut object, existing, wanted, removes);
        aggregate(&mut object, existing, wanted, removes);
        if !removes {
            differences.truncate(1);
        }
        differences
    };
    let operation = if object == *existing { Operation::Nothing } else { Operation::Update };
    Plan { operation, object, protected, differences: not_empty(differences) }
}

fn not_empty(differences: impl IntoIterator<Item = (&'static str, Vec<String>)>) -> Vec<(&'static str, Vec<String>)> {
    differences.into_iter().filter(|(_, texts)| !texts.is_empty()).collect()
}

/// Existing annotations and labels take precedence over the manifest's.
fn add_missing(metadata: &mut Value, key: &str, wanted: &Value) {
    let Some(wanted) = wanted.as_object().filter(|wanted| !wanted.is_empty()) else { return };
    let own = metadata[key].as_object().cloned().unwrap_or_default();
    let mut all: Map<String, Value> = own;
    for (name, value) in wanted {
        all.entry(name.clone()).or_insert_with(|| value.clone());
    }
    metadata[key] = Value::Object(all);
}

fn rules(role: &Value) -> Vec<PolicyRule> {
    serde_json::from_value(role["rules"].clone()).unwrap_or_default()
}

fn list_of<'a>(object: &'a Value, key: &str) -> Vec<&'a Value> {
    object[key].as_array().into_iter().flatten().collect()
}

/// Changes the rules of a role.
fn allow(object: &mut Value, existing: &Value, wanted: &Value, removes: bool) -> Vec<(&'static str, Vec<String>)> {
    let (own, needed) = (rules(existing), rules(wanted));
    let added = missing(&own.iter().collect::<Vec<_>>(), &needed);
    let aggregated = existing["aggregationRule"].is_object() && wanted["aggregationRule"].is_object();
    // A controller manages the rules of an aggregated role.
    let extra = if aggregated { Vec::new() } else { missing(&needed.iter().collect::<Vec<_>>(), &own) };
    if removes && !(added.is_empty() && extra.is_empty()) {
        object["rules"] = wanted["rules"].clone();
    } else if !added.is_empty() {
        object["rules"] = json!(own.iter().chain(&added).collect::<Vec<_>>());
    }
    let texts = |rules: &[PolicyRule]| rules.iter().map(rule_text).collect();
    vec![("missing rules added", texts(&added)), ("extra rules removed", texts(&extra))]
}

/// Reconciles the aggregation rule of a ClusterRole.
fn aggregate(object: &mut Value, existing: &Value, wanted: &Value, removes: bool) {
    let Some(role) = object.as_object_mut() else { return };
    if !wanted["aggregationRule"].is_object() {
        role.remove("aggregationRule");
        return;
    }
    let selectors =
        |role: &Value| list_of(&role["aggregationRule"], "clusterRoleSelectors").into_iter().cloned().collect();
    let (own, needed): (Vec<Value>, Vec<Value>) = (selectors(existing), selectors(wanted));
    let added: Vec<&Value> = needed.iter().filter(|selector| !own.contains(selector)).collect();
    let extra = own.iter().any(|selector| !needed.contains(selector));
    if removes && (extra || !added.is_empty()) {
        role.insert("aggregationRule".to_owned(), wanted["aggregationRule"].clone());
    } else if !added.is_empty() {
        let all: Vec<&Value> = own.iter().chain(added).collect();
        role.insert("aggregationRule".to_owned(), json!({"clusterRoleSelectors": all}));
    }
}

/// The subjects with the API server's defaults applied, for comparison.
fn subjects(binding: &Value) -> Vec<Value> {
    let defaulted = |subject: &Value| {
        let mut subject = subject.clone();
        if subject["apiGroup"].is_null() && subject["kind"] != "ServiceAccount" {
            subject["apiGroup"] = json!("rbac.authorization.k8s.io");
        }
        subject
    };
    list_of(binding, "subjects").into_iter().map(defaulted).collect()
}

/// Changes the subjects of a binding.
fn bind(object: &mut Value, existing: &Value, wanted: &Value, removes: bool) -> Vec<(&'static str, Vec<String>)> {
    let (own, needed) = (subjects(existing), subjects(wanted));
    let only = |list: &[Value], other: &[Value]| {
        let mut found: Vec<Value> = Vec::new();
        for subject in list.iter().filter(|subject| !other.contains(subject)) {
            if !found.contains(subject) {
                found.push(subject.clone());
            }
        }
        found
    };
    let (added, extra) = (only(&needed, &own), only(&own, &needed));
    if removes && !(added.is_empty() && extra.is_empty()) {
        object["subjects"] = wanted["subjects"].clone();
    } else if !added.is_empty() {
        object["subjects"] = json!(own.iter().chain(&added).collect::<Vec<_>>());
    }
    let removed = if removes { extra.iter().map(subject_text).collect() } else { Vec::new() };
    vec![("missing subjects added", added.iter().map(subject_text).collect()), ("extra subjects removed", removed)]
}

/// As Go prints the struct.
fn rule_text(rule: &PolicyRule) -> String {
    let list = |texts: &[String]| format!("[{}]", texts.join(" "));
    format!(
        "{{Verbs:{} APIGroups:{} Resources:{} ResourceNames:{} NonResourceURLs:{}}}",
        list(&rule.verbs),
        list(&rule.api_groups),
        list(&rule.resources),
        list(&rule.resource_names),
        list(&rule.non_resource_urls)
    )
}

fn subject_text(subject: &Value) -> String {
    let text = |key: &str| subject[key].as_str().unwrap_or_default();
    format!(
        "{{Kind:{} APIGroup:{} Name:{} Namespace:{}}}",
        text("kind"),
        text("apiGroup"),
        text("name"),
        text("namespace")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds::{cluster_role, role_binding};

    fn rule(verbs: &[&str], resource: &str) -> Value {
        json!({"verbs": verbs, "apiGroups": [""], "resources": [resource]})
    }

    #[test]
    fn roles_get_what_they_lack_and_lose_what_is_not_wanted() {
        let role = |rules: Value| json!({"metadata": {"name": "r"}, "rules": rules});
        let (get, both) = (role(json!([rule(&["get"], "pods")])), role(json!([rule(&["get", "list"], "pods")])));
        for (existing, wanted, removes, operation, rules) in [
            (None, &get, false, Operation::Create, json!([rule(&["get"], "pods")])),
            (Some(&both), &get, false, Operation::Nothing, both["rules"].clone()),
            (Some(&both), &get, true, Operation::Update, get["rules"].clone()),
            (Some(&get), &both, false, Operation::Update, json!([rule(&["get"], "pods"), rule(&["list"], "pods")])),
            (Some(&get), &get, true, Operation::Nothing, get["rules"].clone()),
        ] {
            let plan = plan(&cluster_role::ROW, existing, wanted, removes);
            assert_eq!((plan.operation, &plan.object["rules"]), (operation, &rules), "{existing:?} {wanted}");
        }
        let plan = plan(&cluster_role::ROW, Some(&get), &both, false);
        let text = "{Verbs:[list] APIGroups:[] Resources:[pods] ResourceNames:[] NonResourceURLs:[]}";
        assert_eq!(plan.differences, [("missing rules added", vec![text.to_owned()])]);
    }

    #[test]
    fn bindings_are_made_anew_for_another_role() {
        let binding = |role: &str, users: &[&str]| {
            let subjects: Vec<Value> = users.iter().map(|name| json!({"kind": "User", "name": name})).collect();
            json!({"metadata": {"name": "b"}, "roleRef": {"kind": "Role", "name": role}, "subjects": subjects})
        };
        let existing = binding("a", &["jane", "joe"]);
        for (wanted, removes, operation, count) in [
            (binding("b", &["jane"]), false, Operation::Recreate, 1),
            (binding("a", &["jane"]), false, Operation::Nothing, 2),
            (binding("a", &["jane"]), true, Operation::Update, 1),
            (binding("a", &["kate"]), false, Operation::Update, 3),
        ] {
            let plan = plan(&role_binding::ROW, Some(&existing), &wanted, removes);
            let subjects = plan.object["subjects"].as_array().map_or(0, Vec::len);
            assert_eq!((plan.operation, subjects), (operation, count), "{wanted}");
        }
    }

    #[test]
    fn whoever_opted_out_is_told_apart() {
        let existing = json!({"metadata": {"name": "r", "annotations": {AUTOUPDATE: "false"}}, "rules": []});
        let wanted = json!({"metadata": {"name": "r", "labels": {"a": "b"}}, "rules": [rule(&["get"], "pods")]});
        let plan = plan(&cluster_role::ROW, Some(&existing), &wanted, false);
        assert!(plan.protected && plan.operation == Operation::Update);
        assert_eq!(plan.object["metadata"]["labels"]["a"], "b");
    }
}
