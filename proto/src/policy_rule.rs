//! RBAC policy rules: their stored and printed forms, and which rules cover which.
//! <https://kubernetes.io/docs/reference/access-authn-authz/rbac/#role-and-clusterrole>

use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A stored rule. Omitted lists are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyRule {
    /// Verbs.
    #[serde(deserialize_with = "nullable")]
    pub verbs: Vec<String>,
    /// API groups.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub api_groups: Vec<String>,
    /// `plural`, `plural/subresource`, `*/subresource` or `*`.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// Names; none means every name.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    /// Paths; a trailing `*` matches any suffix.
    #[serde(rename = "nonResourceURLs", deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub non_resource_urls: Vec<String>,
}

fn nullable<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::<Vec<String>>::deserialize(deserializer)?.unwrap_or_default())
}

/// Formats strings like Go's `%q` on a slice.
pub fn quoted(list: &[String]) -> String {
    let quoted: Vec<String> = list.iter().map(|text| format!("{text:?}")).collect();
    format!("[{}]", quoted.join(" "))
}

impl fmt::Display for PolicyRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            ("APIGroups", &self.api_groups),
            ("Resources", &self.resources),
            ("NonResourceURLs", &self.non_resource_urls),
            ("ResourceNames", &self.resource_names),
            ("Verbs", &self.verbs),
        ];
        let given = parts.iter().filter(|(_, list)| !list.is_empty());
        let texts: Vec<String> = given.map(|(name, list)| format!("{name}:{}", quoted(list))).collect();
        write!(f, "{{{}}}", texts.join(", "))
    }
}

/// The parts of `granted` that `held` does not cover, each with one verb, group, resource and name.
pub fn missing(held: &[&PolicyRule], granted: &[PolicyRule]) -> Vec<PolicyRule> {
    let parts = granted.iter().flat_map(break_down);
    parts.filter(|part| !held.iter().any(|rule| covers(rule, part))).collect()
}

/// Splits a rule into rules with one value in each list.
pub fn break_down(rule: &PolicyRule) -> Vec<PolicyRule> {
    let one = |text: &String| vec![text.clone()];
    let mut parts = Vec::new();
    for group in &rule.api_groups {
        for resource in &rule.resources {
            for verb in &rule.verbs {
                let part = PolicyRule {
                    verbs: one(verb),
                    api_groups: one(group),
                    resources: one(resource),
                    ..PolicyRule::default()
                };
                if rule.resource_names.is_empty() {
                    parts.push(part);
                } else {
                    let names = rule.resource_names.iter();
                    parts.extend(names.map(|name| PolicyRule { resource_names: one(name), ..part.clone() }));
                }
            }
        }
    }
    for url in &rule.non_resource_urls {
        let verbs = rule.verbs.iter();
        parts.extend(verbs.map(|verb| PolicyRule {
            verbs: one(verb),
            non_resource_urls: one(url),
            ..PolicyRule::default()
        }));
    }
    parts
}

/// Whether `held` allows everything that `part` does.
fn covers(held: &PolicyRule, part: &PolicyRule) -> bool {
    let all = |own: &[String], wanted: &[String]| {
        own.iter().any(|text| text == "*") || wanted.iter().all(|text| own.contains(text))
    };
    let resources = |own: &[String], wanted: &[String]| {
        wanted.iter().all(|wanted| {
            let any = wanted.split_once('/').map(|(_, sub)| format!("*/{sub}"));
            own.iter().any(|own| own == "*" || own == wanted || any.as_ref() == Some(own))
        })
    };
    let names = held.resource_names.is_empty()
        || (!part.resource_names.is_empty()
            && part.resource_names.iter().all(|name| held.resource_names.contains(name)));
    let url = |wanted: &String| {
        let prefix = |own: &String| own.strip_suffix('*').is_some_and(|prefix| wanted.starts_with(prefix));
        held.non_resource_urls.iter().any(|own| own == wanted || prefix(own))
    };
    all(&held.verbs, &part.verbs)
        && all(&held.api_groups, &part.api_groups)
        && resources(&held.resources, &part.resources)
        && names
        && part.non_resource_urls.iter().all(url)
}

/// Groups, resources and names of a rule.
type Simple = (Vec<String>, Vec<String>, Vec<String>);

/// Merges resource rules that differ only in their verbs.
pub fn compact(rules: Vec<PolicyRule>) -> Vec<PolicyRule> {
    let mut simple: BTreeMap<Simple, PolicyRule> = BTreeMap::new();
    let mut others = Vec::new();
    for rule in rules {
        if !rule.non_resource_urls.is_empty() {
            others.push(rule);
            continue;
        }
        let key = (rule.api_groups.clone(), rule.resources.clone(), rule.resource_names.clone());
        match simple.get_mut(&key) {
            Some(known) => {
                for verb in rule.verbs {
                    if !known.verbs.contains(&verb) {
                        known.verbs.push(verb);
                    }
                }
            }
            None => {
                simple.insert(key, rule);
            }
        }
    }
    others.extend(simple.into_values());
    others
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn rules(value: Value) -> Vec<PolicyRule> {
        serde_json::from_value(value).expect("rules")
    }

    #[test]
    fn nobody_grants_what_it_does_not_hold() {
        let pods = |verbs: Value| json!({"verbs": verbs, "apiGroups": [""], "resources": ["pods"]});
        for (held, granted, covered) in [
            (json!([]), json!([pods(json!(["get"]))]), false),
            (json!([]), json!([]), true),
            (json!([pods(json!(["get", "list"]))]), json!([pods(json!(["get"]))]), true),
            (json!([pods(json!(["get"]))]), json!([pods(json!(["get", "list"]))]), false),
            (json!([pods(json!(["get"])), pods(json!(["list"]))]), json!([pods(json!(["get", "list"]))]), true),
            (json!([pods(json!(["get"]))]), json!([pods(json!(["*"]))]), false),
            (json!([pods(json!(["*"]))]), json!([pods(json!(["*"]))]), true),
            (
                json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]),
                json!([{"verbs": ["get"], "apiGroups": ["a"], "resources": ["b/c"], "resourceNames": ["x"]}]),
                true,
            ),
            (
                json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "resourceNames": ["x"]}]),
                json!([pods(json!(["get"]))]),
                false,
            ),
            (
                json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["*/scale"]}]),
                json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["replicationcontrollers/scale"]}]),
                true,
            ),
            (
                json!([{"verbs": ["get"], "nonResourceURLs": ["/api*"]}]),
                json!([{"verbs": ["get"], "nonResourceURLs": ["/apis"]}]),
                true,
            ),
            (
                json!([{"verbs": ["get"], "nonResourceURLs": ["/api"]}]),
                json!([{"verbs": ["get"], "nonResourceURLs": ["/api*"]}]),
                false,
            ),
            (
                json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]),
                json!([{"verbs": ["get"], "nonResourceURLs": ["/api"]}]),
                false,
            ),
        ] {
            let (own, wanted) = (rules(held.clone()), rules(granted.clone()));
            let own: Vec<&PolicyRule> = own.iter().collect();
            assert_eq!(missing(&own, &wanted).is_empty(), covered, "{held} {granted}");
        }
    }

    #[test]
    fn a_rule_is_written_as_kubernetes_writes_it() {
        let rule = json!({"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods"], "resourceNames": null});
        let rule: PolicyRule = serde_json::from_value(rule).expect("a rule");
        assert_eq!(rule.to_string(), r#"{APIGroups:[""], Resources:["pods"], Verbs:["get" "list"]}"#);
    }
}
