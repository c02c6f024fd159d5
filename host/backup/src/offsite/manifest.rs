//! The signed list of a backup's contents. Anyone with the public recovery key can encrypt a backup, so only the cluster's
//! signature shows who wrote it.

use super::catalog::Backup;
use anyhow::{Context, anyhow, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{self, SHA256};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};

pub const FORMAT: u32 = 1;
/// Enough for 100,000 volumes.
pub const LIMIT_BYTES: u64 = 16 << 20;
/// The hexadecimal digits of a fingerprint.
const FINGERPRINT_DIGITS: usize = 32;

/// It is not encrypted, so it names no claim.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    pub backup: String,
    pub epoch: u64,
    /// The store's revision, which orders the backups of an epoch whatever the clocks say.
    pub revision: u64,
    /// The SHA-256 of each archive, by its name in the bucket.
    pub archives: BTreeMap<String, String>,
    /// The node whose archive has a volume, by the [`fingerprint`] of the name of the volume's directory.
    pub volumes: BTreeMap<String, String>,
    /// In an incremental backup, each volume's data, by the same fingerprint.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub snapshots: BTreeMap<String, Snapshot>,
    /// Whether a volume and the other volumes of its pods are from one moment, by the same fingerprint.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub point_in_time: BTreeMap<String, bool>,
    /// The volumes that changed while they were read, and so make the backup partial, by the same fingerprint.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub inconsistent: BTreeSet<String>,
    /// The loaded images, by a fingerprint of their content. Release 0.5.0 would reject them in `archives`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, StoredImage>,
}

/// The archive of a loaded image for one architecture. Several backups can name it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredImage {
    /// Its name in the bucket.
    pub object: String,
    pub sha256: String,
    /// The [`fingerprint`] of the public key that it is encrypted for.
    pub recipient: String,
}

/// A restic snapshot. Its ID is its digest, and it has those of its data, so the manifest's signature covers them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Snapshot {
    /// The repository's path in the bucket.
    pub repository: String,
    pub id: String,
    /// When it was begun. It is older than its backup if its claim has a longer interval.
    pub time: jiff::Timestamp,
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    public_key: String,
    signature: String,
    /// As text, so that the signed bytes stay as they are.
    manifest: String,
}

fn hex(digest: digest::Digest) -> String {
    hex::encode(digest)
}

pub fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&SHA256, bytes))
}

pub fn fingerprint(bytes: impl AsRef<[u8]>) -> String {
    sha256(bytes.as_ref())[..FINGERPRINT_DIGITS].to_owned()
}

impl Manifest {
    /// The signed digest of an object in the bucket.
    pub fn sha256_of(&self, object: &str) -> Option<&String> {
        let image = self.images.values().find(|image| image.object == object);
        self.archives.get(object).or(image.map(|image| &image.sha256))
    }

    pub fn sign(&self, key: &Ed25519KeyPair) -> anyhow::Result<Vec<u8>> {
        let manifest = serde_json::to_string(self)?;
        let signature = STANDARD.encode(key.sign(manifest.as_bytes()));
        Ok(serde_json::to_vec(&Envelope { public_key: STANDARD.encode(key.public_key()), signature, manifest })?)
    }

    /// Checks the signature and that the bucket has exactly the signed archives. Also returns the signer's fingerprint.
    pub fn verify(bytes: &[u8], backup: &Backup) -> anyhow::Result<(Self, String)> {
        let envelope: Envelope = serde_json::from_slice(bytes).context("its manifest is damaged")?;
        let public_key = STANDARD.decode(&envelope.public_key).unwrap_or_default();
        let signature = STANDARD.decode(&envelope.signature).unwrap_or_default();
        let verified = UnparsedPublicKey::new(&ED25519, &public_key).verify(envelope.manifest.as_bytes(), &signature);
        verified.map_err(|_| anyhow!("its manifest does not match its signature"))?;
        let content: serde_json::Value = serde_json::from_str(&envelope.manifest)?;
        kubus_proto::format::check("backup manifest", u32::deserialize(&content["format"])?, FORMAT)?;
        let manifest = Self::deserialize(content)?;
        ensure!(manifest.backup == backup.name(), "its manifest belongs to {:?}", manifest.backup);
        let listed = backup.nodes.iter().map(|node| backup.volumes_object(node)).chain([backup.cluster_object()]);
        let listed: Vec<String> = listed.collect();
        if let Some(missing) = manifest.archives.keys().find(|name| !listed.contains(name)) {
            anyhow::bail!("{missing:?} is not in the bucket");
        }
        ensure!(manifest.archives.contains_key(&backup.cluster_object()), "its cluster archive is not signed");
        Ok((manifest, fingerprint(public_key)))
    }
}

/// Computes the SHA-256 of what is written or read through it.
pub struct Hashed<T> {
    pub inner: T,
    context: digest::Context,
    /// A reader fails at its end if the content has another digest.
    expected: Option<String>,
}

impl<T> Hashed<T> {
    pub fn new(inner: T, expected: Option<String>) -> Self {
        Self { inner, context: digest::Context::new(&SHA256), expected }
    }

    pub fn sha256(&self) -> String {
        hex(self.context.clone().finish())
    }
}

impl<T: Write> Write for Hashed<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.context.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<T: Read> Read for Hashed<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.context.update(&buffer[..count]);
        let is_end = count == 0 && !buffer.is_empty();
        if is_end && self.expected.as_ref().is_some_and(|expected| *expected != self.sha256()) {
            return Err(io::Error::other("it is not the archive that the cluster signed"));
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalog::State;
    use super::*;

    #[test]
    fn a_manifest_vouches_only_for_its_own_unchanged_backup() {
        let key = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("a key");
        let nodes = vec!["a".to_owned()];
        let backup = Backup { state: State::Partial, nodes, ..Backup::new(jiff::Timestamp::UNIX_EPOCH, "own") };
        let archives = [backup.cluster_object(), backup.volumes_object("a")].map(|name| (name, "00".to_owned())).into();
        let manifest = Manifest { format: FORMAT, backup: backup.name(), archives, ..Manifest::default() };
        let signed = String::from_utf8(manifest.sign(&key).expect("signs")).expect("JSON");
        assert_eq!(Manifest::verify(signed.as_bytes(), &backup).expect("valid").1, fingerprint(key.public_key()));
        for (signed, backup, expected) in [
            (signed.replace("\"00", "\"01"), backup.clone(), "does not match its signature"),
            (signed.clone(), Backup { cluster: "other".to_owned(), ..backup.clone() }, "belongs to"),
            (signed.clone(), Backup { nodes: Vec::new(), ..backup.clone() }, "is not in the bucket"),
            (signed.clone(), Backup { state: State::Complete, ..backup.clone() }, "is not in the bucket"),
        ] {
            let error = Manifest::verify(signed.as_bytes(), &backup).expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_replaced_archive_fails_at_its_end() {
        let mut written = Hashed::new(Vec::new(), None);
        written.write_all(b"signed").expect("writes");
        let read = |content: &[u8]| io::read_to_string(Hashed::new(content, Some(written.sha256()))).is_ok();
        assert!(read(b"signed") && !read(b"forged") && !read(b"sign"));
    }
}
