//! Which permissions would let the holder of a namespace's kubeconfig out of that namespace.

use k8s_openapi::api::rbac::v1::{PolicyRule, Subject};
use kubus_proto::kinds::role;

/// Reading these gives credentials, or runs commands.
const SENSITIVE: [&str; 9] =
    ["*", "secrets", "pods/exec", "*/exec", "pods/attach", "*/attach", "nodes/proxy", "*/proxy", "pods/portforward"];
/// Writing these gives no access to anything else.
const HARMLESS: [&str; 4] = ["events", "leases", "tokenreviews", "subjectaccessreviews"];

/// Whether a rule leads out of `namespace` if a binding in `scope` grants it. A ClusterRoleBinding has an empty scope.
pub fn leads_out(rule: &PolicyRule, namespace: &str, scope: &str) -> bool {
    if scope == namespace { can_lift(rule) } else { !is_harmless(rule) }
}

fn has_any(list: Option<&Vec<String>>, wanted: &[&str]) -> bool {
    list.into_iter().flatten().any(|item| wanted.contains(&item.as_str()))
}

/// Whether a rule leads to no workload and no credentials.
pub fn is_harmless(rule: &PolicyRule) -> bool {
    let only_reads = rule.verbs.iter().all(|verb| ["get", "list", "watch"].contains(&verb.as_str()));
    let is_inert = rule.resources.iter().flatten().all(|resource| HARMLESS.contains(&resource.as_str()));
    is_inert || (only_reads && !has_any(rule.resources.as_ref(), &SENSITIVE))
}

/// Whether a rule that is bound in a namespace can change that namespace's labels, or grant a role that can.
pub fn can_lift(rule: &PolicyRule) -> bool {
    let allows = |group: &str, resources: &[&str], verbs: &[&str]| {
        has_any(rule.api_groups.as_ref(), &["*", group])
            && has_any(rule.resources.as_ref(), resources)
            && has_any(Some(&rule.verbs), verbs)
    };
    let namespaces = ["*", "namespaces", "namespaces/status", "namespaces/finalize", "*/status", "*/finalize"];
    allows("", &namespaces, &["*", "update", "patch"])
        || allows(role::ROW.group, &["*", "roles", "clusterroles"], &["*", "bind", "escalate"])
}

/// Whether a subject of a binding in `scope` names service accounts of `namespace`.
pub fn is_account_of(namespace: &str, subject: &Subject, scope: &str) -> bool {
    match subject.kind.as_str() {
        "ServiceAccount" => subject.namespace.as_deref().filter(|own| !own.is_empty()).unwrap_or(scope) == namespace,
        "User" => subject.name.starts_with(&format!("system:serviceaccount:{namespace}:")),
        _ => subject.name == "system:serviceaccounts" || subject.name == format!("system:serviceaccounts:{namespace}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rules_are_classified_by_what_they_lead_to() {
        for (group, resource, verb, expected) in [
            ("", "pods", "list", (true, false)),
            ("coordination.k8s.io", "leases", "update", (true, false)),
            ("", "secrets", "get", (false, false)),
            ("", "pods/exec", "get", (false, false)),
            ("apps", "deployments", "create", (false, false)),
            ("rbac.authorization.k8s.io", "roles", "create", (false, false)),
            ("rbac.authorization.k8s.io", "clusterroles", "bind", (false, true)),
            ("", "namespaces", "patch", (false, true)),
            ("*", "*", "*", (false, true)),
        ] {
            let rule = json!({"apiGroups": [group], "resources": [resource], "verbs": [verb]});
            let rule: PolicyRule = serde_json::from_value(rule).expect("a rule");
            assert_eq!((is_harmless(&rule), can_lift(&rule)), expected, "{verb} {resource}");
        }
    }
}
