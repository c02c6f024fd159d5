//! Diagnoses PersistentVolumeClaims.

use super::{Answer, last_of};
use crate::describe::text;
use serde_json::Value;

/// Explains a claim by its phase and its events.
pub(super) fn explain(claim: &Value, events: &[Value]) -> Answer {
    match claim["status"]["phase"].as_str() {
        Some("Bound") => Answer::well(format!("is bound to PersistentVolume {}", text(&claim["spec"]["volumeName"]))),
        Some("Lost") => Answer::new(format!("has lost its PersistentVolume {}", text(&claim["spec"]["volumeName"]))),
        _ => {
            let reasons = [
                "ProvisioningFailed",
                "VolumeMismatch",
                "FailedBinding",
                "WaitForFirstConsumer",
                "ExternalProvisioning",
            ];
            let shown = last_of(events, &reasons);
            Answer::new("is waiting for a PersistentVolume").shown_by(shown).then("kubus get storageclasses")
        }
    }
}
