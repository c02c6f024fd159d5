//! The rules, one module for each family of kinds. They are pure, and follow references by calling [`diagnose`].

mod access;
mod admission;
mod autoscaler;
mod batch;
mod conditions;
mod deletion;
mod disruption;
mod gateway;
mod ingress;
mod network_policy;
mod node;
mod pod;
mod pods;
mod service;
mod storage;
mod tls;
mod workload;

use crate::finding::Finding;
use crate::json::{is_deleting, text};
use crate::report::{ObjectRef, group_of};
use crate::view::{Lookup, View};
use serde_json::Value;

/// How long a controller may take to act on a new object, in seconds.
const CONTROLLER_TIMEOUT_S: i64 = 15;
/// The most objects that one diagnosis visits, which also bounds its recursion.
const VISITS_LIMIT: usize = 128;

/// Diagnoses an object of any kind.
pub fn diagnose(view: &View, object: &Value) -> Finding {
    let own = ObjectRef::of(object);
    if let Some(known) = view.findings.borrow().get(&own) {
        return known.clone();
    }
    let unknown = Finding::unknown("was not checked").about(own.clone());
    if view.findings.borrow().len() >= VISITS_LIMIT {
        view.skip(format!("related objects beyond the first {VISITS_LIMIT}"));
        return unknown;
    }
    view.findings.borrow_mut().insert(own.clone(), unknown);
    let finding = apply_rule(view, object).about(own.clone());
    view.findings.borrow_mut().insert(own, finding.clone());
    finding
}

fn apply_rule(view: &View, object: &Value) -> Finding {
    let rule: fn(&View, &Value) -> Finding = match (group_of(text(&object["apiVersion"])), text(&object["kind"])) {
        ("", "Pod") => pod::diagnose,
        _ if is_deleting(object) => deletion::diagnose,
        ("", "Node") => node::diagnose,
        ("", "Namespace") => deletion::active_namespace,
        ("", "Service") => service::diagnose,
        ("", "PersistentVolumeClaim") => storage::claim,
        ("", "PersistentVolume") => storage::volume,
        ("", "ResourceQuota") => admission::quota,
        ("", "Secret") if object["type"] == "kubernetes.io/tls" => tls::secret,
        ("", "ReplicationController") | ("apps", "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet") => {
            workload::diagnose
        }
        ("batch", "Job") => batch::job,
        ("batch", "CronJob") => batch::cron_job,
        ("autoscaling", "HorizontalPodAutoscaler") => autoscaler::diagnose,
        ("policy", "PodDisruptionBudget") => disruption::diagnose,
        ("networking.k8s.io", "Ingress") => ingress::diagnose,
        ("networking.k8s.io", "NetworkPolicy") => network_policy::diagnose,
        (gateway::GROUP, "Gateway") => gateway::gateway,
        (gateway::GROUP, "HTTPRoute" | "GRPCRoute" | "TLSRoute" | "TCPRoute" | "UDPRoute") => gateway::route,
        ("admissionregistration.k8s.io", "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration") => {
            admission::webhooks
        }
        ("apiregistration.k8s.io", "APIService") | ("apiextensions.k8s.io", "CustomResourceDefinition") => {
            admission::extension
        }
        ("rbac.authorization.k8s.io", "RoleBinding" | "ClusterRoleBinding") => access::binding,
        ("", "ConfigMap" | "Secret" | "ServiceAccount" | "LimitRange" | "PodTemplate")
        | ("rbac.authorization.k8s.io", "Role" | "ClusterRole")
        | ("scheduling.k8s.io", "PriorityClass") => |_, _| Finding::healthy("exists, and has no state that can fail"),
        _ => conditions::diagnose,
    };
    rule(view, object)
}

/// Follows a reference. Returns `summary` as the symptom if the object is missing or has a problem.
fn follow(view: &View, lookup: Lookup, summary: &str) -> Option<Finding> {
    match lookup {
        Lookup::Found(object) => {
            Some(diagnose(view, object)).filter(Finding::is_problem).map(|inner| Finding::through(summary, inner))
        }
        Lookup::Missing(object) => Some(Finding::missing(summary, object)),
        Lookup::Unknown => None,
    }
}
