//! The cluster in the home directory: whether a kubeconfig names it, and whether NATS can stand in for HTTPS.

use super::entries::{Cluster, User};
use kubus_client::certificate::valid_identity;
use kubus_host::{ApiAddresses, Home};
use kubus_http::tls::to_sec1;
use kubus_proto::user::{Credential, OnBehalf};

/// The cluster of a control plane's home directory.
pub(super) struct LocalCluster {
    pub home: Home,
    addresses: ApiAddresses,
}

impl LocalCluster {
    /// `None` if the home has no cluster that its admin could reach, as on a worker.
    pub(super) fn of(home: Home) -> Option<Self> {
        home.credentials("admin").exists().then(|| Self { addresses: ApiAddresses::of(&home), home })
    }

    /// Its address, for messages.
    pub(super) fn url(&self) -> &str {
        &self.addresses.url
    }

    /// Whether `cluster` is this one. The address decides, because a restored copy of a cluster has the same CA.
    pub(super) fn is(&self, cluster: &Cluster) -> bool {
        cluster.address().is_some_and(|(host, port)| self.addresses.contains(&host, port))
    }

    /// How the admin's NATS connection represents `user`; `None` if only HTTPS honours both entries.
    pub(super) fn over_nats(&self, cluster: &Cluster, user: &User) -> Option<OnBehalf> {
        // A kubeconfig has the key in SEC1, unless an earlier release wrote it.
        let is_file = |name: &str, content: &[u8]| {
            std::fs::read(self.home.pki(name)).is_ok_and(|own| own == content || to_sec1(&own) == content)
        };
        let has_own_tls = is_file("ca.crt", &cluster.ca) && cluster.tls_server_name.is_empty() && !cluster.is_plain();
        if !self.is(cluster) || !has_own_tls || !cluster.proxy_url.is_empty() {
            return None;
        }
        if user.token_file.is_some() || user.basic.is_some() || user.exec.is_some() {
            return None;
        }
        let credential = match (user.certificate.is_empty(), user.token.is_empty()) {
            (true, false) => Credential::Bearer(user.token.clone()),
            // Without a credential, a request is from the owner of the NATS connection.
            (false, true) if self.is_admin_certificate(&user.certificate) && is_file("admin.key", &user.key) => {
                Credential::Anonymous
            }
            _ => return None,
        };
        Some(OnBehalf { credential, impersonate: user.impersonate.clone(), ..OnBehalf::default() })
    }

    /// A renewal replaces the home's certificate before the one in a kubeconfig, so the previous one counts too.
    fn is_admin_certificate(&self, certificate: &[u8]) -> bool {
        let Ok(current) = std::fs::read(self.home.pki("admin.crt")) else { return false };
        current == certificate
            || valid_identity(certificate).is_some_and(|given| Some(given) == valid_identity(&current))
    }
}
