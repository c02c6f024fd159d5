//! Diagnoses PersistentVolumeClaims.

use super::{Diagnosis, last_message};
use crate::describe::text;
use serde_json::Value;

/// Explains a claim by its phase and its events.
pub(super) fn explain(claim: &Value, events: &[Value]) -> Diagnosis {
    match claim["status"]["phase"].as_str() {
        Some("Bound") => {
            Diagnosis::healthy(format!("is bound to PersistentVolume {}", text(&claim["spec"]["volumeName"])))
        }
        Some("Lost") => Diagnosis::new(format!("has lost its PersistentVolume {}", text(&claim["spec"]["volumeName"]))),
        _ => {
            let reasons = [
                "ProvisioningFailed",
                "VolumeMismatch",
                "FailedBinding",
                "WaitForFirstConsumer",
                "ExternalProvisioning",
            ];
            let shown = last_message(events, &reasons);
            Diagnosis::new("is waiting for a PersistentVolume")
                .with_evidence(shown)
                .with_next("kubus get storageclasses")
        }
    }
}
