//! The front-proxy client certificate. Aggregated API servers trust the user headers of a request only if the client
//! has a certificate from the cluster CA with this reserved name.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/configure-aggregation-layer/>

use crate::webhook::tls::ClientCertificate;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};

/// The common name of the certificate.
pub const FRONT_PROXY: &str = "front-proxy-client";

impl ClientCertificate {
    /// Issues a front-proxy client certificate from the CA's certificate and key, both in PEM.
    pub fn front_proxy(ca_certificate: &str, key: &str) -> Result<Self, rcgen::Error> {
        let issuer = Issuer::from_ca_cert_pem(ca_certificate, KeyPair::from_pem(key)?)?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::new(Vec::<String>::new())?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, FRONT_PROXY);
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &issuer)?;
        Ok(Self { chain: vec![certificate.der().clone()], key: PrivateKeyDer::Pkcs8(key.serialize_der().into()) })
    }
}

/// The ConfigMap `extension-apiserver-authentication`, which tells aggregated API servers how to authenticate requests.
pub fn authentication_config_map(ca_certificate: &str) -> Value {
    let list = |name: &str| json!([name]).to_string();
    json!({
        "metadata": {"name": "extension-apiserver-authentication", "namespace": "kube-system"},
        "data": {
            "client-ca-file": ca_certificate,
            "requestheader-client-ca-file": ca_certificate,
            "requestheader-allowed-names": list(FRONT_PROXY),
            "requestheader-username-headers": list("X-Remote-User"),
            "requestheader-uid-headers": list("X-Remote-Uid"),
            "requestheader-group-headers": list("X-Remote-Group"),
            "requestheader-extra-headers-prefix": list("X-Remote-Extra-"),
        },
    })
}
