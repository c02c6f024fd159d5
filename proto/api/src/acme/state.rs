//! AcmeLedger: what the controller must remember across restarts and failovers. It is cluster-wide, so that a tenant cannot
//! reset its limits by editing or deleting its own objects, or its namespace.
//!
//! Names are stored as hashes, which keeps a namespace that is at all its limits below the size limit of an object.

use crate::acme::hashes;
use crate::acme::report::Report;
use crate::{ClusterResourceScope, Kind, Object};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// It has the name of its namespace. Encode and decode it through JSON, which turns the keys of `failing` into text.
pub type AcmeLedger = Object<AcmeLedgerSpec>;

/// There is nothing to configure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeLedgerSpec {}

impl Kind for AcmeLedgerSpec {
    const KIND: &'static str = "AcmeLedger";
    const PLURAL: &'static str = "acmeledgers";
    type Scope = ClusterResourceScope;
    type Status = NamespaceState;
}

/// The certificates and recent orders of one namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NamespaceState {
    /// By the name of the Secret.
    pub certificates: BTreeMap<String, Record>,
    /// The orders that still count against a limit, the oldest first.
    pub orders: Vec<Order>,
}

/// A certificate that an object asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    /// Such as `ingress/shop`.
    pub source: String,
    /// A hash of the names and settings to which the failures and `retry_at` apply.
    #[serde(with = "hashes::single")]
    pub inputs: u64,
    /// The names that were last issued. The namespace keeps them if another one starts to use them.
    #[serde(with = "hashes")]
    pub held: Vec<u64>,
    /// That of the certificate in the Secret, for `kubus status`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub validity: Option<Validity>,
    /// Since the last check that passed.
    pub failed_checks: u32,
    /// Includes an order that is under way, because a crash would not report its failure.
    pub failed_orders: u32,
    /// No check or order starts before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_at: Option<Timestamp>,
    /// Why the certificate is not issued or renewed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Report>,
    /// The names that fail on their own. The counts and the time above are for failures of the whole certificate.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failing: BTreeMap<u64, FailingName>,
    /// Names of earlier certificates that the last one left out. The namespace keeps them like those in `held`.
    #[serde(with = "hashes", skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<u64>,
    /// Whether the certificate lacks names, but needs no renewal yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

/// The backoff of one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailingName {
    /// Failed checks since the last that passed.
    pub checks: u32,
    /// Failed orders since the name was last issued.
    pub orders: u32,
    /// Checks and orders leave the name out until this time.
    pub until: Timestamp,
    /// Too large to save for each name. [`Record::problem`] has a summary.
    #[serde(skip)]
    pub problem: Option<Report>,
}

/// The lifetime of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Validity {
    /// Its start.
    pub not_before: Timestamp,
    /// Its end.
    pub not_after: Timestamp,
}

impl Validity {
    /// The time at which `1 / divisor` of the lifetime is left.
    pub fn last_part(self, divisor: i32) -> Timestamp {
        self.not_after - self.not_after.duration_since(self.not_before) / divisor
    }
}

/// An order. It is saved before it is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Order {
    /// When it was planned.
    pub time: Timestamp,
    /// The name of its Secret.
    pub secret: String,
    /// A hash of the CA's directory URL.
    #[serde(with = "hashes::single")]
    pub ca: u64,
    /// In the alphabetical order of the names.
    #[serde(with = "hashes")]
    pub names: Vec<u64>,
    /// The registered domains of the names.
    #[serde(with = "hashes")]
    pub domains: Vec<u64>,
    /// Whether it replaces a certificate that Kubus got for these names.
    pub is_renewal: bool,
    /// `None` while that is unknown. The order then counts both as a failure and as a certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_issued: Option<bool>,
    /// The names that made it fail. If there are none, a failure counts against all its names.
    #[serde(with = "hashes", skip_serializing_if = "Vec::is_empty")]
    pub failed_names: Vec<u64>,
    /// The CA's `Retry-After`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_at: Option<Timestamp>,
}
