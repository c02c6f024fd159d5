//! The output of `describe`, one module per kind. The modules format objects that were already fetched.

mod access;
mod batch;
mod claim;
mod class;
mod config;
mod container;
mod deployment;
mod disruption_budget;
pub mod events;
mod generic;
mod ingress;
mod namespace;
mod network_policy;
mod node;
mod pod;
pub(crate) mod pod_template;
mod quota;
mod related;
mod replicas;
mod service;
#[cfg(test)]
mod tests;
mod volume;
mod workload;
mod writer;

pub(crate) use related::{replica_sets_of, revisions_of};
pub use writer::Description;
pub(crate) use writer::{selector_text, text};

use crate::context::{Context, Query};
use crate::error::Result;
use crate::selection::{CHUNK_SIZE, list_all};
use kubus_proto::kinds::{lease, pod as pod_kind};
use kubus_proto::{KindRow, Reason};
use serde_json::Value;

/// Kinds whose descriptions have no events.
const WITHOUT_EVENTS: [&str; 9] = [
    "Namespace",
    "Secret",
    "Role",
    "ClusterRole",
    "RoleBinding",
    "ClusterRoleBinding",
    "ResourceQuota",
    "LimitRange",
    "NetworkPolicy",
];

/// The description of an object, with what belongs to it read from the cluster.
pub async fn describe(row: &KindRow, object: &Value, show_events: bool, context: &Context) -> Result<String> {
    let mut out = Description::new(context);
    let done = match row.group {
        "" => describe_core(row.kind, object, &mut out, context).await?,
        group => describe_group(group, row.kind, object, &mut out, context).await?,
    };
    if !done {
        generic::describe(object, &mut out);
    }
    if show_events && !(done && WITHOUT_EVENTS.contains(&row.kind)) {
        events::describe(&related::events_of(object, context).await?, &mut out);
    }
    Ok(out.finish())
}

/// Describes an object of the core group; `false` where its kind has no description of its own.
async fn describe_core(kind: &str, object: &Value, out: &mut Description, context: &Context) -> Result<bool> {
    match kind {
        "Pod" => pod::describe(object, out),
        "ReplicationController" => replicas::describe(object, &related::pods_of(object, context).await?, out),
        "Node" => {
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            let lease = match context.get(&lease::ROW, "kube-node-lease", name).await {
                Ok(lease) => Some(lease),
                Err(error) if error.is(Reason::NotFound) || error.is(Reason::Forbidden) => None,
                Err(error) => return Err(error),
            };
            let query = Query::new().with("fieldSelector", format!("spec.nodeName={name}"));
            let pods = list_all(context, &pod_kind::ROW, "", query, CHUNK_SIZE).await?.items;
            node::describe(object, lease.as_ref(), &pods, out);
        }
        "Namespace" => {
            let (quotas, limits) = related::budgets_of(object, context).await?;
            namespace::describe(object, &quotas, &limits, out);
        }
        "ConfigMap" => config::describe_config_map(object, out),
        "Secret" => config::describe_secret(object, out),
        "Service" => service::describe(object, &related::slices_of(object, context).await?, out),
        "ServiceAccount" => access::describe_account(object, out),
        "ResourceQuota" => quota::describe_quota(object, out),
        "LimitRange" => quota::describe_limits(object, out),
        "PersistentVolumeClaim" => claim::describe(object, &related::users_of(object, context).await?, out),
        _ => return Ok(false),
    }
    Ok(true)
}

/// The same for the other groups.
async fn describe_group(
    group: &str,
    kind: &str,
    object: &Value,
    out: &mut Description,
    context: &Context,
) -> Result<bool> {
    match (group, kind) {
        ("apps", "Deployment") => deployment::describe(object, &replica_sets_of(object, context).await?, out),
        ("apps", "ReplicaSet") => replicas::describe(object, &related::pods_of(object, context).await?, out),
        ("apps", "StatefulSet") => {
            workload::describe_stateful_set(object, &related::pods_of(object, context).await?, out);
        }
        ("apps", "DaemonSet") => workload::describe_daemon_set(object, &related::pods_of(object, context).await?, out),
        ("batch", "Job") => batch::describe_job(object, out),
        ("batch", "CronJob") => batch::describe_cron_job(object, out),
        ("networking.k8s.io", "Ingress") => {
            ingress::describe(object, &related::backends_of(object, context).await?, out);
        }
        ("networking.k8s.io", "NetworkPolicy") => network_policy::describe(object, out),
        ("policy", "PodDisruptionBudget") => disruption_budget::describe(object, out),
        ("rbac.authorization.k8s.io", "Role" | "ClusterRole") => access::describe_role(object, out),
        ("rbac.authorization.k8s.io", "RoleBinding" | "ClusterRoleBinding") => access::describe_binding(object, out),
        ("scheduling.k8s.io", "PriorityClass") => class::describe_priority_class(object, out),
        ("storage.k8s.io", "StorageClass") => class::describe_storage_class(object, out),
        _ => return Ok(false),
    }
    Ok(true)
}
