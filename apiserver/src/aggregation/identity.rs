//! How other servers know that a request comes from the API and not from somebody who claims a user's name: by a
//! certificate of the cluster's authority with a name that nobody else gets.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/configure-aggregation-layer/>

use crate::webhook::trust::OwnCertificate;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};

/// Name in the certificate.
pub const FRONT_PROXY: &str = "front-proxy-client";

impl OwnCertificate {
    /// Makes one that the authority (certificate and key in PEM) vouches for.
    pub fn front_proxy(authority: &str, key: &str) -> Result<Self, rcgen::Error> {
        let issuer = Issuer::from_ca_cert_pem(authority, KeyPair::from_pem(key)?)?;
        let key = KeyPair::generate()?;
        let mut own = CertificateParams::new(Vec::<String>::new())?;
        own.distinguished_name = DistinguishedName::new();
        own.distinguished_name.push(DnType::CommonName, FRONT_PROXY);
        own.use_authority_key_identifier_extension = true;
        own.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = own.signed_by(&key, &issuer)?;
        Ok(Self { chain: vec![certificate.der().clone()], key: PrivateKeyDer::Pkcs8(key.serialize_der().into()) })
    }
}

/// The ConfigMap in which those servers look up whom to believe.
pub fn trust_of_others(authority: &str) -> Value {
    let list = |name: &str| json!([name]).to_string();
    json!({
        "metadata": {"name": "extension-apiserver-authentication", "namespace": "kube-system"},
        "data": {
            "client-ca-file": authority,
            "requestheader-client-ca-file": authority,
            "requestheader-allowed-names": list(FRONT_PROXY),
            "requestheader-username-headers": list("X-Remote-User"),
            "requestheader-uid-headers": list("X-Remote-Uid"),
            "requestheader-group-headers": list("X-Remote-Group"),
            "requestheader-extra-headers-prefix": list("X-Remote-Extra-"),
        },
    })
}
