//! The claims of a StatefulSet's pods: created before the pod, and retained or deleted by policy.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/statefulset/#persistentvolumeclaim-retention>

use super::identity::claim_name;
use crate::object::{self, Key};
use crate::plan::{Action, Plan, Severity, Step, Target};
use crate::pod_steps::PodOwner;
use k8s_openapi::api::apps::v1::StatefulSetSpec;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kubus_proto::kinds::{persistent_volume_claim, pod};
use serde_json::{Value, json};
use std::sync::Arc;

/// How claims are looked up.
pub type Find<'a> = &'a dyn Fn(&Key) -> Option<Arc<PersistentVolumeClaim>>;

/// The claims of one set.
pub struct Claims<'a> {
    /// The set.
    pub owner: PodOwner<'a>,
    /// Its spec.
    pub spec: &'a StatefulSetSpec,
    /// The claims there are.
    pub find: Find<'a>,
}

impl Claims<'_> {
    fn keys(&self, pod: &str) -> impl Iterator<Item = (Key, &PersistentVolumeClaim)> {
        let namespace = object::namespace(self.owner.metadata);
        let templates = self.spec.volume_claim_templates.iter().flatten();
        templates.map(move |t| (Key::new(namespace, claim_name(object::name(&t.metadata), pod)), t))
    }

    fn deletes(&self, when: fn(&Policy) -> Option<&String>) -> bool {
        let policy = self.spec.persistent_volume_claim_retention_policy.as_ref();
        policy.and_then(when).is_some_and(|w| w == "Delete")
    }

    /// Whether the claims of the pod of that name are ready. Creates missing ones. A claim that is deleted with a
    /// previous pod must be gone first, or the new pod would lose its data.
    pub fn are_there(&self, pod: &str, plan: &mut Plan) -> bool {
        let mut all = true;
        for (key, template) in self.keys(pod) {
            match (self.find)(&key) {
                None => plan.steps.push(self.create(&key, template, pod)),
                Some(claim)
                    if object::is_deleting(&claim.metadata)
                        || owners(&claim).any(|o| o["kind"] == "Pod" && o["name"] == pod) => {}
                Some(_) => continue,
            }
            all = false;
        }
        all
    }

    fn create(&self, key: &Key, template: &PersistentVolumeClaim, pod: &str) -> Step {
        let mut claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": template.spec,
            "metadata": {"name": key.name, "namespace": key.namespace}});
        let mut labels = template.metadata.labels.clone().unwrap_or_default();
        labels.extend(self.spec.selector.match_labels.clone().unwrap_or_default());
        claim["metadata"]["labels"] = json!(labels);
        if let Some(annotations) = &template.metadata.annotations {
            claim["metadata"]["annotations"] = json!(annotations);
        }
        if self.deletes(|p| p.when_deleted.as_ref()) {
            let owner = object::controller_reference(self.owner.row, self.owner.metadata);
            claim["metadata"]["ownerReferences"] = json!([owner]);
        }
        let (claim_name, set) = (&key.name, object::name(self.owner.metadata));
        let done = format!("create Claim {claim_name} Pod {pod} in StatefulSet {set} success");
        let failed = format!("create Claim {claim_name} for Pod {pod} in StatefulSet {set} failed error: ");
        Step {
            action: Action::Create {
                row: &persistent_volume_claim::ROW,
                namespace: key.namespace.clone(),
                name: key.name.clone(),
                object: claim,
            },
            then: Some(self.owner.new_event(Severity::Normal, "SuccessfulCreate", done)),
            otherwise: Some(self.owner.new_event(Severity::Warning, "FailedCreate", failed)),
        }
    }

    /// Sets the owner of a pod's claims to the set, the pod or none, by policy. Returns whether it already was. A
    /// claim that has another controller is left to that.
    pub fn follow_policy(&self, pod: &Pod, condemned: bool, plan: &mut Plan) -> bool {
        let owner = if condemned && self.deletes(|p| p.when_scaled.as_ref()) {
            Some(object::controller_reference(&pod::ROW, &pod.metadata))
        } else if self.deletes(|p| p.when_deleted.as_ref()) {
            Some(object::controller_reference(self.owner.row, self.owner.metadata))
        } else {
            None
        };
        let ours = [object::uid(self.owner.metadata), object::uid(&pod.metadata)];
        let is_ours = |o: &Value| o["uid"].as_str().is_some_and(|uid| ours.contains(&uid));
        let mut right = true;
        for (key, _) in self.keys(object::name(&pod.metadata)) {
            let Some(claim) = (self.find)(&key) else { continue };
            // An earlier set or pod of the same name is no conflict: the garbage collector is about to remove it.
            let names = [("StatefulSet", object::name(self.owner.metadata)), ("Pod", object::name(&pod.metadata))];
            let other = object::controller(&claim.metadata).filter(|other| !ours.contains(&other.uid.as_str()));
            if other.is_some_and(|other| !names.contains(&(other.kind.as_str(), other.name.as_str())))
                && owner.is_some()
            {
                let message = format!(
                    "PersistentVolumeClaim {} has another controller, so the retention policy does not apply to it",
                    key.name
                );
                plan.events.push(self.owner.new_event(Severity::Warning, "ConflictingController", message));
            }
            let owner = owner.as_ref().filter(|_| other.is_none());
            let have: Vec<Value> = owners(&claim).filter(is_ours).collect();
            let fits = have.len() == usize::from(owner.is_some())
                && have
                    .iter()
                    .zip(owner)
                    .all(|(have, wanted)| have["uid"] == wanted["uid"] && have["controller"] == true);
            if !fits && !object::is_deleting(&claim.metadata) {
                let all: Vec<Value> = owners(&claim).filter(|o| !is_ours(o)).chain(owner.cloned()).collect();
                let target = Target::exact(&persistent_volume_claim::ROW, &claim.metadata);
                let patch = json!({"metadata": {"ownerReferences": all}});
                plan.act(Action::Patch { target, subresource: "", patch });
                right = false;
            }
        }
        right
    }
}

type Policy = k8s_openapi::api::apps::v1::StatefulSetPersistentVolumeClaimRetentionPolicy;

fn owners(claim: &PersistentVolumeClaim) -> impl Iterator<Item = Value> {
    claim.metadata.owner_references.iter().flatten().map(|o| json!(o))
}
