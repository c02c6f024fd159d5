//! Remembers the certificate that each host was served with, in an encrypted file. After a restart the API cannot supply
//! it: its Secret may be gone, and the controller may read only the Secrets that objects still name.

use crate::secrets::Contents;
use crate::table::Key;
use anyhow::{Context, anyhow};
use k8s_openapi::api::core::v1::Secret;
use kubus_os::files::write_private;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Authenticated with the content, so that a file of another format is never misread.
const FORMAT: &str = "kubus served certificates 1";
const KEY_BYTES: usize = 32;
/// Limits the writes while many Ingresses change.
const SAVE_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// By namespace, and host or listener.
pub type Served = BTreeMap<Key, Certificate>;

#[derive(Clone, Debug)]
pub struct Certificate {
    pub secret: Key,
    pub key: Arc<CertifiedKey>,
    contents: Arc<Contents>,
}

impl Certificate {
    pub fn new(secret: &Key, contents: &Arc<Contents>) -> Option<Self> {
        Some(Self { secret: secret.clone(), key: contents.certificate.clone().ok()?, contents: contents.clone() })
    }
}

impl PartialEq for Certificate {
    fn eq(&self, other: &Self) -> bool {
        self.secret == other.secret && (Arc::ptr_eq(&self.key, &other.key) || self.key.cert == other.key.cert)
    }
}

#[derive(Serialize, Deserialize)]
struct Record {
    secret: Key,
    tls: Secret,
    slots: Vec<Key>,
}

#[derive(Clone)]
pub struct Store {
    pub file: PathBuf,
    pub key_file: PathBuf,
}

impl Store {
    /// A damaged file must not keep the controller from serving the Secrets that exist.
    pub fn load(&self) -> Served {
        self.read().unwrap_or_else(|error| {
            tracing::warn!(file = %self.file.display(), "cannot read the previous certificates: {error:#}");
            Served::new()
        })
    }

    /// Saves each new value.
    pub async fn follow(self, mut served: watch::Receiver<Arc<Served>>) {
        while served.changed().await.is_ok() {
            let store = self.clone();
            let latest = served.borrow_and_update().clone();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || store.write(&latest)).await {
                tracing::warn!(file = %self.file.display(), "cannot save the certificates; retrying: {error:#}");
                served.mark_changed();
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            tokio::time::sleep(SAVE_INTERVAL).await;
        }
    }

    fn key(&self) -> anyhow::Result<LessSafeKey> {
        let bytes = std::fs::read(&self.key_file).context("cannot read its key")?;
        UnboundKey::new(&AES_256_GCM, &bytes).map(LessSafeKey::new).map_err(|_| anyhow!("its key is damaged"))
    }

    fn read(&self) -> anyhow::Result<Served> {
        let mut served = Served::new();
        if !self.file.exists() {
            return Ok(served);
        }
        let mut bytes = std::fs::read(&self.file)?;
        let (nonce, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>().context("it is truncated")?;
        let opened = self.key()?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(FORMAT), sealed);
        let records: Vec<Record> = serde_json::from_slice(opened.map_err(|_| anyhow!("it does not match its key"))?)?;
        for Record { secret, tls, slots } in records {
            if let Some(certificate) = Certificate::new(&secret, &Arc::new(Contents::read(&tls))) {
                served.extend(slots.into_iter().map(|slot| (slot, certificate.clone())));
            }
        }
        Ok(served)
    }

    fn write(&self, served: &Served) -> anyhow::Result<()> {
        // A wildcard's certificate is written once for all its hosts.
        let mut records = BTreeMap::new();
        for (slot, Certificate { secret, contents, .. }) in served {
            let record = || Record { secret: secret.clone(), tls: contents.tls.clone(), slots: Vec::new() };
            records.entry(Arc::as_ptr(contents)).or_insert_with(record).slots.push(slot.clone());
        }
        if self.key().is_err() {
            create(&self.key_file, &rand::random::<[u8; KEY_BYTES]>()).context("cannot write its key")?;
        }
        let mut bytes = serde_json::to_vec(&Vec::from_iter(records.values()))?;
        let nonce: [u8; NONCE_LEN] = rand::random();
        self.key()?
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(FORMAT), &mut bytes)
            .map_err(|_| anyhow!("cannot encrypt it"))?;
        Ok(create(&self.file, &[&nonce[..], &bytes[..]].concat())?)
    }
}

fn create(path: &Path, content: &[u8]) -> std::io::Result<()> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    write_private(path, content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::fixtures;

    #[test]
    fn store_is_encrypted_and_recovers_from_damage() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store { file: directory.path().join("data/file"), key_file: directory.path().join("key") };
        let certificate =
            Certificate::new(&("a".into(), "tls".into()), &fixtures::certificate("a.test")).expect("valid");
        let served = Served::from(["a.test", "b.test"].map(|host| (("a".into(), host.into()), certificate.clone())));
        for damaged in [&store.key_file, &store.file, &store.key_file] {
            assert!(store.load().is_empty());
            store.write(&served).expect("written");
            assert_eq!(store.load(), served);
            assert!(!String::from_utf8_lossy(&std::fs::read(&store.file).expect("a file")).contains("tls.key"));
            std::fs::write(damaged, "not what was written").expect("written");
        }
    }
}
