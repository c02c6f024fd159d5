//! Runs the controllers' plans for one object, and for what they create from it, except pods.

use kubus_client::watch::Event;
use kubus_controllers::controller::Observation;
use kubus_controllers::informer::{Caches, Change, Object};
use kubus_controllers::plan::{Action, Found, Live, Now};
use kubus_controllers::table::CONTROLLERS;
use kubus_proto::kinds::pod;
use kubus_proto::{KindRow, typed};
use serde_json::{Value, json};
use std::time::Duration;

/// A StatefulSet gets its revision, then its claims, and then its pods.
const ROUNDS: usize = 3;

pub fn run(row: &'static KindRow, object: &Value) {
    let caches = Caches::default();
    let mut changes = Vec::from_iter(store(&caches, row, object));
    for round in 0..ROUNDS {
        let actions: Vec<Action> = changes.iter().flat_map(|change| plan(&caches, change)).collect();
        let mut has_created = false;
        for (number, action) in actions.into_iter().enumerate() {
            let Action::Create { row, mut object, .. } = action else { continue };
            object["metadata"]["uid"] = json!(format!("u{round}-{number}"));
            let change = store(&caches, row, &object);
            has_created |= change.is_some();
            // One of each kind is enough, and each would cause the same plan again.
            if changes.iter().all(|known| !std::ptr::eq(known.row, row)) {
                changes.extend(change);
            }
        }
        if !has_created {
            return;
        }
    }
}

/// The writes of all controllers that watch `change`, except new pods. Their lookups find nothing.
fn plan(caches: &Caches, change: &Change) -> Vec<Action> {
    let mut actions = Vec::new();
    for controller in CONTROLLERS {
        for key in controller.keys(caches, change) {
            let plan_with = |live: &Live| {
                let observation = Observation {
                    now: Now { wall: jiff::Timestamp::UNIX_EPOCH, monotonic: Duration::ZERO },
                    caches,
                    in_flight: &Default::default(),
                    live,
                    failure: None,
                    heartbeats: &Default::default(),
                    absences: &Default::default(),
                    back_offs: &Default::default(),
                    looks: &Default::default(),
                    settings: &Default::default(),
                    seed: 1,
                };
                (controller.plan)(&observation, &key)
            };
            let mut live = Live::default();
            let mut plan = plan_with(&live);
            if !plan.lookups.is_empty() {
                plan.lookups.iter().for_each(|lookup| live.insert(lookup, Found::Missing));
                plan = plan_with(&live);
            }
            let is_pod =
                |action: &Action| matches!(action, Action::Create { row, .. } if std::ptr::eq(*row, &pod::ROW));
            actions.extend(plan.steps.into_iter().map(|step| step.action).filter(|action| !is_pod(action)));
        }
    }
    actions
}

/// Puts an object into its cache. `None` for a kind that the controllers know only by its metadata.
fn store(caches: &Caches, row: &'static KindRow, object: &Value) -> Option<Change> {
    macro_rules! stored {
        ($($kind:literal => $cache:ident,)*) => {
            match row.kind {
                $($kind => {
                    let event = Event::Apply(typed::from_value(object).ok()?);
                    Object::from(caches.$cache.apply(event, Duration::ZERO).pop()?.after?)
                })*
                _ => return None,
            }
        };
    }
    let after = stored! {
        "ControllerRevision" => controller_revisions,
        "CronJob" => cron_jobs,
        "DaemonSet" => daemon_sets,
        "Deployment" => deployments,
        "Endpoints" => endpoints,
        "EndpointSlice" => endpoint_slices,
        "HorizontalPodAutoscaler" => horizontal_pod_autoscalers,
        "Ingress" => ingresses,
        "Job" => jobs,
        "Namespace" => namespaces,
        "NetworkPolicy" => network_policies,
        "Node" => nodes,
        "PersistentVolume" => persistent_volumes,
        "PersistentVolumeClaim" => persistent_volume_claims,
        "Pod" => pods,
        "PodDisruptionBudget" => pod_disruption_budgets,
        "ReplicaSet" => replica_sets,
        "ReplicationController" => replication_controllers,
        "Service" => services,
        "StatefulSet" => stateful_sets,
    };
    Some(Change { row, before: None, after: Some(after) })
}
