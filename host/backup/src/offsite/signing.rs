//! The key that signs the manifests of backups. The control planes share it in a Secret.

use super::catalog::Backup;
use super::manifest::fingerprint;
use super::restic;
use super::restore::own_manifest;
use anyhow::{Context, anyhow};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_host::bucket::Bucket;
use kubus_host::stored_keys::{BACKUP_KEY, NEXT_BACKUP_KEY, SYSTEM_SECRETS, new_backup_key};
use kubus_host::{Admin, unless};
use kubus_proto::Reason;
use kubus_proto::json::text;
use kubus_proto::request::Method;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Map, Value, json};

/// The Secret with the passwords that replaced keys had derived, by the fingerprint of each repository's path.
const EARLIER_PASSWORDS: &str = "kubus-backup-earlier-passwords";

fn path(name: &str) -> String {
    format!("{SYSTEM_SECRETS}/{name}")
}

fn read(admin: &Admin, name: &str) -> anyhow::Result<Option<Value>> {
    unless(Reason::NotFound, admin.api(Method::Get, &path(name), &Value::Null))
}

fn key_of(secret: &Value) -> anyhow::Result<Ed25519KeyPair> {
    let name = text(&secret["metadata"]["name"]);
    let key = Ed25519KeyPair::from_pkcs8(&STANDARD.decode(text(&secret["data"]["key"])).unwrap_or_default());
    key.map_err(|_| anyhow!("the Secret kube-system/{name} is damaged; see: kubus history -n kube-system secrets"))
}

pub fn stored_key(admin: &Admin) -> anyhow::Result<Option<Ed25519KeyPair>> {
    read(admin, BACKUP_KEY)?.as_ref().map(key_of).transpose()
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
    let data = match read(admin, NEXT_BACKUP_KEY)? {
        Some(next) => next["data"].clone(),
        None => json!({"key": new_backup_key()?}),
    };
    let secret = json!({"metadata": {"name": BACKUP_KEY}, "immutable": true, "data": data});
    unless(Reason::AlreadyExists, admin.api(Method::Post, SYSTEM_SECRETS, &secret))?;
    stored_key(admin)?.context("the signing key was deleted")
}

/// The password of one of the cluster's repositories, whose present key is `key`.
pub fn password(admin: &Admin, key: &Ed25519KeyPair, repository: &str) -> anyhow::Result<String> {
    let earlier = read(admin, EARLIER_PASSWORDS)?.unwrap_or_default();
    match earlier["data"][fingerprint(repository)].as_str() {
        Some(encoded) => Ok(String::from_utf8(STANDARD.decode(encoded)?)?),
        None => Ok(restic::password(key, repository)),
    }
}

/// The key for an upload. After `kubus rotate ca` that is a new one, which also signs the bucket's `backups`, so that
/// they stay restorable while the old key counts for nothing. Each step can be repeated.
pub fn key_for_upload(admin: &Admin, bucket: &Bucket, backups: &[Backup]) -> anyhow::Result<Ed25519KeyPair> {
    let Some(next) = read(admin, NEXT_BACKUP_KEY)? else { return signing_key(admin) };
    let next = key_of(&next)?;
    if let Some(old) = stored_key(admin)?
        && old.public_key().as_ref() != next.public_key().as_ref()
    {
        sign_again(admin, bucket, backups, &old, &next).context("cannot sign the earlier backups with the new key")?;
        admin.api(Method::Delete, &path(BACKUP_KEY), &Value::Null)?;
    }
    let key = signing_key(admin)?;
    admin.api(Method::Delete, &path(NEXT_BACKUP_KEY), &Value::Null)?;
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
    unless(Reason::AlreadyExists, admin.api(Method::Post, SYSTEM_SECRETS, &empty))?;
    let known = read(admin, EARLIER_PASSWORDS)?.unwrap_or_default();
    for backup in backups {
        let Some(manifest) = own_manifest(bucket, backup, old)? else { continue };
        let mut passwords = Map::new();
        for snapshot in manifest.snapshots.values() {
            let entry = fingerprint(&snapshot.repository);
            // A known one is from a key before `old`.
            if known["data"][&entry].is_null() {
                passwords.insert(entry, STANDARD.encode(restic::password(old, &snapshot.repository)).into());
            }
        }
        admin.api(Method::Patch, &path(EARLIER_PASSWORDS), &json!({"data": passwords}))?;
        bucket.put(&backup.manifest_object().context("a signed backup has no manifest")?, &manifest.sign(new)?)?;
    }
    Ok(())
}
