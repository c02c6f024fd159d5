//! Creates the claims of generic ephemeral volumes from a pod's templates. The pod owns them.
//! <https://kubernetes.io/docs/concepts/storage/ephemeral-volumes/#generic-ephemeral-volumes>

use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::informer::{Caches, Change, Object};
use crate::object::{self, Key};
use crate::plan::{Action, EventDraft, Plan, Severity, Step};
use k8s_openapi::api::core::v1::{Pod, Volume};
use kubus_proto::kinds::{persistent_volume_claim, pod};
use serde_json::json;
use std::sync::Arc;

/// The event source, as in Kubernetes.
const COMPONENT: &str = "ephemeral_volume";

/// Row of the controllers table. Its keys are pods.
pub static CONTROLLER: Controller = Controller {
    name: "ephemeral-volume",
    watches: &[
        Watch { row: Some(&pod::ROW), keys: keys_of_pod },
        Watch { row: Some(&persistent_volume_claim::ROW), keys: keys_of_claim },
    ],
    plan: reconcile,
    workers: 4,
    first_keys: no_first_keys,
};

/// The name of the claim behind an ephemeral volume.
pub fn claim_name(pod: &Pod, volume: &Volume) -> String {
    format!("{}-{}", object::name(&pod.metadata), volume.name)
}

fn ephemeral_volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    let volumes = pod.spec.iter().flat_map(|s| s.volumes.iter().flatten());
    volumes.filter(|volume| volume.ephemeral.is_some())
}

/// A new pod: its volumes never change.
fn keys_of_pod(_: &Caches, change: &Change) -> Vec<Key> {
    match (&change.before, &change.after) {
        (None, Some(Object::Pod(pod))) if ephemeral_volumes(pod).next().is_some() => vec![Key::of(&pod.metadata)],
        _ => Vec::new(),
    }
}

/// Pods that need a claim of the name that has become free.
fn keys_of_claim(caches: &Caches, change: &Change) -> Vec<Key> {
    let (Some(claim), None) = (&change.before, &change.after) else { return Vec::new() };
    let claim = Key::of(claim.metadata());
    let pods = caches.pods.with_claims(&claim.namespace);
    let needs = |pod: &&Arc<Pod>| ephemeral_volumes(pod).any(|volume| claim_name(pod, volume) == claim.name);
    pods.iter().filter(needs).map(|pod| Key::of(&pod.metadata)).collect()
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let Some(pod) = o.caches.pods.get(key) else { return plan };
    if object::is_deleting(&pod.metadata) || o.caches.is_terminating(&key.namespace) {
        return plan;
    }
    for volume in ephemeral_volumes(&pod) {
        let claim = Key::new(key.namespace.as_str(), claim_name(&pod, volume));
        match o.caches.persistent_volume_claims.get(&claim) {
            Some(found) if object::is_controlled_by(&found.metadata, object::uid(&pod.metadata)) => {}
            // It may hold another workload's data.
            Some(_) => {
                let why = format!("PVC {claim} was not created for pod {key} (pod is not owner)");
                plan.events.push(failed(&pod, volume, &why));
            }
            None if o.in_flight.created.contains(&claim) => {}
            None => plan.steps.push(create(&pod, volume, claim)),
        }
    }
    plan
}

fn failed(pod: &Pod, volume: &Volume, why: &str) -> EventDraft {
    let message = format!("ephemeral volume {}: {why}", volume.name);
    EventDraft::new(COMPONENT, (&pod::ROW, &pod.metadata), Severity::Warning, "FailedBinding", message)
}

fn create(pod: &Pod, volume: &Volume, claim: Key) -> Step {
    let template = volume.ephemeral.as_ref().and_then(|source| source.volume_claim_template.clone());
    let template = template.unwrap_or_default();
    let metadata = template.metadata.unwrap_or_default();
    let mut object = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": template.spec,
        "metadata": {"name": claim.name, "namespace": claim.namespace,
            "ownerReferences": [object::controller_reference(&pod::ROW, &pod.metadata)]},
    });
    for (key, value) in [("labels", json!(metadata.labels)), ("annotations", json!(metadata.annotations))] {
        if !value.is_null() {
            object["metadata"][key] = value;
        }
    }
    Step {
        then: None,
        otherwise: Some(failed(pod, volume, &format!("create PVC {}: ", claim.name))),
        action: Action::Create {
            row: &persistent_volume_claim::ROW,
            namespace: claim.namespace,
            name: claim.name,
            object,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Propagation;
    use crate::simulation::Simulation;
    use serde_json::Value;

    const CONTROLLERS: [&str; 3] = ["ephemeral-volume", "pvcprotection", "garbagecollector"];
    const CLAIM: &str = "web-scratch";

    fn pod_with_scratch() -> Value {
        let template = json!({"metadata": {"labels": {"app": "web"}},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
        json!({"metadata": {"namespace": "ns", "name": "web"}, "spec": {"containers": [], "volumes": [
            {"name": "scratch", "ephemeral": {"volumeClaimTemplate": template}}, {"name": "plain", "emptyDir": {}}]}})
    }

    fn claim(cluster: &Simulation) -> Option<Value> {
        cluster.get(&persistent_volume_claim::ROW, "ns", CLAIM)
    }

    #[test]
    fn a_pod_gets_its_claim_and_takes_it_along() {
        for propagation in [Propagation::Background, Propagation::Foreground] {
            let mut cluster = Simulation::new(&CONTROLLERS);
            let pod = cluster.create(&pod::ROW, pod_with_scratch());
            cluster.settle();
            assert_eq!(cluster.take_actions(), [format!("create persistentvolumeclaim {CLAIM}")]);
            let made = claim(&cluster).expect("made");
            let owner = json!([{"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": pod["metadata"]["uid"],
                "controller": true, "blockOwnerDeletion": true}]);
            assert_eq!(made["metadata"]["ownerReferences"], owner);
            assert_eq!(
                (&made["metadata"]["labels"]["app"], &made["spec"]["accessModes"][0]),
                (&json!("web"), &json!("ReadWriteOnce"))
            );

            let held = json!({"metadata": {"finalizers": ["kubernetes.io/pvc-protection"]}});
            cluster.patch(&persistent_volume_claim::ROW, "ns", CLAIM, held);
            cluster.patch(&pod::ROW, "ns", "web", json!({"spec": {"nodeName": "n1"}}));
            cluster.delete(&pod::ROW, "ns", "web", Some(propagation));
            cluster.settle();
            assert!(claim(&cluster).is_some(), "the pod still runs");
            let stopping = cluster.get(&pod::ROW, "ns", "web").expect("stopping");
            cluster.tend(&stopping, "n1");
            cluster.settle();
            assert!(claim(&cluster).is_none() && cluster.get(&pod::ROW, "ns", "web").is_none(), "{propagation:?}");
        }
    }

    #[test]
    fn a_claim_of_somebody_else_is_left_alone() {
        let mut cluster = Simulation::new(&CONTROLLERS);
        cluster.create(&persistent_volume_claim::ROW, json!({"metadata": {"namespace": "ns", "name": CLAIM}}));
        cluster.create(&pod::ROW, pod_with_scratch());
        cluster.settle();
        assert!(cluster.take_actions().is_empty());
        let said = "FailedBinding ephemeral volume scratch: PVC ns/web-scratch was not created for pod ns/web (pod is not \
                    owner)";
        assert_eq!(cluster.take_events(), [said]);
        cluster.delete(&persistent_volume_claim::ROW, "ns", CLAIM, None);
        cluster.settle();
        assert!(claim(&cluster).is_some_and(|claim| claim["metadata"]["ownerReferences"][0]["name"] == "web"));
    }
}
