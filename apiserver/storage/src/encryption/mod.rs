//! Encryption at rest: what an operator names (Secrets, on a cluster of `kubus up`) lies on no disk in plain.
//!
//! Objects are plain in memory and sealed wherever they leave it for a disk or another apiserver: an entry of the Raft log
//! when its leader makes it, rows of the state and of the change log when a replica writes them, a snapshot when it is
//! sent. So reads, watches, selectors and `apply` cost and know nothing of it, and a write of a Secret costs some
//! microseconds. Were objects sealed in memory too, every read would pay, and whoever can read the memory has the keys
//! as well. Each replica seals what it writes by itself, so a changed key takes no write through Raft and no new
//! resourceVersion: a replica that starts with another configuration than before writes its store anew (`raft::rewrite`).
//!
//! To rotate: add the new key behind the old one and restart each apiserver; put it first and restart each again; remove
//! the old one. To turn encryption on where several apiservers run: list `identity: {}` last, restart each, and remove it
//! with a second round, which takes in what came from those that had no key yet.
//! <https://kubernetes.io/docs/tasks/administer-cluster/encrypt-data/>

mod configuration;
mod key;

pub use configuration::ConfigurationError;
pub use key::KeyId;

use configuration::Rule;
use key::Key;
use std::borrow::Cow;
use std::path::PathBuf;

/// The first byte of sealed bytes. MessagePack, which everything plain is, never begins with it.
const SEALED: u8 = 0xc1;

/// Which resources are sealed, and all keys that open them. The default seals nothing.
#[derive(Debug, Default)]
pub struct Keyring {
    /// Where it comes from, for errors.
    file: PathBuf,
    keys: Vec<Key>,
    /// The first that names a resource counts.
    rules: Vec<Rule>,
}

/// Sealed bytes cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsealError {
    /// The key is not there.
    #[error("it is encrypted with a key (fingerprint {id}) that is not in {file}{known}")]
    Key {
        /// The key's fingerprint.
        id: KeyId,
        /// The configuration, or the flag that would name one.
        file: String,
        /// The keys it has.
        known: String,
    },
    /// They were changed, or put in another's place.
    #[error("encrypted data is damaged, or was put in the place of another")]
    Damaged,
}

impl Keyring {
    /// Whether objects of `resource` (`<group>/<plural>`) are sealed.
    pub fn covers(&self, resource: &str) -> bool {
        self.writer(resource).is_some()
    }

    fn writer(&self, resource: &str) -> Option<&Key> {
        let rule = self.rules.iter().find(|rule| rule.names(resource))?;
        self.keys.get(rule.writer?)
    }

    /// Seals `plain`, which holds an object of `resource`, if such objects are sealed. `place` says where it belongs: it
    /// can be opened nowhere else.
    pub fn seal(&self, resource: &str, place: &[u8], plain: Vec<u8>) -> Vec<u8> {
        match self.writer(resource) {
            Some(key) => key.seal(place, &plain),
            None => plain,
        }
    }

    /// Seals what holds objects of several resources, some of which are sealed.
    pub fn seal_mixed(&self, place: &[u8], plain: Vec<u8>) -> Vec<u8> {
        match self.rules.iter().find_map(|rule| self.keys.get(rule.writer?)) {
            Some(key) => key.seal(place, &plain),
            None => plain,
        }
    }

    /// What was sealed for this `place`, or is plain.
    pub fn open<'a>(&self, place: &[u8], bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, UnsealError> {
        let Some(id) = sealed_with(bytes)? else { return Ok(Cow::Borrowed(bytes)) };
        let key = self.keys.iter().find(|key| key.id == id);
        let key = key.ok_or_else(|| self.missing(id))?;
        key.open(place, bytes).map(Cow::Owned).ok_or(UnsealError::Damaged)
    }

    /// Whether bytes are plain, or sealed with a key that still seals something.
    pub fn is_current(&self, bytes: &[u8]) -> bool {
        match sealed_with(bytes) {
            Ok(id) => id.is_none_or(|id| self.writers().contains(&id)),
            Err(_) => false,
        }
    }

    /// Fingerprints of the keys that seal.
    pub fn writers(&self) -> Vec<KeyId> {
        self.rules.iter().filter_map(|rule| Some(self.keys.get(rule.writer?)?.id)).collect()
    }

    /// An error if one of these keys is not there: the store at hand was sealed with them.
    pub fn require(&self, ids: &[KeyId]) -> Result<(), UnsealError> {
        let missing = ids.iter().find(|id| !self.keys.iter().any(|key| key.id == **id));
        missing.map_or(Ok(()), |id| Err(self.missing(*id)))
    }

    fn missing(&self, id: KeyId) -> UnsealError {
        let names: Vec<String> = self.keys.iter().map(|key| format!("{} ({})", key.name, key.id)).collect();
        let known = if names.is_empty() { String::new() } else { format!(", which has {}", names.join(", ")) };
        let file = if self.file.as_os_str().is_empty() {
            "the file of --encryption-provider-config, which was not given".to_owned()
        } else {
            self.file.display().to_string()
        };
        UnsealError::Key { id, file, known }
    }
}

/// The key that sealed these bytes, none where they are plain.
fn sealed_with(bytes: &[u8]) -> Result<Option<KeyId>, UnsealError> {
    match bytes.split_first() {
        Some((&SEALED, rest)) => rest.first_chunk().map(|id| Some(KeyId(*id))).ok_or(UnsealError::Damaged),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests;
