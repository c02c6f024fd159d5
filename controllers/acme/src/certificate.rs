//! The TLS Secrets that Kubus manages, and how it tells them from all others. Pure.

use crate::{Key, hash};
use instant_acme::CertificateIdentifier;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kubus_api::acme::Validity;
use kubus_gateway_api::{is_for_cert_manager, key_of};
use kubus_http::tls::certified_key;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, Der, PrivateKeyDer};
use std::collections::BTreeSet;
use x509_parser::prelude::{GeneralName, ParsedExtension, parse_x509_pem};

/// Its value is a hash of the Secret's namespace, name and certificate. So a copy of the Secret is not managed, and neither
/// is a Secret whose certificate a user has replaced.
pub const MANAGED_LABEL: &str = "kubus.io/acme-certificate";
const DIRECTORY_ANNOTATION: &str = "kubus.io/acme-directory";
/// A larger chain is not parsed, which bounds what the controller keeps for each Secret.
const CHAIN_LIMIT_BYTES: usize = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// A hash of the chain.
    pub fingerprint: u64,
    /// A hash of the CA's directory URL.
    pub ca: u64,
    pub names: BTreeSet<String>,
    pub validity: Validity,
    /// Identifies it in renewal information.
    pub id: Option<CertificateIdentifier<'static>>,
}

impl Certificate {
    /// `None` unless Kubus manages the Secret.
    pub fn from_secret(secret: &Secret) -> Option<Self> {
        let metadata = &secret.metadata;
        let chain = &secret.data.as_ref()?.get("tls.crt")?.0;
        if *metadata.labels.as_ref()?.get(MANAGED_LABEL)? != marker(&key_of(metadata), chain)
            || is_for_cert_manager(metadata)
        {
            return None;
        }
        let mut certificate = Self::parse(chain, metadata.annotations.as_ref()?.get(DIRECTORY_ANNOTATION)?)?;
        // Without its key it serves no name, and so is replaced.
        if !secret.data.as_ref()?.get("tls.key").is_some_and(|key| is_key_of(&key.0, chain)) {
            certificate.names.clear();
        }
        Some(certificate)
    }

    pub fn parse(chain: &[u8], directory: &str) -> Option<Self> {
        if chain.len() > CHAIN_LIMIT_BYTES {
            return None;
        }
        let (_, pem) = parse_x509_pem(chain).ok()?;
        let leaf = pem.parse_x509().ok()?;
        let alternatives = leaf.subject_alternative_name().ok()??;
        let names = alternatives.value.general_names.iter().filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            _ => None,
        });
        let issuer_key = leaf.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(issuer) => issuer.key_identifier.as_ref(),
            _ => None,
        });
        let validity = Validity {
            not_before: Timestamp::from_second(leaf.validity().not_before.timestamp()).ok()?,
            not_after: Timestamp::from_second(leaf.validity().not_after.timestamp()).ok()?,
        };
        let serial = Der::from_slice(leaf.raw_serial());
        let id = issuer_key.map(|key| CertificateIdentifier::new(Der::from_slice(key.0), serial));
        Some(Self { fingerprint: hash(chain), ca: hash(directory), names: names.collect(), validity, id })
    }
}

fn is_key_of(key: &[u8], chain: &[u8]) -> bool {
    let pair = CertificateDer::from_pem_slice(chain).ok().zip(PrivateKeyDer::from_pem_slice(key).ok());
    pair.is_some_and(|(leaf, key)| certified_key(vec![leaf], key).is_ok())
}

fn marker((namespace, name): &Key, chain: &[u8]) -> String {
    format!("{:016x}", hash(format!("{namespace}/{name}/{}", hash(chain))))
}

/// The Secret with a new certificate. It keeps what users have added to the `existing` one.
pub fn to_secret(existing: Option<Secret>, key: &Key, chain: &str, private_key: &str, directory: &str) -> Secret {
    let mut secret = existing.unwrap_or_default();
    secret.type_ = Some("kubernetes.io/tls".to_owned());
    let metadata = &mut secret.metadata;
    metadata.namespace = Some(key.0.clone());
    metadata.name = Some(key.1.clone());
    metadata.labels.get_or_insert_default().insert(MANAGED_LABEL.to_owned(), marker(key, chain.as_bytes()));
    metadata.annotations.get_or_insert_default().insert(DIRECTORY_ANNOTATION.to_owned(), directory.to_owned());
    let data = secret.data.get_or_insert_default();
    data.insert("tls.crt".to_owned(), ByteString(chain.into()));
    data.insert("tls.key".to_owned(), ByteString(private_key.into()));
    secret
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain() -> String {
        rcgen::generate_simple_self_signed(["a.test".to_owned()]).expect("a certificate").cert.pem()
    }

    fn secret(chain: &str, key: &str) -> Secret {
        to_secret(None, &("shop".into(), "tls".into()), chain, key, "https://ca.test")
    }

    #[test]
    fn certificate_without_its_key_covers_no_name() {
        for key in [
            String::new(),
            rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key").serialize_pem(),
        ] {
            assert!(Certificate::from_secret(&secret(&chain(), &key)).expect("managed").names.is_empty());
        }
    }

    #[test]
    fn copied_replaced_or_adopted_secret_is_not_managed() {
        let issued = rcgen::generate_simple_self_signed(["a.test".to_owned()]).expect("a certificate");
        let secret = secret(&issued.cert.pem(), &issued.signing_key.serialize_pem());
        assert_eq!(Vec::from_iter(Certificate::from_secret(&secret).expect("managed").names), ["a.test"]);
        let changes: [fn(&mut Secret); 4] = [
            |secret| secret.metadata.labels = None,
            |secret| secret.metadata.namespace = Some("other".into()),
            |secret| secret.data = Some([("tls.crt".into(), ByteString(chain().into()))].into()),
            |secret| {
                let annotations = secret.metadata.annotations.get_or_insert_default();
                annotations.insert("cert-manager.io/certificate-name".into(), "tls".into());
            },
        ];
        for change in changes {
            let mut changed = secret.clone();
            change(&mut changed);
            assert_eq!(Certificate::from_secret(&changed), None);
        }
    }
}
