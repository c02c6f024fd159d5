//! Whom a server's certificate must be signed by: the authorities in its configuration, or the system's.

use super::WebhookError;
use super::verifier::Verifier;
use kubus_client::anyone::Anyone;
use kubus_validation::ca_bundle;
use rustls::ClientConfig;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Most configurations kept; beyond that all are made anew.
const KEPT_LIMIT: usize = 256;
/// Where systems keep their authorities; the first one that is there counts.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// TLS configurations by the authorities they trust, none for those that believe anyone.
#[derive(Default)]
pub struct Trust {
    kept: Mutex<HashMap<Option<Vec<u8>>, Arc<ClientConfig>>>,
    own: Option<OwnCertificate>,
}

/// What this side shows of itself.
pub struct OwnCertificate {
    /// The certificate and those that vouch for it.
    pub chain: Vec<CertificateDer<'static>>,
    /// Its key.
    pub key: PrivateKeyDer<'static>,
}

impl Trust {
    /// Connections that show a certificate.
    pub fn showing(own: OwnCertificate) -> Self {
        Self { own: Some(own), ..Self::default() }
    }

    /// The configuration that trusts the authorities of a PEM bundle; without one it takes any certificate.
    pub fn of(&self, bundle: Option<&[u8]>) -> Result<Arc<ClientConfig>, WebhookError> {
        let key = bundle.map(<[u8]>::to_vec);
        if let Some(config) = self.kept.lock().unwrap_or_else(PoisonError::into_inner).get(&key) {
            return Ok(config.clone());
        }
        let config = Arc::new(config(bundle, self.own.as_ref())?);
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        if kept.len() >= KEPT_LIMIT {
            kept.clear();
        }
        kept.insert(key, config.clone());
        Ok(config)
    }
}

fn wrong(error: impl std::fmt::Display) -> WebhookError {
    WebhookError::Trust(error.to_string())
}

fn config(bundle: Option<&[u8]>, own: Option<&OwnCertificate>) -> Result<ClientConfig, WebhookError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
    let builder = builder.map_err(wrong)?;
    let verifier: Arc<dyn ServerCertVerifier> = match bundle {
        Some(bundle) => Arc::new(verifier(bundle, provider)?),
        None => Arc::new(Anyone { provider }),
    };
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    match own {
        Some(own) => builder.with_client_auth_cert(own.chain.clone(), own.key.clone_key()).map_err(wrong),
        None => Ok(builder.with_no_client_auth()),
    }
}

fn verifier(bundle: &[u8], provider: Arc<CryptoProvider>) -> Result<Verifier, WebhookError> {
    let system;
    let bundle = if bundle.is_empty() {
        system = SYSTEM_BUNDLES.iter().find_map(|path| std::fs::read(path).ok()).unwrap_or_default();
        system.as_slice()
    } else {
        bundle
    };
    let (trusted, roots) = ca_bundle::parse(bundle).map_err(wrong)?;
    let authorities = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().map_err(wrong)?;
    Ok(Verifier { trusted, authorities })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair, date_time_ymd};
    use rustls::pki_types::{ServerName, UnixTime};
    use std::time::Duration;

    /// A certificate that signs itself, good in 2024.
    fn own(name: &str) -> Certificate {
        let mut own = CertificateParams::new(vec![name.to_owned()]).expect("params");
        own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (own.not_before, own.not_after) = (date_time_ymd(2024, 1, 1), date_time_ymd(2025, 1, 1));
        own.self_signed(&KeyPair::generate().expect("key")).expect("certificate")
    }

    #[test]
    fn a_certificate_that_is_trusted_needs_nobody_to_sign_it() {
        const YEAR_SECONDS: u64 = 31_557_600;
        let (hook, stranger) = (own("hook.ns.svc"), own("hook.ns.svc"));
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = verifier(hook.pem().as_bytes(), provider).expect("bundle");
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
