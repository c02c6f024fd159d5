//! Reads a bucket's backups, and checks them against their signatures.

use super::RestoreArgs;
use super::choice::{self, Candidate, Proof};
use super::namespace::Author;
use crate::offsite::catalog::{self, Backup};
use crate::offsite::manifest::{self, Hashed, Manifest, Snapshot};
use crate::offsite::restic::Contents;
use crate::offsite::survey::LocalVolume;
use crate::offsite::{BucketArgs, key, known_signers, relay};
use anyhow::Context;
use jiff::Timestamp;
use kubus_host::bucket::Bucket;
use kubus_host::{Home, Step, step};
use ring::signature::{Ed25519KeyPair, KeyPair};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};

const CONTENTS_LIMIT_BYTES: u64 = 64 << 20;
const MARKER: &[u8] = b"{}";

/// How a bucket is reached.
pub enum Store {
    Direct(Box<Bucket>),
    /// Through the cluster's API, with the size of each object.
    Relayed(Author, BTreeMap<String, u64>),
}

impl Store {
    fn get(&self, name: &str) -> Box<dyn Read + '_> {
        match self {
            Self::Direct(bucket) => Box::new(bucket.get(name)),
            Self::Relayed(author, sizes) => {
                Box::new(relay::Download::new(author, name, sizes.get(name).copied().unwrap_or_default()))
            }
        }
    }
}

pub struct Source {
    store: Store,
    key: age::pq::Identity,
    /// The finished backups, oldest first.
    pub candidates: Vec<Candidate>,
    /// Those and the unfinished ones.
    listed: Vec<Backup>,
}

impl Source {
    pub fn open(args: &RestoreArgs, home: &Home) -> anyhow::Result<Self> {
        let key = args.key.as_deref().context("pass the recovery key with --key FILE")?;
        Self::new(Store::Direct(args.bucket.open(home)?.into()), key)
    }

    pub fn new(store: Store, key_file: &std::path::Path) -> anyhow::Result<Self> {
        let key = key::read(key_file)?;
        let _progress = step("Reading the backups' manifests");
        let listed = catalog::backups(&match &store {
            Store::Direct(bucket) => bucket.list()?,
            Store::Relayed(_, sizes) => Vec::from_iter(sizes.clone()),
        });
        let finished = listed.iter().filter(|backup| backup.is_finished()).cloned();
        let candidates =
            finished.map(|backup| verify(|name| store.get(name), backup)).collect::<anyhow::Result<_>>()?;
        Ok(Self { store, key, candidates, listed })
    }

    /// The signer of what this machine has uploaded to the bucket for this recovery key.
    pub fn known_signer(&self, bucket: &BucketArgs) -> Option<String> {
        known_signers::recall(bucket.bucket.as_deref()?, &self.key.to_public().to_string())
    }

    /// Shows a returning original that a replacement exists, before its first backup does: with an unfinished one of its epoch.
    pub fn announce(&self, cluster: &str, epoch: u64) -> anyhow::Result<()> {
        if self.listed.iter().any(|other| other.cluster == cluster && other.epoch == Some(epoch)) {
            return Ok(());
        }
        // A name has whole seconds, and must not be that of a backup.
        let mut seconds = (Timestamp::now().as_second()..).filter_map(|second| Timestamp::from_second(second).ok());
        let time = seconds.find(|time| self.listed.iter().all(|other| other.time != *time)).unwrap_or_default();
        let marker = Backup { epoch: Some(epoch), ..Backup::new(time, cluster) };
        let mut upload = self.bucket()?.upload(&marker.manifest_object().unwrap_or_default(), MARKER.len())?;
        upload.write_all(MARKER)?;
        upload.complete()
    }

    pub fn bucket(&self) -> anyhow::Result<&Bucket> {
        let Store::Direct(bucket) = &self.store else { anyhow::bail!("this needs the bucket's credentials") };
        Ok(bucket)
    }

    /// Where an incremental backup has the volumes of `holder`.
    pub fn contents(&self, from: &Candidate, holder: &str, progress: &Step) -> anyhow::Result<Contents> {
        let mut bytes = Vec::new();
        self.archive(from, &from.backup.volumes_object(holder), progress)?
            .take(CONTENTS_LIMIT_BYTES)
            .read_to_end(&mut bytes)?;
        anyhow::ensure!((bytes.len() as u64) < CONTENTS_LIMIT_BYTES, "its list of volumes is too long");
        Ok(serde_json::from_slice(&bytes)?)
    }

    /// The tar archive in an object of a backup. Nothing of it may be used before it has been read to its end.
    pub fn archive<'a>(
        &'a self,
        from: &Candidate,
        object: &str,
        progress: &'a Step,
    ) -> anyhow::Result<impl Read + use<'a>> {
        let signed = from.manifest().map(|manifest| manifest.sha256_of(object).cloned().context("it is not signed"));
        let unreadable = || format!("cannot read {object}");
        let download = Counted { inner: self.store.get(object), bytes: 0, progress };
        let download = Hashed::new(download, signed.transpose().with_context(unreadable)?);
        // age's error has the text of its source, which would be printed twice.
        let decryptor =
            age::Decryptor::new(download).map_err(|error| anyhow::anyhow!("{error}")).with_context(unreadable)?;
        let plain = decryptor.decrypt([&self.key as &dyn age::Identity].into_iter());
        Ok(zstd::Decoder::new(plain.with_context(|| format!("this key does not decrypt {object}"))?)?)
    }
}

/// Whether a backup differs from its manifest. Credentials that cannot read it show no damage.
pub fn is_damaged(bucket: &Bucket, backup: &Backup) -> bool {
    backup.is_finished()
        && authenticate(bucket, backup.clone()).is_ok_and(|found| matches!(found.proof, Proof::Invalid(_)))
}

/// The manifest of a finished backup that is intact, whoever has signed it.
pub fn signed_manifest(bucket: &Bucket, backup: &Backup) -> anyhow::Result<Option<Manifest>> {
    Ok(authenticate(bucket, backup.clone())?.manifest().cloned())
}

/// The same if `key` has.
pub fn own_manifest(bucket: &Bucket, backup: &Backup, key: &Ed25519KeyPair) -> anyhow::Result<Option<Manifest>> {
    if !backup.is_finished() {
        return Ok(None);
    }
    let candidate = authenticate(bucket, backup.clone())?;
    Ok(candidate.manifest().filter(|_| candidate.signer() == Some(&manifest::fingerprint(key.public_key()))).cloned())
}

/// The finished backups, oldest first, or only the one with this name.
pub fn candidates(bucket: &Bucket, name: Option<&str>) -> anyhow::Result<Vec<Candidate>> {
    let is_wanted = |backup: &Backup| backup.is_finished() && name.is_none_or(|name| backup.name() == name);
    catalog::backups(&bucket.list()?).into_iter().filter(is_wanted).map(|backup| authenticate(bucket, backup)).collect()
}

/// A volume's snapshot in a backup that `key` has signed.
pub fn own_snapshot(
    bucket: &Bucket,
    name: &str,
    key: &Ed25519KeyPair,
    volume: &LocalVolume,
) -> anyhow::Result<Snapshot> {
    let found = candidates(bucket, Some(name))?;
    let backup = choice::named(&found, name)?;
    backup.check(Some(&manifest::fingerprint(key.public_key())))?;
    backup.snapshot_of(volume).cloned().with_context(|| format!("the backup {name} does not have its data"))
}

fn authenticate(bucket: &Bucket, backup: Backup) -> anyhow::Result<Candidate> {
    verify(|name| bucket.get(name), backup)
}

fn verify<R: Read>(get: impl FnOnce(&str) -> R, mut backup: Backup) -> anyhow::Result<Candidate> {
    let Some(object) = backup.manifest_object() else { return Ok(Candidate { backup, proof: Proof::Unsigned }) };
    let mut bytes = Vec::new();
    // An older backup must not be chosen only because a request failed.
    get(&object).take(manifest::LIMIT_BYTES).read_to_end(&mut bytes)?;
    let proof = match Manifest::verify(&bytes, &backup) {
        Ok((manifest, signer)) => {
            backup.epoch = Some(manifest.epoch);
            let mut nodes = backup.nodes.clone();
            nodes.retain(|node| manifest.archives.contains_key(&backup.volumes_object(node)));
            backup.nodes = nodes;
            Proof::Signed { manifest, signer }
        }
        Err(error) => Proof::Invalid(format!("{error:#}")),
    };
    Ok(Candidate { backup, proof })
}

/// Shows how much has been read.
struct Counted<'a, R> {
    inner: R,
    bytes: usize,
    progress: &'a Step,
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.bytes += count;
        self.progress.update(&format!("{} MB", self.bytes / 1_000_000));
        Ok(count)
    }
}
