//! The strategies of the subresources that update a part of their object.

use kubus_proto::clock;
use kubus_schema::causes::Causes;
use kubus_validation::ResourceStrategy;
use kubus_validation::strategy::{certificate_signing_request, pod_parts};
use serde_json::Value;

/// The part of an object that an update may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Everything but the status.
    Whole,
    /// The status.
    Status,
    /// `spec.finalizers` of a Namespace.
    Finalizers,
    /// The approval of a CertificateSigningRequest.
    Approval,
    /// The ephemeral containers of a pod.
    EphemeralContainers,
    /// The resources of a pod's containers.
    Resize,
}

impl Part {
    /// Resets everything outside the part to what it is in `old`.
    pub fn prepare(self, strategy: ResourceStrategy<'_>, new: &mut Value, old: &Value) {
        match self {
            Part::Whole => strategy.prepare_update(new, old),
            Part::Status => strategy.prepare_status(new, old),
            Part::Approval => certificate_signing_request::prepare_approval(new, old, clock::now()),
            Part::EphemeralContainers => pod_parts::prepare_ephemeral(new, old),
            Part::Resize => pod_parts::prepare_resize(new, old),
            Part::Finalizers => {
                let finalizers = new["spec"]["finalizers"].take();
                *new = old.clone();
                if finalizers.as_array().is_some_and(|finalizers| !finalizers.is_empty()) {
                    new["spec"]["finalizers"] = finalizers;
                } else if let Some(spec) = new["spec"].as_object_mut() {
                    spec.remove("finalizers");
                }
            }
        }
    }

    /// Adds what is invalid about the update to `causes`.
    pub fn validate(self, strategy: ResourceStrategy<'_>, new: &Value, old: &Value, causes: &mut Causes) {
        match self {
            Part::Whole => causes.extend(strategy.validate_update(new, old)),
            Part::Status => causes.extend(strategy.validate_status(new, old)),
            Part::Finalizers => {}
            Part::Approval => certificate_signing_request::approval_rules(new, old, causes),
            Part::EphemeralContainers => {
                strategy.rules(new, causes);
                pod_parts::ephemeral_rules(new, old, causes);
            }
            Part::Resize => {
                strategy.rules(new, causes);
                pod_parts::resize_rules(new, old, causes);
            }
        }
    }

    /// Whether a change of the part counts in `metadata.generation`.
    pub fn has_generation(self) -> bool {
        matches!(self, Part::Whole | Part::EphemeralContainers | Part::Resize)
    }
}
