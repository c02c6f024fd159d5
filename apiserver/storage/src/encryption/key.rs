//! One key. Each piece is sealed with a key of its own that is derived from it and from a fresh random salt, so that a key
//! does not wear out however much is written: random nonces alone would be good for four thousand million pieces.

use super::SEALED;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Length of the random part of what a piece is sealed with, in bytes.
const SALT_BYTES: usize = 24;
/// Length of the key of a piece, in bytes.
const PIECE_KEY_BYTES: usize = 32;
/// What stands before the sealed bytes: a mark, the key's fingerprint, the salt.
const HEAD_BYTES: usize = 1 + ID_BYTES + SALT_BYTES;
const ID_BYTES: usize = 8;
/// Names what the keys are for, so that the same secret used elsewhere gives others.
const PURPOSE: &[u8] = b"kubus encryption at rest v1";

/// A key's fingerprint, which tells nothing about the key.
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

/// A key as the configuration names it.
pub struct Key {
    /// Its name there.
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
    /// The key that a secret makes.
    pub fn new(name: &str, secret: &[u8]) -> Self {
        let root = Salt::new(HKDF_SHA256, PURPOSE).extract(secret);
        let mut id = [0; ID_BYTES];
        derive(&root, &[b"fingerprint"], &mut id);
        Self { name: name.to_owned(), id: KeyId(id), root }
    }

    /// The key and the nonce of one piece.
    fn piece(&self, salt: &[u8]) -> (LessSafeKey, Nonce) {
        let mut material = [0; PIECE_KEY_BYTES + NONCE_LEN];
        derive(&self.root, &[b"piece", salt], &mut material);
        let (key, nonce) = material.split_at(PIECE_KEY_BYTES);
        let key = UnboundKey::new(&AES_256_GCM, key).expect("the key has the length of the algorithm");
        let nonce = Nonce::try_assume_unique_for_key(nonce).expect("the nonce has its length");
        (LessSafeKey::new(key), nonce)
    }

    /// Seals `plain` for one `place`.
    pub fn seal(&self, place: &[u8], plain: &[u8]) -> Vec<u8> {
        // The thread's generator is a cryptographic one.
        let salt: [u8; SALT_BYTES] = rand::random();
        let (key, nonce) = self.piece(&salt);
        let mut out = Vec::with_capacity(HEAD_BYTES + plain.len() + AES_256_GCM.tag_len());
        out.push(SEALED);
        out.extend_from_slice(&self.id.0);
        out.extend_from_slice(&salt);
        out.extend_from_slice(plain);
        let tag = key.seal_in_place_separate_tag(nonce, Aad::from(place), &mut out[HEAD_BYTES..]);
        out.extend_from_slice(tag.expect("no piece has 64 GiB").as_ref());
        out
    }

    /// What was sealed for `place` with this key; nothing where it was not.
    pub fn open(&self, place: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (head, body) = sealed.split_at_checked(HEAD_BYTES)?;
        let (key, nonce) = self.piece(&head[1 + ID_BYTES..]);
        let mut body = body.to_vec();
        let length = key.open_in_place(nonce, Aad::from(place), &mut body).ok()?.len();
        body.truncate(length);
        Some(body)
    }
}

fn derive(root: &Prk, about: &[&[u8]], out: &mut [u8]) {
    let length = Length(out.len());
    root.expand(about, length).and_then(|material| material.fill(out)).expect("so few bytes can always be derived");
}
