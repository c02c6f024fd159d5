//! One encryption key. Each record is encrypted with its own data key, derived from this key and a random salt, so the
//! number of writes is unlimited. With random nonces alone, a key would be safe for only four billion records.

use super::SEALED;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Length of a record's random salt, in bytes.
const SALT_BYTES: usize = 24;
/// Length of a data key, in bytes.
const DATA_KEY_BYTES: usize = 32;
/// Length of the header before the ciphertext: marker byte, key fingerprint and salt.
const HEADER_BYTES: usize = 1 + ID_BYTES + SALT_BYTES;
const ID_BYTES: usize = 8;
/// The HKDF salt. It separates these keys from others derived from the same secret.
const PURPOSE: &[u8] = b"kubus encryption at rest v1";

/// A key's fingerprint, which reveals nothing about the key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyId(pub(super) [u8; ID_BYTES]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A key from the configuration.
pub struct Key {
    /// Its name in the configuration.
    pub name: String,
    /// Its fingerprint.
    pub id: KeyId,
    root: Prk,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({}, {})", self.name, self.id)
    }
}

struct Length(usize);

impl KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

impl Key {
    /// Derives a key from a secret.
    pub fn new(name: &str, secret: &[u8]) -> Self {
        let root = Salt::new(HKDF_SHA256, PURPOSE).extract(secret);
        let mut id = [0; ID_BYTES];
        derive(&root, &[b"fingerprint"], &mut id);
        Self { name: name.to_owned(), id: KeyId(id), root }
    }

    /// Derives the data key and nonce of one record.
    fn data_key(&self, salt: &[u8]) -> (LessSafeKey, Nonce) {
        let mut material = [0; DATA_KEY_BYTES + NONCE_LEN];
        derive(&self.root, &[b"piece", salt], &mut material);
        let (key, nonce) = material.split_at(DATA_KEY_BYTES);
        let key = UnboundKey::new(&AES_256_GCM, key).expect("the key has the length of the algorithm");
        let nonce = Nonce::try_assume_unique_for_key(nonce).expect("the nonce has its length");
        (LessSafeKey::new(key), nonce)
    }

    /// Encrypts `plain` with the associated data `aad`.
    pub fn seal(&self, aad: &[u8], plain: &[u8]) -> Vec<u8> {
        // The thread-local generator is cryptographically secure.
        let salt: [u8; SALT_BYTES] = rand::random();
        let (key, nonce) = self.data_key(&salt);
        let mut out = Vec::with_capacity(HEADER_BYTES + plain.len() + AES_256_GCM.tag_len());
        out.push(SEALED);
        out.extend_from_slice(&self.id.0);
        out.extend_from_slice(&salt);
        out.extend_from_slice(plain);
        let tag = key.seal_in_place_separate_tag(nonce, Aad::from(aad), &mut out[HEADER_BYTES..]);
        out.extend_from_slice(tag.expect("no record has 64 GiB").as_ref());
        out
    }

    /// Decrypts `sealed`. Returns `None` unless this key encrypted it with the same `aad`.
    pub fn open(&self, aad: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (header, body) = sealed.split_at_checked(HEADER_BYTES)?;
        let (key, nonce) = self.data_key(&header[1 + ID_BYTES..]);
        let mut body = body.to_vec();
        let length = key.open_in_place(nonce, Aad::from(aad), &mut body).ok()?.len();
        body.truncate(length);
        Some(body)
    }
}

fn derive(root: &Prk, info: &[&[u8]], out: &mut [u8]) {
    let length = Length(out.len());
    root.expand(info, length).and_then(|material| material.fill(out)).expect("so few bytes can always be derived");
}
