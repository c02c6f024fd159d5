//! Warnings about an object whose present state looks fine: it keeps crashing, or something is running out.
//!
//! They apply only to the object that was asked about, after its other rules. So a warning never hides a failure, and is
//! never taken for the cause of one.

mod restarts;
mod space;

use super::{autoscaler, batch, gateway, tls, workload};
use crate::finding::Finding;
use crate::object::Object;
use crate::report::group_of;
use crate::typed::{Autoscaler, Claim, Job, Pod};
use crate::view::View;
use crate::workload::Workload;
use kubus_proto::internal::json::text;

/// The object's warning, or else its `present` finding with the measurements as evidence.
pub fn add(view: &View, object: &Object, present: Finding) -> Finding {
    if present.is_problem() || object.is_deleting() {
        return present;
    }
    match view.optional(|| examine(view, object)) {
        Some(warning) if warning.is_problem() => warning.about(object.reference()),
        Some(measured) => present.evidence(measured.evidence),
        None => present,
    }
}

fn examine(view: &View, object: &Object) -> Option<Finding> {
    match (group_of(text(&object.json["apiVersion"])), object.kind()) {
        ("", "PersistentVolumeClaim") => space::of_claim(view, Claim::of(object)?),
        ("", "Node") => space::of_node(view, object),
        ("", "Secret") => tls::expiring(view, object),
        ("networking.k8s.io", "Ingress") | (gateway::GROUP, "Gateway" | "ListenerSet") => {
            tls::expiring_in(view, object)
        }
        ("autoscaling", _) => autoscaler::at_maximum(view, Autoscaler::of(object)?),
        ("batch", "Job") => batch::runs_long(view, Job::of(object)?),
        ("batch", "CronJob") => batch::has_long_run(view, object),
        ("", "Pod") => of_pods(view, &[Pod::of(object).filter(|pod| !pod.is_finished())?], (1, 1)),
        ("" | "apps", _) => {
            let workload = Workload::of(object)?;
            of_pods(view, &workload::own_pods(view, &workload, false)?, (workload.ready, workload.wanted))
        }
        _ => None,
    }
}

fn of_pods(view: &View, pods: &[Pod], readiness: (i32, i32)) -> Option<Finding> {
    space::full_claim(view, pods).or_else(|| restarts::of_pods(view, pods, readiness))
}
