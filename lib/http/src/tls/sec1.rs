//! Converts private keys to SEC1 for kubeconfigs. Java's fabric8 client takes every PKCS #8 key for RSA.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;

/// The object identifier of P-256, in DER.
const CURVE: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
/// What ring writes before and after it, up to the private key.
const BEFORE_CURVE: &[u8] = b"\x30\x81\x87\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01";
const AFTER_CURVE: &[u8] = b"\x04\x6d\x30\x6b\x02\x01\x01\x04\x20";
const PRIVATE_BYTES: usize = 32;
const PEM_WIDTH: usize = 64;

/// The PEM of a P-256 key that Kubus generated, as `EC PRIVATE KEY`. Any other key is returned unchanged.
pub fn to_sec1(pem: &[u8]) -> Vec<u8> {
    let convert = || {
        let key = PrivatePkcs8KeyDer::from_pem_slice(pem).ok()?;
        let rest = key.secret_pkcs8_der().strip_prefix(&*[BEFORE_CURVE, CURVE, AFTER_CURVE].concat())?;
        let (private, public) = rest.split_at_checked(PRIVATE_BYTES)?;
        let text = STANDARD.encode([b"\x30\x77\x02\x01\x01\x04\x20", private, b"\xa0\x0a", CURVE, public].concat());
        let lines = text.as_bytes().chunks(PEM_WIDTH).collect::<Vec<_>>().join(&b'\n');
        Some([b"-----BEGIN EC PRIVATE KEY-----\n", &lines[..], b"\n-----END EC PRIVATE KEY-----\n"].concat())
    };
    convert().unwrap_or_else(|| pem.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{KeyPair, PublicKeyData};
    use rustls::pki_types::PrivateSec1KeyDer;

    #[test]
    fn a_p256_key_becomes_sec1_and_others_stay() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let sec1 = PrivateSec1KeyDer::from_pem_slice(&to_sec1(key.serialize_pem().as_bytes())).expect("SEC1");
        let signer = rustls::crypto::ring::sign::any_ecdsa_type(&sec1.into()).expect("a valid key");
        assert_eq!(signer.public_key().as_deref(), Some(&key.subject_public_key_info()[..]));
        let other = KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("a key").serialize_pem();
        assert_eq!(to_sec1(other.as_bytes()), other.as_bytes());
    }
}
