//! Handshakes and chain checks with X.509 version 1 certificates.

use super::*;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, PublicKeyData, SigningKey};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::ServerName;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::{TlsAcceptor, TlsConnector};

const ECDSA_WITH_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = match u16::try_from(content.len()).expect("small").to_be_bytes() {
        [0, low] if low < 0x80 => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [vec![tag], length, content].concat()
}

fn new_ca() -> (CertificateDer<'static>, KeyPair) {
    let (mut parameters, key) =
        (CertificateParams::default(), KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"));
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (parameters.self_signed(&key).expect("a CA").der().clone(), key)
}

/// Valid from 2020 to 2040.
fn version_1(key: &KeyPair, (ca, ca_key): &(CertificateDer<'static>, KeyPair)) -> CertificateDer<'static> {
    let name = parse(ca).expect("a CA").subject().as_raw().to_vec();
    let validity = der(0x30, &[b"\x17\x0d200101000000Z", b"\x17\x0d400101000000Z"]);
    let signed = der(0x30, &[&[2, 1, 1], ECDSA_WITH_SHA256, &name, &validity, &name, &key.subject_public_key_info()]);
    let signature = der(3, &[&[0], &ca_key.sign(&signed).expect("a signature")]);
    der(0x30, &[&signed, ECDSA_WITH_SHA256, &signature]).into()
}

fn private(key: &KeyPair) -> PrivateKeyDer<'static> {
    key.serialize_der().try_into().expect("PKCS #8")
}

#[expect(clippy::disallowed_methods, reason = "it selects the protocol version")]
async fn shakes_hands(version: &'static SupportedProtocolVersion, server: CertifiedKey, client: CertifiedKey) -> bool {
    let provider = Arc::new(crate::tls::provider());
    let server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[version])
        .expect("supported")
        .with_client_cert_verifier(Arc::new(CertificateRequest::optional(Vec::new())))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(server)));
    let client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .expect("supported")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier::insecure()))
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(client)));
    let (near, far) = tokio::io::duplex(1 << 16);
    let name = ServerName::try_from("localhost").expect("a name");
    let connected = TlsConnector::from(Arc::new(client)).connect(name, near);
    tokio::try_join!(connected, TlsAcceptor::from(Arc::new(server)).accept(far)).is_ok()
}

#[tokio::test]
async fn version_1_certificate_completes_a_handshake_only_with_its_key() {
    let (key, other_key) = (
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"),
    );
    let chain = vec![version_1(&key, &new_ca())];
    assert!(certified_key(chain.clone(), private(&other_key)).is_err());
    let own = certified_key(chain.clone(), private(&key)).expect("they match");
    let mismatched =
        CertifiedKey::new(chain, rustls::crypto::ring::sign::any_supported_type(&private(&other_key)).expect("a key"));
    for version in [&TLS12, &TLS13] {
        assert!(shakes_hands(version, own.clone(), own.clone()).await, "{version:?}");
        assert!(!shakes_hands(version, mismatched.clone(), own.clone()).await, "{version:?}");
        assert!(!shakes_hands(version, own.clone(), mismatched.clone()).await, "{version:?}");
    }
}

#[test]
fn version_1_client_certificate_needs_a_trusted_issuer_and_a_valid_date() {
    const YEAR_SECONDS: u64 = 31_557_600;
    // Both have the same name.
    let (trusted, untrusted, key) =
        (new_ca(), new_ca(), KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"));
    let mut roots = RootCertStore::empty();
    roots.add(trusted.0.clone()).expect("a root");
    let ca = ClientCa::new(vec![trusted.0.clone()], Arc::new(roots), &[]).expect("a verifier");
    for (issuer, year, expected) in [
        (&trusted, 2030, Ok(())),
        (&trusted, 2019, Err(CertificateError::NotValidYet.into())),
        (&trusted, 2041, Err(CertificateError::Expired.into())),
        (&untrusted, 2030, Err(CertificateError::UnknownIssuer.into())),
    ] {
        let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * YEAR_SECONDS));
        assert_eq!(ca.check(&version_1(&key, issuer), std::slice::from_ref(&issuer.0), now), expected, "{year}");
    }
}

#[test]
fn required_client_certificate_needs_a_listed_ca() {
    let trusted = new_ca();
    let mut roots = RootCertStore::empty();
    roots.add(trusted.0.clone()).expect("a root");
    let ca = ClientCa::new(vec![trusted.0.clone()], Arc::new(roots), &[]).expect("a verifier");
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let certificates = [version_1(&key, &trusted), version_1(&key, &new_ca())];
    for (request, is_mandatory, expected) in [
        (CertificateRequest::optional(Vec::new()), false, [true, true]),
        (CertificateRequest::required(Vec::new(), vec![Arc::new(ca)]), true, [true, false]),
        (CertificateRequest::required(Vec::new(), Vec::new()), true, [false, false]),
    ] {
        let accepted =
            certificates.each_ref().map(|leaf| request.verify_client_cert(leaf, &[], UnixTime::now()).is_ok());
        assert_eq!((request.client_auth_mandatory(), accepted), (is_mandatory, expected));
    }
}

#[test]
fn alternative_names_replace_the_server_name_but_not_the_chain() {
    let certificate = rcgen::generate_simple_self_signed(["web.test".to_owned()]).expect("a certificate").cert;
    for (root, names, server, expected) in [
        (certificate.der(), "", "web.test", true),
        (certificate.der(), "", "other.test", false),
        (certificate.der(), "spiffe://a web.test", "other.test", true),
        (certificate.der(), "other.test", "web.test", false),
        (&new_ca().0, "web.test", "other.test", false),
    ] {
        let mut roots = RootCertStore::empty();
        roots.add(root.clone()).expect("a root");
        let alternatives = names.split_whitespace().map(str::to_owned).collect();
        let verifier = ServerVerifier::for_backend(Arc::new(roots), Vec::new(), alternatives).expect("a verifier");
        let name = ServerName::try_from(server).expect("a name");
        let result = verifier.verify_server_cert(certificate.der(), &[], &name, &[], UnixTime::now());
        assert_eq!(result.is_ok(), expected, "{names} {server}: {result:?}");
    }
}

#[test]
fn server_certificate_marked_as_a_ca_needs_its_name_its_purpose_and_a_trusted_issuer() {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    let trusted = new_ca();
    let verifier = ServerVerifier::system_and(vec![trusted.0.clone()]);
    for ((ca, ca_key), name, purpose, expected) in [
        (&trusted, "web.test", ServerAuth, true),
        (&trusted, "other.test", ServerAuth, false),
        (&trusted, "web.test", ClientAuth, false),
        (&new_ca(), "web.test", ServerAuth, false),
    ] {
        let mut parameters = CertificateParams::new([name.to_owned()]).expect("a name");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.extended_key_usages = vec![purpose];
        let issuer = rcgen::Issuer::from_ca_cert_der(ca, ca_key).expect("a CA");
        let leaf = parameters
            .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"), &issuer)
            .expect("a certificate");
        let server = ServerName::try_from("web.test").expect("a name");
        let result = verifier.verify_server_cert(leaf.der(), &[], &server, &[], UnixTime::now());
        assert_eq!(result.is_ok(), expected, "{name}: {result:?}");
    }
}
