//! The key that signs the manifests of backups. The control planes share it in a Secret.

use super::catalog::Backup;
use super::manifest::fingerprint;
use super::restic;
use super::restore::own_manifest;
use anyhow::{Context, anyhow};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kubus_client::{HasMetadata, Patch, Unless};
use kubus_host::bucket::Bucket;
use kubus_host::stored_keys::{BACKUP_KEY, NEXT_BACKUP_KEY, new_backup_key};
use kubus_host::{Admin, Objects};
use kubus_proto::Reason;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;
use std::collections::BTreeMap;

/// The Secret with the passwords that replaced keys had derived, by the fingerprint of each repository's path.
const EARLIER_PASSWORDS: &str = "kubus-backup-earlier-passwords";

fn secrets(admin: &Admin) -> Objects<'_, Secret> {
    admin.namespaced("kube-system")
}

fn key_of(secret: &Secret) -> anyhow::Result<Ed25519KeyPair> {
    let name = secret.name();
    let stored = secret.data.as_ref().and_then(|data| data.get("key"));
    let key = Ed25519KeyPair::from_pkcs8(stored.map(|key| key.0.as_slice()).unwrap_or_default());
    key.map_err(|_| anyhow!("the Secret kube-system/{name} is damaged; see: kubus history -n kube-system secrets"))
}

pub fn stored_key(admin: &Admin) -> anyhow::Result<Option<Ed25519KeyPair>> {
    secrets(admin).get_opt(BACKUP_KEY)?.as_ref().map(key_of).transpose()
}

/// The fingerprint of the cluster's signing key, if it has one.
pub fn signer(admin: &Admin) -> anyhow::Result<Option<String>> {
    Ok(stored_key(admin)?.map(|key| fingerprint(key.public_key())))
}

/// The cluster's signing key. It is created at first use.
pub fn signing_key(admin: &Admin) -> anyhow::Result<Ed25519KeyPair> {
    if let Some(key) = stored_key(admin)? {
        return Ok(key);
    }
    let data = match secrets(admin).get_opt(NEXT_BACKUP_KEY)? {
        Some(next) => json!(next.data),
        None => json!({"key": new_backup_key()?}),
    };
    let secret = json!({"metadata": {"name": BACKUP_KEY}, "immutable": true, "data": data});
    secrets(admin).create(&secret).unless(Reason::AlreadyExists)?;
    stored_key(admin)?.context("the signing key was deleted")
}

/// The password of one of the cluster's repositories, whose present key is `key`.
pub fn password(admin: &Admin, key: &Ed25519KeyPair, repository: &str) -> anyhow::Result<String> {
    let earlier = secrets(admin).get_opt(EARLIER_PASSWORDS)?.and_then(|secret| secret.data).unwrap_or_default();
    match earlier.get(&fingerprint(repository)) {
        Some(password) => Ok(String::from_utf8(password.0.clone())?),
        None => Ok(restic::password(key, repository)),
    }
}

/// The key for an upload. After `kubus rotate ca` that is a new one, which also signs the bucket's `backups`, so that
/// they stay restorable while the old key counts for nothing. Each step can be repeated.
pub fn key_for_upload(admin: &Admin, bucket: &Bucket, backups: &[Backup]) -> anyhow::Result<Ed25519KeyPair> {
    let Some(next) = secrets(admin).get_opt(NEXT_BACKUP_KEY)? else { return signing_key(admin) };
    let next = key_of(&next)?;
    if let Some(old) = stored_key(admin)?
        && old.public_key().as_ref() != next.public_key().as_ref()
    {
        sign_again(admin, bucket, backups, &old, &next).context("cannot sign the earlier backups with the new key")?;
        secrets(admin).delete(BACKUP_KEY)?;
    }
    let key = signing_key(admin)?;
    secrets(admin).delete(NEXT_BACKUP_KEY)?;
    Ok(key)
}

fn sign_again(
    admin: &Admin,
    bucket: &Bucket,
    backups: &[Backup],
    old: &Ed25519KeyPair,
    new: &Ed25519KeyPair,
) -> anyhow::Result<()> {
    let empty = json!({"metadata": {"name": EARLIER_PASSWORDS}});
    secrets(admin).create(&empty).unless(Reason::AlreadyExists)?;
    let known = secrets(admin).get_opt(EARLIER_PASSWORDS)?.and_then(|secret| secret.data).unwrap_or_default();
    for backup in backups {
        let Some(manifest) = own_manifest(bucket, backup, old)? else { continue };
        let mut passwords = BTreeMap::new();
        for snapshot in manifest.snapshots.values() {
            let entry = fingerprint(&snapshot.repository);
            // A known one is from a key before `old`.
            if !known.contains_key(&entry) {
                passwords.insert(entry, ByteString(restic::password(old, &snapshot.repository).into_bytes()));
            }
        }
        secrets(admin).patch(EARLIER_PASSWORDS, Patch::Merge(&json!({"data": passwords})))?;
        bucket.put(&backup.manifest_object().context("a signed backup has no manifest")?, &manifest.sign(new)?)?;
    }
    Ok(())
}
