//! Explains an automatic certificate from the ACME controller's events, which a tenant may read.

use super::CONTROLLER_TIMEOUT_S;
use crate::finding::Finding;
use crate::object::Object;
use crate::phrase::{Name, Quote, phrase};
use crate::view::View;
use kubus_api::acme::{AutoCertificateSpec, REQUEST_KEY, Reason, event_prefix};
use kubus_api::{API_VERSION, Kind};
use serde_json::Value;

/// Whether the annotations of an Ingress, or the TLS options of a listener, ask for a certificate.
pub fn is_requested(options: &Value) -> bool {
    options.get(REQUEST_KEY).is_some_and(|value| value != "false")
}

/// Why `source` does not get its certificate. `symptom` is what is wrong with the Secret, if anything.
pub fn problem(view: &View, source: &Object, secret: &str, symptom: Option<Finding>) -> Option<Finding> {
    let prefix = event_prefix(secret);
    let subject = if secret.is_empty() { "certificate".to_owned() } else { format!("certificate for secret/{secret}") };
    let Some(event) = view.events(source).into_iter().rfind(|event| event.message.starts_with(&prefix)) else {
        let symptom = symptom?;
        // A running controller repeats its event before that expires.
        let kind = (API_VERSION, AutoCertificateSpec::KIND);
        if let Some(certificate) = view.optional(|| view.get(kind, source.namespace(), secret)).found()
            && let Some(since) = certificate.conditions().filter_map(|condition| condition.since).max()
        {
            let line = format!("the state of its order is unknown since {since}: the controller has no recent event");
            return Some(symptom.evidence([line]).next("kubus status"));
        }
        let health = view.overdue(source.created(), CONTROLLER_TIMEOUT_S);
        let summary = phrase!("gets no {}: no event shows an attempt, so acme-email may not be set", Name(&subject));
        return Some(Finding::new(health, "AcmeNotConfigured", summary).next("kubus up --acme-email ADDRESS"));
    };
    if event.reason == Reason::StateUnknown.as_str() {
        view.skip(format!("the renewal of the {subject}: {}", &event.message[prefix.len()..]));
        symptom
    } else if event.is_warning {
        let summary = phrase!("gets no new {}{}", Name(&subject), Quote(&event.message[prefix.len()..]));
        let state = symptom.and_then(|symptom| symptom.cause).map(|cause| cause.message);
        Some(Finding::unhealthy(event.reason, summary).evidence(state))
    } else if event.reason == Reason::CertificatePending.as_str() {
        symptom.map(|_| Finding::progressing(event.reason, format!("waits for the CA's {subject}")))
    } else {
        symptom
    }
}
