//! Keeps the holder of a kubeconfig for one namespace off the hosts.
//!
//! Whoever may create a pod may mount the host, unless Pod Security forbids it. That is not enough if the holder can
//! change the namespace's labels, enter a privileged pod that already runs, or use a more powerful service account.

use crate::context::{Context, PatchKind, Query, Target};
use crate::error::{CliError, Result};
use crate::fail;
use k8s_openapi::api::rbac::v1::{PolicyRule, RoleBinding};
use kubus_proto::json::{items, text};
use kubus_proto::kinds::{
    cluster_role, cluster_role_binding, cron_job, daemon_set, deployment, job, namespace, pod, replica_set,
    replication_controller, role, role_binding, stateful_set,
};
use kubus_proto::{CONFINED_LABEL, ENFORCE_LABEL, KindRow};
use kubus_validation::admission::confinement::{can_lift, is_account_of, is_harmless, leads_out};
use kubus_validation::admission::pod_security;
use serde::Deserialize;
use serde_json::{Value, json};

const WARN: &str = "pod-security.kubernetes.io/warn";
const LEVEL: &str = "baseline";
/// How many obstacles an error names.
const NAMED_LIMIT: usize = 10;
/// The kinds that are pods or create them.
static WORKLOADS: [&KindRow; 8] = [
    &deployment::ROW,
    &stateful_set::ROW,
    &daemon_set::ROW,
    &cron_job::ROW,
    &job::ROW,
    &replica_set::ROW,
    &replication_controller::ROW,
    &pod::ROW,
];

/// Enforces `baseline` in the namespace `name` if `role` needs that, and fails if it would not confine the holder.
pub(super) async fn confine(name: &str, role: &Value, context: &Context) -> Result<()> {
    let rules = rules_of(role)?;
    // The rules of an aggregated role may be yet to come.
    if !rules.is_empty() && rules.iter().all(is_harmless) {
        return Ok(());
    }
    let object = context.get(&namespace::ROW, "", name).await?;
    let labels = &object["metadata"]["labels"];
    let mut obstacles = Vec::new();
    if name == "kube-system" {
        obstacles.push("its Secrets have the cluster's own credentials".to_owned());
    }
    if labels[ENFORCE_LABEL] == "privileged" {
        obstacles.push(format!("it has the label {ENFORCE_LABEL}=privileged"));
    }
    if pod_security::enforces_weaker_version(&object) {
        obstacles.push(format!("its label {ENFORCE_LABEL}-version turns checks off; remove it"));
    }
    if rules.iter().any(can_lift) {
        obstacles.push(format!("the role {} can remove its Pod Security level; use admin or edit", name_of(role)));
    }
    obstacles.extend(privileged_workloads(name, context).await?);
    obstacles.extend(powerful_accounts(name, context).await?);
    if !obstacles.is_empty() {
        let named: Vec<&str> = obstacles.iter().take(NAMED_LIMIT).map(String::as_str).collect();
        let more = if obstacles.len() > NAMED_LIMIT { "\n  and more" } else { "" };
        fail!(
            "a kubeconfig for the namespace {name} could give its holder the hosts, so nothing was changed:\n  {}{more}\n\
             Change that, or use another namespace. If you trust the holder as an administrator, add --allow-host-access",
            named.join("\n  ")
        );
    }
    let mut patch = json!({"metadata": {"labels": {CONFINED_LABEL: "true"}}});
    if labels[ENFORCE_LABEL].is_null() {
        patch["metadata"]["labels"][ENFORCE_LABEL] = json!(LEVEL);
        // Without `warn`, a Deployment would be accepted without a word, and get no pods.
        patch["metadata"]["labels"][WARN] = json!(labels[WARN].as_str().unwrap_or(LEVEL));
    }
    if labels[ENFORCE_LABEL].is_null() || labels[CONFINED_LABEL] != "true" {
        context.patch(&Target::of(&namespace::ROW, "", name), PatchKind::Merge, &patch, Query::new()).await?;
    }
    if labels[ENFORCE_LABEL].is_null() {
        context.console.error_line(&format!(
            "The namespace {name} now enforces the Pod Security level {LEVEL}, which its present workloads meet."
        ));
    }
    Ok(())
}

fn name_of(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

fn decode<'a, T: Deserialize<'a>>(value: &'a Value) -> Result<T> {
    T::deserialize(value).map_err(|error| CliError::message(format!("cannot decode a role or binding: {error}")))
}

fn rules_of(role: &Value) -> Result<Vec<PolicyRule>> {
    items(&role["rules"]).map(decode).collect()
}

/// The holder could enter their pods, and the level would refuse their next ones.
async fn privileged_workloads(namespace: &str, context: &Context) -> Result<Vec<String>> {
    let warning = json!({"metadata": {"labels": {WARN: LEVEL}}});
    let mut found = Vec::new();
    for row in WORKLOADS {
        let list = context.list(row, namespace, Query::new()).await?;
        for workload in items(&list["items"]).filter(|workload| !is_over(row, workload)) {
            let violations = pod_security::check(row, workload, &warning).map_err(CliError::Api)?;
            found.extend(
                violations.iter().map(|violation| format!("{}/{} {violation}", row.singular, name_of(workload))),
            );
        }
    }
    Ok(found)
}

/// Whether it has finished, or is an earlier revision of a Deployment.
fn is_over(row: &KindRow, workload: &Value) -> bool {
    match row.plural {
        "pods" => ["Succeeded", "Failed"].contains(&text(&workload["status"]["phase"])),
        "jobs" => workload["status"]["completionTime"].is_string(),
        "replicasets" => workload["spec"]["replicas"] == 0 && workload["metadata"]["ownerReferences"].is_array(),
        _ => false,
    }
}

/// The holder can act as any service account of the namespace.
async fn powerful_accounts(namespace: &str, context: &Context) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for row in [&cluster_role_binding::ROW, &role_binding::ROW] {
        let list = context.list(row, "", Query::new()).await?;
        for object in items(&list["items"]) {
            // Both kinds have these fields.
            let binding: RoleBinding = decode(&json!({"roleRef": object["roleRef"], "subjects": object["subjects"]}))?;
            let scope = text(&object["metadata"]["namespace"]);
            let mut subjects = binding.subjects.iter().flatten();
            let Some(subject) = subjects.find(|subject| is_account_of(namespace, subject, scope)) else { continue };
            let role_row = if binding.role_ref.kind == role::ROW.kind { &role::ROW } else { &cluster_role::ROW };
            let role_scope = if role_row.namespaced { scope } else { "" };
            let rules = match context.get(role_row, role_scope, &binding.role_ref.name).await {
                Ok(role) => rules_of(&role)?,
                Err(CliError::Api(error)) if error.reason == kubus_proto::Reason::NotFound => continue,
                Err(error) => return Err(error),
            };
            if rules.iter().any(|rule| leads_out(rule, namespace, scope)) {
                let place = if scope.is_empty() { String::new() } else { format!(" in {scope}") };
                found.push(format!(
                    "{}/{}{place} gives its service account {} the role {}",
                    row.singular,
                    name_of(object),
                    subject.name,
                    binding.role_ref.name
                ));
            }
        }
    }
    Ok(found)
}
