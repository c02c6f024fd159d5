//! TLS client configurations for webhooks and aggregated API servers.

use super::WebhookError;
use kubus_http::tls::{ServerVerifier, certified_key, client_config};
use kubus_validation::ca_bundle;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Maximum number of cached configurations. The cache is cleared when it is full.
const CACHE_LIMIT: usize = 256;

/// A cache of TLS configurations by CA bundle. The key `None` is the one that skips verification.
#[derive(Default)]
pub struct TlsConfigs {
    cache: Mutex<HashMap<Option<Vec<u8>>, Arc<ClientConfig>>>,
    client_certificate: Option<ClientCertificate>,
}

/// A TLS client certificate.
pub struct ClientCertificate {
    /// The certificate followed by its intermediates.
    pub chain: Vec<CertificateDer<'static>>,
    /// Its private key.
    pub key: PrivateKeyDer<'static>,
}

impl TlsConfigs {
    /// Configurations that present a client certificate.
    pub fn with_client_certificate(client_certificate: ClientCertificate) -> Self {
        Self { client_certificate: Some(client_certificate), ..Self::default() }
    }

    /// The configuration that trusts a PEM `bundle`. An empty one selects the system's CAs, and `None` skips
    /// verification.
    pub fn of(&self, bundle: Option<&[u8]>) -> Result<Arc<ClientConfig>, WebhookError> {
        let key = bundle.map(<[u8]>::to_vec);
        if let Some(config) = self.cache.lock().unwrap_or_else(PoisonError::into_inner).get(&key) {
            return Ok(config.clone());
        }
        let config = Arc::new(config(bundle, self.client_certificate.as_ref())?);
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.len() >= CACHE_LIMIT {
            cache.clear();
        }
        cache.insert(key, config.clone());
        Ok(config)
    }
}

fn trust_error(error: impl std::fmt::Display) -> WebhookError {
    WebhookError::Trust(error.to_string())
}

fn config(bundle: Option<&[u8]>, client_certificate: Option<&ClientCertificate>) -> Result<ClientConfig, WebhookError> {
    let verifier = bundle.map_or(Ok(ServerVerifier::insecure()), verifier)?;
    let identity = client_certificate.map(|client| certified_key(client.chain.clone(), client.key.clone_key()));
    Ok(client_config(verifier, identity.transpose().map_err(trust_error)?.map(Arc::new)))
}

fn verifier(bundle: &[u8]) -> Result<ServerVerifier, WebhookError> {
    if bundle.is_empty() {
        return Ok(ServerVerifier::system_and(Vec::new()));
    }
    let (trusted, roots) = ca_bundle::parse(bundle).map_err(trust_error)?;
    ServerVerifier::trusting(trusted, roots).map_err(trust_error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair, date_time_ymd};
    use rustls::client::danger::ServerCertVerifier;
    use rustls::pki_types::{ServerName, UnixTime};
    use std::time::Duration;

    /// A certificate that signs itself, good in 2024.
    fn client_certificate(name: &str) -> Certificate {
        let mut client_certificate = CertificateParams::new(vec![name.to_owned()]).expect("params");
        client_certificate.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (client_certificate.not_before, client_certificate.not_after) =
            (date_time_ymd(2024, 1, 1), date_time_ymd(2025, 1, 1));
        client_certificate
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("key"))
            .expect("certificate")
    }

    #[test]
    fn a_certificate_in_the_bundle_needs_no_ca() {
        const YEAR_SECONDS: u64 = 31_557_600;
        let (hook, stranger) = (client_certificate("hook.ns.svc"), client_certificate("hook.ns.svc"));
        let verifier = verifier(hook.pem().as_bytes()).expect("bundle");
        for (certificate, name, year, is_good) in [
            (&hook, "hook.ns.svc", 2024, true),
            (&hook, "other.ns.svc", 2024, false),
            (&hook, "hook.ns.svc", 2022, false),
            (&hook, "hook.ns.svc", 2026, false),
            (&stranger, "hook.ns.svc", 2024, false),
        ] {
            let wanted = ServerName::try_from(name).expect("name");
            let summer =
                UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * YEAR_SECONDS + YEAR_SECONDS / 2));
            let found = verifier.verify_server_cert(certificate.der(), &[], &wanted, &[], summer);
            assert_eq!(found.is_ok(), is_good, "{name} in {year}: {found:?}");
        }
    }
}
