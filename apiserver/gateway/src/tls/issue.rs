//! Issues serving certificates from the cluster CA.

use super::TlsError;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};
use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use x509_parser::prelude::{GeneralName, ParsedExtension, X509Certificate};

/// Subject alternative names of every gateway: loopback and the `kubernetes` Service.
const NAMES: [&str; 9] = [
    "10.96.0.1",
    "fd00:10:96::1",
    "127.0.0.1",
    "::1",
    "localhost",
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
];
/// How far certificates are backdated to tolerate clock skew.
const CLOCK_SKEW_S: u64 = 300;

/// A new certificate and its private key.
pub struct Issued {
    /// The certificate in PEM format.
    pub certificate: String,
    /// The private key in PEM format.
    pub key: String,
}

/// Generates a key and a certificate for the default names and `names`, valid for `life_s` seconds.
pub fn serving(authority: &str, authority_key: &str, names: &[String], life_s: u64) -> Result<Issued, TlsError> {
    let issuer = Issuer::from_ca_cert_pem(authority, KeyPair::from_pem(authority_key)?)?;
    let mut parameters = CertificateParams::new(all_names(names).map(str::to_owned).collect::<Vec<_>>())?;
    // Strict verifiers, such as Python 3.13, require it.
    parameters.use_authority_key_identifier_extension = true;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, "kube-apiserver");
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let epoch = date_time_ymd(1970, 1, 1);
    parameters.not_before = epoch + Duration::from_secs(now_s.saturating_sub(CLOCK_SKEW_S));
    parameters.not_after = epoch + Duration::from_secs(now_s + life_s);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = parameters.signed_by(&key, &issuer)?;
    Ok(Issued { certificate: certificate.pem(), key: key.serialize_pem() })
}

fn all_names(extra: &[String]) -> impl Iterator<Item = &str> {
    NAMES.into_iter().chain(extra.iter().map(String::as_str).filter(|name| !NAMES.contains(name)))
}

/// What `certificate` lacks, compared with one that [`serving`] would issue for `names`.
pub(super) fn missing<'a>(certificate: &X509Certificate<'_>, names: &'a [String]) -> Vec<&'a str> {
    let extension = certificate.subject_alternative_name().ok().flatten();
    let present = extension.map(|extension| extension.value.general_names.as_slice()).unwrap_or_default();
    let has = |name: &str| {
        present.iter().any(|present| match (present, name.parse()) {
            (GeneralName::IPAddress(bytes), Ok(IpAddr::V4(address))) => *bytes == address.octets(),
            (GeneralName::IPAddress(bytes), Ok(IpAddr::V6(address))) => *bytes == address.octets(),
            (GeneralName::DNSName(present), Err(_)) => present.eq_ignore_ascii_case(name),
            _ => false,
        })
    };
    let mut extensions = certificate.extensions().iter().map(|extension| extension.parsed_extension());
    let has_key_id = extensions.any(|extension| matches!(extension, ParsedExtension::AuthorityKeyIdentifier(_)));
    all_names(names).filter(|name| !has(name)).chain((!has_key_id).then_some("authority key identifier")).collect()
}
