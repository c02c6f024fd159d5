//! What the ACME controller shares with the Ingress controller, `kubus up`, `kubus status` and `kubus why`. No I/O.

mod certificate;
mod challenge;
mod hashes;
mod owners;
mod report;
mod saved;
mod settings;
mod state;

pub use certificate::{AutoCertificate, AutoCertificateSpec, AutoCertificateStatus, READY, UP_TO_DATE};
pub use challenge::{AcmeChallengeSet, CHALLENGE_SET, Challenge, Challenges};
pub use owners::{DomainOwners, OWNERS_ANNOTATION, Reservation};
pub use report::{Reason, Report, event_prefix};
pub use saved::Saved;
pub use settings::{ANY_NAMESPACE, DNS_PORT, LETS_ENCRYPT, Settings, SettingsError, is_within, parse_server};
pub use state::{AcmeLedger, AcmeLedgerSpec, FailingName, NamespaceState, Order, Record, Validity};

/// The annotation of an Ingress, or the TLS option of a listener, that asks for a certificate with `true`.
pub const REQUEST_KEY: &str = "kubus.io/acme";
