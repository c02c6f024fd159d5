//! AutoCertificate: what a tenant sees of a certificate. No decision reads it, so editing or deleting it changes nothing.

use crate::acme::state::Validity;
use crate::{Condition, Kind, NamespaceResourceScope, Object};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The condition that the Secret has an unexpired certificate for all requested names.
pub const READY: &str = "Ready";
/// The condition that the certificate is ready, and that nothing prevents its renewal.
pub const UP_TO_DATE: &str = "UpToDate";

/// It has the namespace and the name of its Secret.
pub type AutoCertificate = Object<AutoCertificateSpec>;

/// The request is in the Ingress or the listener.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoCertificateSpec {}

impl Kind for AutoCertificateSpec {
    const KIND: &'static str = "AutoCertificate";
    const PLURAL: &'static str = "autocertificates";
    type Scope = NamespaceResourceScope;
    type Status = AutoCertificateStatus;
}

/// The state of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AutoCertificateStatus {
    /// Such as `ingress/shop`.
    pub source: String,
    /// The requested names.
    pub dns_names: Vec<String>,
    /// That of the certificate in the Secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub validity: Option<Validity>,
    /// After a failure, the earliest time of the next attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_at: Option<Timestamp>,
    /// [`READY`] and [`UP_TO_DATE`].
    pub conditions: Vec<Condition>,
}
