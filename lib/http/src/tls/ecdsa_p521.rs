//! Adds the verification of ECDSA on P-521 to ring's algorithms. Go verifies it, so some private CAs use it.

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{Signature, VerifyingKey};
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use sha2::{Digest, Sha256, Sha384, Sha512};
use std::sync::LazyLock;

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

#[derive(Debug)]
enum P521 {
    Sha256,
    Sha384,
    Sha512,
}

/// A certificate may use any of the hashes, but a handshake only SHA-512.
const FOR_CERTIFICATES: &[Algorithm] = &[&P521::Sha256, &P521::Sha384, &P521::Sha512];
const FOR_HANDSHAKES: &[Algorithm] = &[&P521::Sha512];

pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let built_in = crate::tls::provider().signature_verification_algorithms;
    WebPkiSupportedAlgorithms {
        all: [built_in.all, FOR_CERTIFICATES].concat().leak(),
        mapping: [built_in.mapping, &[(SignatureScheme::ECDSA_NISTP521_SHA512, FOR_HANDSHAKES)]].concat().leak(),
    }
});

impl SignatureVerificationAlgorithm for P521 {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(key).or(Err(InvalidSignature))?;
        let signature = Signature::from_der(signature).or(Err(InvalidSignature))?;
        // The hash is read as a big-endian number, so leading zeros give all three one length.
        let mut hash = [0; 64];
        match self {
            Self::Sha256 => hash[32..].copy_from_slice(&Sha256::digest(message)),
            Self::Sha384 => hash[16..].copy_from_slice(&Sha384::digest(message)),
            Self::Sha512 => hash.copy_from_slice(&Sha512::digest(message)),
        }
        key.verify_prehash(&hash, &signature).or(Err(InvalidSignature))
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self {
            Self::Sha256 => alg_id::ECDSA_SHA256,
            Self::Sha384 => alg_id::ECDSA_SHA384,
            Self::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}
