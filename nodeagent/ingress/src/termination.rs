//! How a Gateway's listener terminates TLS: its certificates, and those that it requires of clients.

use crate::authority::Authority;
use crate::certificates::has_name;
use rustls::sign::CertifiedKey;
use std::sync::Arc;

#[derive(Debug)]
pub struct Termination {
    pub certificates: Vec<Arc<CertifiedKey>>,
    pub clients: Option<ClientValidation>,
}

impl Termination {
    /// The first certificate that has the server name, or else the first.
    pub fn certificate(&self, name: &str) -> Option<&Arc<CertifiedKey>> {
        let all = &self.certificates;
        all.iter().find(|one| all.len() == 1 || has_name(one, name)).or(all.first())
    }
}

/// Equal ones can share a port and a hostname.
impl PartialEq for Termination {
    fn eq(&self, other: &Self) -> bool {
        self.certificates.iter().map(|one| &one.cert).eq(other.certificates.iter().map(|one| &one.cert))
            && self.clients == other.clients
    }
}

/// The CAs of a listener's clients.
#[derive(Debug)]
pub struct ClientValidation {
    pub authorities: Vec<Arc<Authority>>,
    /// False if the backends decide about clients without a valid certificate.
    pub is_required: bool,
}

impl PartialEq for ClientValidation {
    fn eq(&self, other: &Self) -> bool {
        self.is_required == other.is_required
            && self.authorities.iter().map(Arc::as_ptr).eq(other.authorities.iter().map(Arc::as_ptr))
    }
}
