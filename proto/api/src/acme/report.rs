//! The condition of a certificate, as events and `kubus status` show it.

use serde::{Deserialize, Serialize};

/// Messages quote the CA and DNS records, whose length Kubus does not control.
const MESSAGE_LIMIT_BYTES: usize = 800;

macro_rules! reasons {
    ($($name:ident),+) => {
        /// The reason of an event. `docs/workloads/certificates.md` explains each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Reason {
            $(#[doc = stringify!($name)] $name,)+
            /// Also stands for the reasons of a later release.
            #[serde(other)]
            OrderFailed,
        }

        impl Reason {
            /// As events have it.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)+
                    Self::OrderFailed => "OrderFailed",
                }
            }
        }
    };
}

reasons!(
    CertificatePending,
    CertificateIssued,
    InvalidCertificateRequest,
    HostNotOwned,
    SecretNotManaged,
    SecretNotWritable,
    DnsLookupFailed,
    DnsPointsElsewhere,
    HttpPortClosed,
    CaaForbids,
    DnsUpdateFailed,
    RateLimited,
    StateUnknown
);

/// The condition of one certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Report {
    /// For programs.
    pub reason: Reason,
    /// For the tenant, so it names no other namespace.
    pub message: String,
}

impl Report {
    /// Makes the message one line of limited length.
    pub fn new(reason: Reason, message: impl AsRef<str>) -> Self {
        let message = message.as_ref();
        let shortened = &message[..message.floor_char_boundary(MESSAGE_LIMIT_BYTES)];
        Self { reason, message: shortened.replace(char::is_control, " ") }
    }

    /// Whether its event is a warning.
    pub fn is_problem(&self) -> bool {
        !matches!(self.reason, Reason::CertificatePending | Reason::CertificateIssued)
    }
}

/// How the message of each event about the certificate in `secret` starts. `kubus why` finds the events by it.
pub fn event_prefix(secret: &str) -> String {
    format!("ACME certificate {secret:?}: ")
}
