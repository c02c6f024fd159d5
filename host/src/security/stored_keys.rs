//! The part of `kubus rotate ca` that needs the API: the tokens and the backup signing key that are stored in Secrets.

use crate::{Home, connection};
use anyhow::{Context, anyhow};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kubus_client::{Api, Bus, HasMetadata, Patch, Unless};
use kubus_os::retry::Backoff;
use kubus_proto::Reason;
use ring::signature::Ed25519KeyPair;
use serde_json::json;
use std::time::Duration;

/// The Secret in `kube-system` whose key signs backups, and derives the passwords of their repositories.
pub const BACKUP_KEY: &str = "kubus-backup-signing-key";
/// Its replacement, which the next upload puts in its place.
pub const NEXT_BACKUP_KEY: &str = "kubus-backup-next-signing-key";
pub const SYSTEM_SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const TOKEN_TYPE: &str = "kubernetes.io/service-account-token";
/// The entry of a Secret with the CA that was current when its token or key was created.
const CA_ENTRY: &str = "ca.crt";
/// How long the restarted API servers may take to elect a leader.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// Replaces what is older than this host's CA, so each control plane may repeat it. `None` if the API has no quorum,
/// and otherwise whether the cluster signs backups.
pub async fn replace(home: &Home) -> anyhow::Result<Option<bool>> {
    let ca = ByteString(std::fs::read(home.pki("ca.crt"))?);
    let bus = connection::connect_within(home, QUORUM_TIMEOUT).await?;
    let Ok(Some(tokens)) = tokio::time::timeout(QUORUM_TIMEOUT, await_tokens(&bus)).await else { return Ok(None) };
    let signs_backups = propose_backup_key(&bus, &ca).await.context("cannot replace the backup signing key")?;
    for secret in tokens.iter().filter(|secret| !is_current(secret, &ca)) {
        let namespace = secret.namespace();
        let name = secret.name();
        // The API server fills in what a token Secret lacks.
        let patch = json!({"data": {"token": null, CA_ENTRY: null}});
        match Api::<Secret>::namespaced(&bus, namespace).patch(name, Patch::Merge(&patch)).await {
            Ok(_) => eprintln!("The Secret {namespace}/{name} has a new token; give it to those who had a copy."),
            Err(error) => {
                eprintln!("Warning: the token in {namespace}/{name} is invalid; recreate the Secret: {error:#}")
            }
        }
    }
    Ok(Some(signs_backups))
}

fn is_current(secret: &Secret, ca: &ByteString) -> bool {
    secret.data.as_ref().and_then(|data| data.get(CA_ENTRY)) == Some(ca)
}

async fn await_tokens(bus: &Bus) -> Option<Vec<Secret>> {
    let tokens = Api::<Secret>::all(bus).fields(&format!("type={TOKEN_TYPE}"));
    for delay in BACKOFF.delays() {
        if let Ok(list) = tokens.list().await {
            return Some(list);
        }
        tokio::time::sleep(delay).await;
    }
    None
}

/// Only an upload can switch keys, because no other upload runs meanwhile. Returns whether there is a key.
async fn propose_backup_key(bus: &Bus, ca: &ByteString) -> anyhow::Result<bool> {
    let secrets = Api::<Secret>::namespaced(bus, connection::SYSTEM_NAMESPACE);
    let Some(current) = secrets.get_opt(BACKUP_KEY).await? else { return Ok(false) };
    // An earlier proposal stays: an interrupted upload may have signed backups with it.
    if is_current(&current, ca) || secrets.get_opt(NEXT_BACKUP_KEY).await?.is_some() {
        return Ok(true);
    }
    let data = json!({"key": new_backup_key()?, CA_ENTRY: ca});
    let secret = json!({"metadata": {"name": NEXT_BACKUP_KEY}, "immutable": true, "data": data});
    secrets.create(&secret).await.unless(Reason::AlreadyExists)?;
    Ok(true)
}

/// A new signing key, as its Secret has it.
pub fn new_backup_key() -> anyhow::Result<String> {
    let key = Ed25519KeyPair::generate_pkcs8(&ring::rand::SystemRandom::new());
    Ok(STANDARD.encode(key.map_err(|_| anyhow!("the system random number generator failed"))?))
}
