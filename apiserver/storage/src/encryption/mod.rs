//! Encryption at rest: the configured resources (Secrets, with `kubus up`) never reach a disk in plaintext.
//!
//! Objects are plaintext in memory. They are sealed (encrypted and authenticated) when they leave it for a disk or
//! another API server: a Raft log entry when the leader creates it, state and change log rows when a replica writes
//! them, a snapshot when it is sent. Reads, watches, selectors and `apply` are therefore unaffected, and writing a
//! Secret costs a few microseconds. Encrypting objects in memory would slow every read for no gain, since the keys are
//! in the same memory. Each replica encrypts its own store, so a key change needs no Raft write and no new
//! resourceVersion: a replica that starts with a changed configuration rewrites its store (`raft::rewrite`).
//!
//! To rotate a key, add the new key after the old one and restart each API server; move it first and restart each
//! again; then remove the old key. To enable encryption with several API servers, list `identity: {}` last and restart
//! each. Then remove it and restart each again, which encrypts what came from members that had no key yet.
//! <https://kubernetes.io/docs/tasks/administer-cluster/encrypt-data/>

mod configuration;
mod key;

pub use configuration::ConfigurationError;
pub use key::KeyId;

use configuration::Rule;
use key::Key;
use std::borrow::Cow;
use std::path::PathBuf;

/// The first byte of sealed data. Plaintext is always MessagePack, which never starts with this byte.
const SEALED: u8 = 0xc1;

/// Which resources are encrypted, and all keys that can decrypt them. The default encrypts nothing.
#[derive(Debug, Default)]
pub struct Keyring {
    /// The configuration file, for error messages.
    file: PathBuf,
    keys: Vec<Key>,
    /// The first matching rule applies.
    rules: Vec<Rule>,
}

/// Sealed data cannot be decrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsealError {
    /// The key is not in the keyring.
    #[error("it is encrypted with a key (fingerprint {id}) that is not in {file}{known}")]
    Key {
        /// The key's fingerprint.
        id: KeyId,
        /// The configuration file, or the flag that is missing.
        file: String,
        /// The keys that the file has, formatted for the message.
        known: String,
    },
    /// The data was modified, or belongs to another record.
    #[error("encrypted data is damaged or belongs to another record")]
    Damaged,
}

impl Keyring {
    /// Whether objects of `resource` (`<group>/<plural>`) are encrypted.
    pub fn covers(&self, resource: &str) -> bool {
        self.writer(resource).is_some()
    }

    fn writer(&self, resource: &str) -> Option<&Key> {
        let rule = self.rules.iter().find(|rule| rule.matches(resource))?;
        self.keys.get(rule.writer?)
    }

    /// Encrypts `plain`, which holds an object of `resource`, if that resource is configured for encryption. The
    /// associated data `aad` binds the result to its location: it cannot be decrypted with any other.
    pub fn seal(&self, resource: &str, aad: &[u8], plain: Vec<u8>) -> Vec<u8> {
        match self.writer(resource) {
            Some(key) => key.seal(aad, &plain),
            None => plain,
        }
    }

    /// Encrypts data that holds objects of several resources, with the first write key.
    pub fn seal_mixed(&self, aad: &[u8], plain: Vec<u8>) -> Vec<u8> {
        match self.rules.iter().find_map(|rule| self.keys.get(rule.writer?)) {
            Some(key) => key.seal(aad, &plain),
            None => plain,
        }
    }

    /// Decrypts data that was sealed with `aad`. Plaintext is returned unchanged.
    pub fn open<'a>(&self, aad: &[u8], bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, UnsealError> {
        let Some(id) = sealed_with(bytes)? else { return Ok(Cow::Borrowed(bytes)) };
        let key = self.keys.iter().find(|key| key.id == id);
        let key = key.ok_or_else(|| self.missing(id))?;
        key.open(aad, bytes).map(Cow::Owned).ok_or(UnsealError::Damaged)
    }

    /// Whether the data is plaintext or sealed with a current write key.
    pub fn is_current(&self, bytes: &[u8]) -> bool {
        match sealed_with(bytes) {
            Ok(id) => id.is_none_or(|id| self.writers().contains(&id)),
            Err(_) => false,
        }
    }

    /// Fingerprints of the write keys.
    pub fn writers(&self) -> Vec<KeyId> {
        self.rules.iter().filter_map(|rule| Some(self.keys.get(rule.writer?)?.id)).collect()
    }

    /// Fails unless the keyring has all of `ids`, the keys that a store was encrypted with.
    pub fn require(&self, ids: &[KeyId]) -> Result<(), UnsealError> {
        let missing = ids.iter().find(|id| !self.keys.iter().any(|key| key.id == **id));
        missing.map_or(Ok(()), |id| Err(self.missing(*id)))
    }

    fn missing(&self, id: KeyId) -> UnsealError {
        let names: Vec<String> = self.keys.iter().map(|key| format!("{} ({})", key.name, key.id)).collect();
        let known = if names.is_empty() { String::new() } else { format!(", which has {}", names.join(", ")) };
        let file = if self.file.as_os_str().is_empty() {
            "any key file: --encryption-provider-config is not set".to_owned()
        } else {
            self.file.display().to_string()
        };
        UnsealError::Key { id, file, known }
    }
}

/// The key that sealed `bytes`, or `None` for plaintext.
fn sealed_with(bytes: &[u8]) -> Result<Option<KeyId>, UnsealError> {
    match bytes.split_first() {
        Some((&SEALED, rest)) => rest.first_chunk().map(|id| Some(KeyId(*id))).ok_or(UnsealError::Damaged),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests;
