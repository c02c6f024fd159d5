//! Matches a request against one RBAC rule.

use crate::authorize::Attributes;
use kubus_proto::policy_rule::PolicyRule;

/// The wildcard for verbs, groups, resources and paths.
const ALL: &str = "*";

fn contains(list: &[String], wanted: &str) -> bool {
    list.iter().any(|own| own == ALL || own == wanted)
}

/// Whether a rule allows a resource request.
pub fn allows(rule: &PolicyRule, wanted: &Attributes<'_>) -> bool {
    let named = rule.resource_names.is_empty() || rule.resource_names.iter().any(|name| name == wanted.name());
    named
        && contains(&rule.verbs, wanted.verb)
        && contains(&rule.api_groups, wanted.group)
        && rule.resources.iter().any(|own| resource_matches(own, wanted.resource, wanted.subresource))
}

/// Whether a rule allows a non-resource request.
pub fn allows_path(rule: &PolicyRule, verb: &str, path: &str) -> bool {
    contains(&rule.verbs, verb) && rule.non_resource_urls.iter().any(|own| path_matches(own, path))
}

fn resource_matches(own: &str, resource: &str, subresource: &str) -> bool {
    if own == ALL {
        return true;
    }
    match own.split_once('/') {
        None => subresource.is_empty() && own == resource,
        Some((plural, sub)) => !subresource.is_empty() && sub == subresource && (plural == ALL || plural == resource),
    }
}

fn path_matches(own: &str, path: &str) -> bool {
    own == ALL || own == path || own.strip_suffix('*').is_some_and(|prefix| path.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn rule(value: serde_json::Value) -> PolicyRule {
        serde_json::from_value(value).expect("a rule")
    }

    #[test]
    fn a_rule_allows_what_it_names() {
        let pods = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]});
        for (given, verb, group, resource, subresource, name, allowed) in [
            (pods.clone(), "get", "", "pods", "", "", true),
            (pods.clone(), "list", "", "pods", "", "", false),
            (pods.clone(), "get", "apps", "pods", "", "", false),
            (pods.clone(), "get", "", "pods", "log", "", false),
            (json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}), "get", "apps", "x", "status", "n", true),
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods/log"]}),
                "get",
                "",
                "pods",
                "log",
                "",
                true,
            ),
            (json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods/log"]}), "get", "", "pods", "", "", false),
            (
                json!({"verbs": ["update"], "apiGroups": ["apps"], "resources": ["*/scale"]}),
                "update",
                "apps",
                "deployments",
                "scale",
                "d",
                true,
            ),
            (
                json!({"verbs": ["update"], "apiGroups": ["apps"], "resources": ["*/scale"]}),
                "update",
                "apps",
                "deployments",
                "",
                "d",
                false,
            ),
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": ["a"]}),
                "get",
                "",
                "secrets",
                "",
                "a",
                true,
            ),
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": ["a"]}),
                "get",
                "",
                "secrets",
                "",
                "b",
                false,
            ),
            (
                json!({"verbs": ["*"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": ["a"]}),
                "create",
                "",
                "secrets",
                "",
                "",
                false,
            ),
            (json!({"verbs": ["*"], "nonResourceURLs": ["*"]}), "get", "", "pods", "", "", false),
        ] {
            let wanted = Attributes { verb, group, resource, subresource, name, ..Attributes::default() };
            assert_eq!(
                allows(&rule(given.clone()), &wanted),
                allowed,
                "{given} {verb} {resource}/{subresource} {name}"
            );
        }
    }

    #[test]
    fn paths_match_whole_or_to_a_star() {
        for (own, path, matches) in [
            ("/healthz", "/healthz", true),
            ("/healthz", "/healthz/etcd", false),
            ("/healthz/*", "/healthz/etcd", true),
            ("/api*", "/apis/apps", true),
            ("*", "/x", true),
            ("/version", "/", false),
        ] {
            assert_eq!(path_matches(own, path), matches, "{own} {path}");
        }
    }
}
