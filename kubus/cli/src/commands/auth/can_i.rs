//! `kubus auth can-i`: checks one permission of the current or impersonated user, or lists all of them.

use super::review;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::printer::tabwriter::TabWriter;
use clap::Args;
use kubus_proto::kinds::review as kinds;
use kubus_proto::policy_rule::{PolicyRule, break_down, compact};
use serde_json::{Value, json};

/// Known verbs for resources.
const VERBS: [&str; 16] = [
    "get",
    "list",
    "watch",
    "create",
    "update",
    "patch",
    "delete",
    "deletecollection",
    "use",
    "bind",
    "impersonate",
    "*",
    "approve",
    "sign",
    "escalate",
    "attest",
];
/// Known verbs for non-resource URLs.
const PATH_VERBS: [&str; 8] = ["get", "put", "post", "head", "options", "delete", "patch", "*"];
/// Resources that exist only for authorization and have no objects.
const NAMES_ALONE: [&str; 2] = ["users", "groups"];

/// Check whether a user is authorized to perform an action
#[derive(Args, Clone, Debug)]
pub(super) struct CanIArgs {
    /// VERB TYPE, VERB TYPE/NAME or VERB /PATH
    #[arg(value_name = "VERB TYPE")]
    words: Vec<String>,
    /// Check the action in all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// List all allowed actions
    #[arg(long)]
    list: bool,
    /// With --list: omit the header row
    #[arg(long)]
    no_headers: bool,
    /// Print nothing; exit with 0 if the action is allowed and 1 if not
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Subresource to check, e.g. log or scale
    #[arg(long, value_name = "NAME", default_value = "")]
    subresource: String,
}

/// Runs the command; the exit code is 1 if the action is denied.
pub(super) async fn run(args: CanIArgs, context: &Context) -> Result<()> {
    if args.list {
        return list(&args, context).await;
    }
    let [verb, wanted] = args.words.as_slice() else {
        fail!(
            "you must specify two arguments: verb resource or verb resource/resourceName.\nSee 'kubus auth can-i -h' \
             for help and examples."
        );
    };
    let spec = if wanted.starts_with('/') {
        if !args.subresource.is_empty() {
            fail!("--subresource can not be used with NonResourceURL");
        }
        warn_of_verb(verb, &PATH_VERBS, context);
        json!({"nonResourceAttributes": {"verb": verb, "path": wanted}})
    } else {
        json!({"resourceAttributes": attributes(verb, wanted, &args, context).await?})
    };
    if args.no_headers {
        fail!("--no-headers cannot be set without --list specified");
    }
    let status = review(&kinds::SELF_ACCESS, spec, context).await?["status"].take();
    let allowed = status["allowed"] == true;
    if !args.quiet {
        let why = ["reason", "evaluationError"].map(|key| status[key].as_str().unwrap_or_default());
        let why: String = why.iter().filter(|text| !text.is_empty()).map(|text| format!(" - {text}")).collect();
        context.console.line(&if allowed { "yes".to_owned() } else { format!("no{why}") });
    }
    if allowed { Ok(()) } else { Err(CliError::Exit(1)) }
}

fn warn(text: &str, context: &Context) {
    context.console.error_line(&format!("Warning: {text}\n"));
}

fn warn_of_verb(verb: &str, known: &[&str], context: &Context) {
    if !known.contains(&verb) {
        warn(&format!("verb '{verb}' is not a known verb"), context);
    }
}

async fn attributes(verb: &str, wanted: &str, args: &CanIArgs, context: &Context) -> Result<Value> {
    let (resource, name) = wanted.split_once('/').unwrap_or((wanted, ""));
    let row = if resource == "*" { None } else { context.kinds.by_name(resource, context).await? };
    let (plural, group) = row.map_or((resource, ""), |row| (row.plural, row.group));
    if row.is_none() && resource != "*" && !NAMES_ALONE.contains(&resource) {
        let (head, tail) = resource.split_once('.').unwrap_or((resource, ""));
        let group = if tail.is_empty() { String::new() } else { format!(" in group '{tail}'") };
        warn(&format!("the server doesn't have a resource type '{head}'{group}"), context);
    }
    if !args.all_namespaces {
        if row.is_some_and(|row| !row.namespaced) {
            let group = if group.is_empty() { String::new() } else { format!(" in group '{group}'") };
            warn(&format!("resource '{plural}' is not namespace scoped{group}"), context);
        }
        warn_of_verb(verb, &VERBS, context);
    }
    let namespace = if args.all_namespaces { "" } else { context.namespace() };
    Ok(json!({
        "verb": verb, "group": group, "resource": plural, "subresource": args.subresource, "name": name,
        "namespace": namespace,
    }))
}

async fn list(args: &CanIArgs, context: &Context) -> Result<()> {
    if !args.words.is_empty() {
        fail!("list option must be specified with no arguments");
    }
    if args.quiet || args.all_namespaces || !args.subresource.is_empty() {
        fail!("list option can't be specified with neither quiet, all-namespaces nor subresource options");
    }
    let response = review(&kinds::SELF_RULES, json!({"namespace": context.namespace()}), context).await?;
    let status = &response["status"];
    if status["incomplete"] == true {
        let why = status["evaluationError"].as_str().unwrap_or_default();
        context.console.error_line(&format!("Warning: the list may be incomplete: {why}"));
    }
    let lists = [&status["resourceRules"], &status["nonResourceRules"]];
    let rules = lists.into_iter().flat_map(|list| list.as_array().into_iter().flatten());
    let rules: Vec<PolicyRule> = rules.filter_map(|rule| serde_json::from_value(rule.clone()).ok()).collect();
    context.console.print(&table(&rules, !args.no_headers));
    Ok(())
}

/// The rules as kubectl lists them: one row for each resource and for each path with its verb.
fn table(rules: &[PolicyRule], headers: bool) -> String {
    let mut rules = compact(rules.iter().flat_map(break_down).collect());
    let list = |texts: &[String]| format!("[{}]", texts.join(" "));
    // Sort as kubectl does, by the rules' Go string form.
    rules.sort_by_key(|rule| {
        [&rule.verbs, &rule.api_groups, &rule.resources, &rule.resource_names, &rule.non_resource_urls].map(|l| list(l))
    });
    let mut table = TabWriter::for_tables();
    if headers {
        table.write("Resources\tNon-Resource URLs\tResource Names\tVerbs\n");
    }
    for rule in &rules {
        let resource = rule.resources.first().map(|resource| qualified(resource, rule.api_groups.first()));
        let (paths, names) = (list(&rule.non_resource_urls), list(&rule.resource_names));
        table.write(&format!("{}\t{paths}\t{names}\t{}\n", resource.unwrap_or_default(), list(&rule.verbs)));
    }
    table.flush()
}

/// `deployments.apps/scale`
fn qualified(resource: &str, group: Option<&String>) -> String {
    let (plural, part) =
        resource.split_once('/').map_or((resource, String::new()), |(p, part)| (p, format!("/{part}")));
    kubus_proto::status::qualified(plural, group.map_or("", String::as_str)) + &part
}
