//! Blames a service account for the requests of its pod that authorization denies.

use crate::finding::Finding;
use crate::report::ObjectRef;
use crate::text::{enumerate, quoted};
use crate::typed::Pod;
use crate::view::{SERVICE_ACCOUNT, View};
use kubus_proto::status::qualified;
use kubus_telemetry::internal::Denial;

/// How recent a repeated denial must be to make a ready pod unhealthy, in seconds. Informers retry more often.
const RECENT_S: i64 = 120;

/// The problem of a ready pod that keeps sending denied requests. A single one is often a test for a feature.
pub fn of_ready(view: &View, pod: Pod) -> Option<Finding> {
    let mut denials = view.denials(pod);
    denials.retain(|denial| denial.is_repeated && view.age(Some(denial.last_seen)) < RECENT_S);
    blame(pod, &denials, "is ready, but the API server keeps denying its requests")
}

/// The cause of a pod's `symptom`, if any of its recent requests was denied.
pub fn of_failing(view: &View, pod: Pod, symptom: &str) -> Option<Finding> {
    blame(pod, &view.denials(pod), &format!("{symptom}; the API server denies its requests"))
}

fn resource(denial: &Denial) -> String {
    let resource = qualified(&denial.resource, &denial.group);
    if denial.subresource.is_empty() { resource } else { format!("{resource}/{}", denial.subresource) }
}

fn blame(pod: Pod, denials: &[Denial], summary: &str) -> Option<Finding> {
    let first = denials.iter().min_by_key(|denial| (!denial.is_repeated, resource(denial), &denial.verb))?;
    let name = pod.spec.service_account_name.as_deref().unwrap_or("default");
    let account = ObjectRef::new(SERVICE_ACCOUNT, pod.namespace(), name);
    let describe = |denial: &Denial| match denial.namespace.as_str() {
        "" => format!("{} {} at the cluster scope", denial.verb, resource(denial)),
        namespace => format!("{} {} in {namespace}", denial.verb, resource(denial)),
    };
    let mut requests: Vec<String> = denials.iter().map(describe).collect();
    requests.sort();
    let (kind, scope) = match first.namespace.as_str() {
        "" => ("ClusterRoleBinding", pod.namespace()),
        namespace => ("RoleBinding", namespace),
    };
    let user = quoted(&format!("system:serviceaccount:{}:{name}", pod.namespace()));
    // The pod chose the requests, so the next command does not grant them.
    let next = format!("kubus auth can-i --list --as={user} -n {}", quoted(scope));
    let finding =
        Finding::unhealthy("Forbidden", summary).caused_by(account, &format!("may not {}", enumerate(&requests)));
    Some(
        finding
            .evidence([format!("if the application needs this, give {name} a role that allows it, with a {kind}")])
            .next(next),
    )
}
