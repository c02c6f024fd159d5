//! `kubus create role|clusterrole NAME --verb=VERB --resource=RESOURCE`.

use super::match_labels;
use crate::context::Context;
use crate::error::Result;
use crate::{fail, resource_args};
use clap::Args;
use kubus_proto::policy_rule::PolicyRule;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Verbs that are known for resources.
const VERBS: [&str; 14] = [
    "*",
    "get",
    "delete",
    "list",
    "create",
    "update",
    "patch",
    "watch",
    "proxy",
    "deletecollection",
    "use",
    "bind",
    "escalate",
    "impersonate",
];
/// Verbs that mean something for a few resources only.
const SPECIAL_VERBS: [(&str, &[&str]); 4] = [
    ("use", &["podsecuritypolicies.policy"]),
    ("bind", &["roles.rbac.authorization.k8s.io", "clusterroles.rbac.authorization.k8s.io"]),
    ("escalate", &["roles.rbac.authorization.k8s.io", "clusterroles.rbac.authorization.k8s.io"]),
    ("impersonate", &["users", "serviceaccounts", "groups", "userextras.authentication.k8s.io"]),
];

/// Flags of `create role`.
#[derive(Args, Clone, Debug)]
pub(super) struct RoleArgs {
    /// Name of the role
    name: String,
    /// Verbs to allow, e.g. get,list,watch
    #[arg(long, value_name = "VERB", value_delimiter = ',')]
    verb: Vec<String>,
    /// Resources that the verbs apply to
    #[arg(long, value_name = "RESOURCE[.GROUP][/SUBRESOURCE]", value_delimiter = ',')]
    resource: Vec<String>,
    /// Restrict the rule to objects with this name; may be repeated
    #[arg(long, value_name = "NAME")]
    resource_name: Vec<String>,
}

/// Flags of `create clusterrole`.
#[derive(Args, Clone, Debug)]
pub(super) struct ClusterRoleArgs {
    #[command(flatten)]
    role: RoleArgs,
    /// Non-resource URL to allow, e.g. /logs/*
    #[arg(long = "non-resource-url", value_name = "PATH", value_delimiter = ',')]
    paths: Vec<String>,
    /// Label selector of the ClusterRoles to aggregate
    #[arg(long, value_name = "KEY=VALUE,...")]
    aggregation_rule: Option<String>,
}

/// The role.
pub(super) async fn role(args: &RoleArgs, context: &Context) -> Result<Value> {
    if args.verb.is_empty() {
        fail!("at least one verb must be specified");
    }
    if args.resource.is_empty() {
        fail!("at least one resource must be specified");
    }
    let rules = rules(args, &VERBS, context).await?;
    Ok(object("Role", &args.name, json!(rules)))
}

/// The cluster role.
pub(super) async fn cluster_role(args: &ClusterRoleArgs, context: &Context) -> Result<Value> {
    let role = &args.role;
    let given = [&role.verb, &role.resource, &role.resource_name, &args.paths].iter().any(|list| !list.is_empty());
    if let Some(labels) = &args.aggregation_rule {
        if given {
            fail!("aggregation rule must be specified without nonResourceURLs, verbs, resources or resourceNames");
        }
        let mut object = object("ClusterRole", &role.name, Value::Null);
        object["aggregationRule"] = json!({"clusterRoleSelectors": [match_labels(labels)?]});
        return Ok(object);
    }
    if role.verb.is_empty() {
        fail!("at least one verb must be specified");
    }
    if role.resource.is_empty() && args.paths.is_empty() {
        fail!("one of resource or nonResourceURL must be specified");
    }
    if role.resource.is_empty() && !role.resource_name.is_empty() {
        fail!("resource must be specified if resourceName specified");
    }
    if let Some(path) = args.paths.iter().find(|path| *path != "*" && !path.starts_with('/')) {
        fail!("nonResourceURL should start with /: {path}");
    }
    let known = if args.paths.is_empty() {
        &VERBS[..]
    } else {
        &["*", "get", "post", "put", "delete", "patch", "head", "options"]
    };
    let mut rules = rules(role, known, context).await?;
    if !args.paths.is_empty() {
        rules.push(PolicyRule {
            verbs: without_repeats(&role.verb),
            non_resource_urls: args.paths.clone(),
            ..PolicyRule::default()
        });
    }
    Ok(object("ClusterRole", &role.name, json!(rules)))
}

fn object(kind: &str, name: &str, rules: Value) -> Value {
    json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "rules": rules})
}

fn without_repeats(words: &[String]) -> Vec<String> {
    if words.iter().any(|word| word == "*") {
        return vec!["*".to_owned()];
    }
    let mut all: Vec<String> = Vec::new();
    for word in words {
        if !all.contains(word) {
            all.push(word.clone());
        }
    }
    all
}

/// One rule for each API group.
async fn rules(args: &RoleArgs, known_verbs: &[&str], context: &Context) -> Result<Vec<PolicyRule>> {
    let verbs = without_repeats(&args.verb);
    for verb in verbs.iter().filter(|verb| !known_verbs.contains(&verb.as_str())) {
        context.console.error_line(&format!("Warning: '{verb}' is not a standard resource verb"));
    }
    let mut groups: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let all = args.resource.iter().find(|resource| *resource == "*").map(std::slice::from_ref);
    for text in all.unwrap_or(&args.resource) {
        let (group, resource) = named(text, &verbs, context).await?;
        let resources = groups.entry(group).or_default();
        if !resources.contains(&resource) {
            resources.push(resource);
        }
    }
    let names = without_repeats(&args.resource_name);
    let rule = |(group, resources)| PolicyRule {
        verbs: verbs.clone(),
        api_groups: vec![group],
        resources,
        resource_names: names.clone(),
        ..PolicyRule::default()
    };
    Ok(groups.into_iter().map(rule).collect())
}

/// Resolves an argument such as `rs.apps/scale` to its group and resource.
async fn named(text: &str, verbs: &[String], context: &Context) -> Result<(String, String)> {
    let (name, part) = text.split_once('/').unwrap_or((text, ""));
    if name.is_empty() || name.starts_with('.') {
        fail!("resource must be specified if apiGroup/subresource specified");
    }
    let (mut plural, mut group) = name.split_once('.').unwrap_or((name, ""));
    let special: Vec<_> = SPECIAL_VERBS.iter().filter(|(verb, _)| verbs.iter().any(|own| own == verb)).collect();
    let is_special = |full: &str| special.iter().any(|(_, resources)| resources.contains(&full));
    if plural != "*" && !is_special(name) {
        let row = resource_args::row(name, context).await?;
        (plural, group) = (row.plural, row.group);
    }
    let full = kubus_proto::status::qualified(plural, group);
    if let Some((verb, _)) = special.iter().find(|(_, resources)| plural != "*" && !resources.contains(&full.as_str()))
    {
        fail!("can not perform '{verb}' on '{plural}' in group '{group}'");
    }
    let part = if part.is_empty() { String::new() } else { format!("/{part}") };
    Ok((group.to_owned(), format!("{plural}{part}")))
}
