//! Steps that create and delete a workload's pods, with Kubernetes' events.

use crate::object;
use crate::plan::{Action, EventDraft, Severity, Step, Target};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_proto::kinds::pod;
use kubus_proto::{KindRow, decoded_size, names};
use serde_json::{Value, json};

/// The most memory that the new objects of one plan may take. Each is a copy of a template, which can be megabytes.
const BURST_BYTES: usize = 32 << 20;

/// Adds up the memory of the objects that one plan creates. What does not fit is left to the next plan.
#[derive(Default)]
pub(crate) struct Burst {
    bytes: usize,
    /// How many of the plan's steps are counted.
    counted: usize,
}

impl Burst {
    /// Whether the plan, which has `steps` so far, may create no more.
    pub(crate) fn is_full(&mut self, steps: &[Step]) -> bool {
        for step in steps.iter().skip(self.counted) {
            if let Action::Create { object, .. } = &step.action {
                self.bytes += decoded_size::of(object);
            }
        }
        self.counted = steps.len();
        self.bytes > BURST_BYTES
    }
}

/// The owner of the pods and the component that reports on them.
#[derive(Clone, Copy)]
pub struct PodOwner<'a> {
    /// Its kind.
    pub row: &'static KindRow,
    /// Its metadata.
    pub metadata: &'a ObjectMeta,
    /// The reporting component, such as `replicaset-controller`.
    pub component: &'static str,
}

impl PodOwner<'_> {
    /// An event about the owner.
    pub fn new_event(&self, severity: Severity, reason: &'static str, message: impl Into<String>) -> EventDraft {
        EventDraft::new(self.component, (self.row, self.metadata), severity, reason, message)
    }

    /// A pod of that name from a template, managed by the owner.
    pub fn pod(&self, name: &str, template: &PodTemplateSpec) -> Value {
        let empty = ObjectMeta::default();
        let metadata = template.metadata.as_ref().unwrap_or(&empty);
        let mut object = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {
                "name": name, "namespace": object::namespace(self.metadata),
                "ownerReferences": [object::controller_reference(self.row, self.metadata)],
            },
            "spec": template.spec,
        });
        let parts = [
            ("labels", json!(metadata.labels)),
            ("annotations", json!(metadata.annotations)),
            ("finalizers", json!(metadata.finalizers)),
        ];
        for (key, value) in parts {
            if !value.is_null() {
                object["metadata"][key] = value;
            }
        }
        object
    }

    /// Creates a pod named after the owner with a random suffix. `number` distinguishes the pods of one plan.
    pub fn create(&self, template: &PodTemplateSpec, seed: u64, number: usize) -> Step {
        let prefix = format!("{}-", object::name(self.metadata));
        let name = generate_name(&prefix, seed, number);
        let mut object = self.pod(&name, template);
        object["metadata"]["generateName"] = json!(prefix);
        self.create_object(name, object)
    }

    /// Creates a pod that was built from [`PodOwner::pod`].
    pub fn create_object(&self, name: String, object: Value) -> Step {
        Step {
            then: Some(self.new_event(Severity::Normal, "SuccessfulCreate", format!("Created pod: {name}"))),
            otherwise: Some(self.new_event(Severity::Warning, "FailedCreate", "Error creating: ")),
            action: Action::Create {
                row: &pod::ROW,
                namespace: object::namespace(self.metadata).to_owned(),
                name,
                object,
            },
        }
    }

    /// Deletes a pod, gracefully.
    pub fn delete(&self, pod: &Pod) -> Step {
        let name = object::name(&pod.metadata);
        Step {
            then: Some(self.new_event(Severity::Normal, "SuccessfulDelete", format!("Deleted pod: {name}"))),
            otherwise: Some(self.new_event(Severity::Warning, "FailedDelete", "Error deleting: ")),
            action: Action::Delete {
                target: Target::any_version(&pod::ROW, &pod.metadata),
                grace_seconds: None,
                propagation: None,
            },
        }
    }
}

/// A name with a random suffix. `number` is scrambled so that the names in one plan differ in more than one letter.
pub fn generate_name(prefix: &str, seed: u64, number: usize) -> String {
    names::generate(prefix, seed.wrapping_add((number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)))
}
