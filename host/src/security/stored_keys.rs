//! The part of `kubus rotate ca` that needs the API: the tokens and the backup signing key that are stored in Secrets.

use crate::refusal::unless;
use crate::{Home, connection};
use anyhow::{Context, anyhow};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::{ByteString, List};
use kubus_client::Bus;
use kubus_os::retry::Backoff;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec, typed};
use ring::signature::Ed25519KeyPair;
use serde_json::{Value, json};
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
        let namespace = secret.metadata.namespace.as_deref().unwrap_or_default();
        let name = secret.metadata.name.as_deref().unwrap_or_default();
        let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
        // The API server fills in what a token Secret lacks.
        match send(&bus, Method::Patch, &path, &json!({"data": {"token": null, CA_ENTRY: null}})).await {
            Ok(()) => eprintln!("The Secret {namespace}/{name} has a new token; give it to those who had a copy."),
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
    for delay in BACKOFF.delays() {
        let query = format!("fieldSelector=type%3D{TOKEN_TYPE}");
        let response = bus.request_ok(ApiRequest { query, ..ApiRequest::new(Method::Get, "/api/v1/secrets") }).await;
        if let Some(list) = response.ok().and_then(|body| typed::decode::<List<Secret>>(&body).ok()) {
            return Some(list.items);
        }
        tokio::time::sleep(delay).await;
    }
    None
}

/// Only an upload can switch keys, because no other upload runs meanwhile. Returns whether there is a key.
async fn propose_backup_key(bus: &Bus, ca: &ByteString) -> anyhow::Result<bool> {
    let Some(current) = system_secret(bus, BACKUP_KEY).await? else { return Ok(false) };
    // An earlier proposal stays: an interrupted upload may have signed backups with it.
    if is_current(&current, ca) || system_secret(bus, NEXT_BACKUP_KEY).await?.is_some() {
        return Ok(true);
    }
    let data = json!({"key": new_backup_key()?, CA_ENTRY: ca});
    let secret = json!({"metadata": {"name": NEXT_BACKUP_KEY}, "immutable": true, "data": data});
    unless(Reason::AlreadyExists, send(bus, Method::Post, SYSTEM_SECRETS, &secret).await)?;
    Ok(true)
}

/// A new signing key, as its Secret has it.
pub fn new_backup_key() -> anyhow::Result<String> {
    let key = Ed25519KeyPair::generate_pkcs8(&ring::rand::SystemRandom::new());
    Ok(STANDARD.encode(key.map_err(|_| anyhow!("the system random number generator failed"))?))
}

async fn system_secret(bus: &Bus, name: &str) -> anyhow::Result<Option<Secret>> {
    let response = bus.request_ok(ApiRequest::new(Method::Get, format!("{SYSTEM_SECRETS}/{name}"))).await;
    let body = unless(Reason::NotFound, response.map_err(Into::into))?;
    Ok(body.map(|body| typed::decode(&body)).transpose()?)
}

async fn send(bus: &Bus, method: Method, path: &str, body: &Value) -> anyhow::Result<()> {
    let mut request = ApiRequest { body: codec::encode(body)?.into(), ..ApiRequest::new(method, path) };
    if method == Method::Patch {
        "application/merge-patch+json".clone_into(&mut request.content_type);
    }
    bus.request_ok(request).await?;
    Ok(())
}
