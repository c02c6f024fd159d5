//! Authenticated encryption of tickets and sessions. The key is derived from the cluster CA's key, so every gateway
//! opens what another has sealed and none stores anything.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};

/// Separates this use of the CA key from any other.
const SALT: &[u8] = b"kubus dashboard v1";
/// Bytes of the random value from which the key of one message is derived.
const SEED_BYTES: usize = 24;

/// Seals and opens messages.
pub(super) struct Seal(Prk);

impl Seal {
    pub(super) fn new(secret: &[u8]) -> Self {
        Self(Salt::new(HKDF_SHA256, SALT).extract(secret))
    }

    /// Encrypts `message`. Opening it needs the same `context`.
    pub(super) fn seal(&self, context: &str, mut message: Vec<u8>) -> Option<String> {
        let seed: [u8; SEED_BYTES] = rand::random();
        self.key(&seed)?.seal_in_place_append_tag(nonce(), Aad::from(context), &mut message).ok()?;
        Some(URL_SAFE_NO_PAD.encode([&seed[..], &message].concat()))
    }

    /// Returns the message, unless `sealed` was altered or has another key or context.
    pub(super) fn open(&self, context: &str, sealed: &str) -> Option<Vec<u8>> {
        let mut bytes = URL_SAFE_NO_PAD.decode(sealed).ok()?;
        let (seed, message) = bytes.split_at_mut_checked(SEED_BYTES)?;
        Some(self.key(seed)?.open_in_place(nonce(), Aad::from(context), message).ok()?.to_vec())
    }

    fn key(&self, seed: &[u8]) -> Option<LessSafeKey> {
        Some(LessSafeKey::new(UnboundKey::from(self.0.expand(&[seed], &CHACHA20_POLY1305).ok()?)))
    }
}

/// Constant, because each message has a key of its own.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_and_context_open_an_unaltered_message() {
        let seal = Seal::new(b"key");
        let sealed = seal.seal("a", b"message".to_vec()).expect("sealed");
        assert_eq!(Seal::new(b"key").open("a", &sealed).as_deref(), Some(&b"message"[..]));
        assert_eq!((seal.open("b", &sealed), Seal::new(b"other").open("a", &sealed)), (None, None));
        for position in 0..sealed.len() {
            let other = if &sealed[position..=position] == "A" { "B" } else { "A" };
            let altered = [&sealed[..position], other, &sealed[position + 1..]].concat();
            assert_eq!((seal.open("a", &altered), seal.open("a", &sealed[..position])), (None, None), "{position}");
        }
    }
}
