//! The provider's signing keys, from its discovery document and key set. One task makes all requests to the provider,
//! so tokens cannot make the API server flood it.

use super::Header;
use crate::webhook::USER_AGENT;
use crate::webhook::exchange::{Location, Server, collect, send};
use crate::webhook::tls::TlsConfigs;
use anyhow::{Context, ensure};
use http::{Request, Uri, header};
use http_body_util::Full;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey};
use kubus_http::client::status_with_reason;
use serde::Deserialize;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

/// Time between fetches. A key that the provider withdraws is accepted for at most this long.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// Time between fetches after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Shortest time between fetches, however many tokens have an unknown key.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// How long keys stay valid while the provider cannot be reached.
pub(super) const KEYS_TTL: Duration = Duration::from_secs(3_600);
/// Timeout for fetching both documents.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request waits for new keys.
const WAIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of requests that wait for new keys. Others are rejected at once.
const WAITING_LIMIT: usize = 64;
/// Maximum size of a document.
const DOCUMENT_LIMIT_BYTES: usize = 1024 * 1024;
/// Maximum number of keys. A token without a key ID is tried with each.
const KEYS_LIMIT: usize = 128;

/// One public key of the provider.
pub(super) struct Key {
    pub key: DecodingKey,
    id: Option<String>,
    /// The only algorithm that it may be used with, if the provider names one.
    algorithm: Option<Algorithm>,
}

impl Key {
    /// Whether a token with this header is worth verifying with the key.
    pub(super) fn may_have_signed(&self, header: &Header) -> bool {
        (header.kid.is_none() || header.kid == self.id) && self.algorithm.is_none_or(|own| own == header.alg)
    }
}

/// The RSA and EC signing keys of a JSON Web Key Set. Other keys are skipped.
pub(super) fn signing_keys(set: &Value) -> anyhow::Result<Vec<Key>> {
    let all = set["keys"].as_array().context("the key set has no list of keys")?;
    ensure!(all.len() <= KEYS_LIMIT, "the key set has more than {KEYS_LIMIT} keys");
    let key = |jwk: &Value| {
        let is_for_signatures = jwk["use"].is_null() || jwk["use"] == "sig";
        if !is_for_signatures || !matches!(jwk["kty"].as_str(), Some("RSA" | "EC")) {
            return None;
        }
        Some(Key {
            key: DecodingKey::from_jwk(&Jwk::deserialize(jwk).ok()?).ok()?,
            id: jwk["kid"].as_str().map(str::to_owned),
            algorithm: jwk["alg"].as_str().map(str::parse).transpose().ok()?,
        })
    };
    Ok(all.iter().filter_map(key).collect())
}

/// The result of the fetches so far.
#[derive(Default)]
struct Fetched {
    keys: Arc<[Key]>,
    /// When the last successful fetch began.
    succeeded: Option<Instant>,
    /// When the last finished fetch began.
    attempted: Option<Instant>,
}

/// The keys of one issuer.
pub(super) struct Provider {
    issuer: String,
    ca_file: Option<PathBuf>,
    tls_configs: TlsConfigs,
    fetched: watch::Sender<Fetched>,
    wanted: Notify,
    waiting: Semaphore,
}

impl Provider {
    pub(super) fn new(issuer: String, ca_file: Option<PathBuf>) -> Self {
        Self {
            issuer,
            ca_file,
            tls_configs: TlsConfigs::default(),
            fetched: watch::Sender::default(),
            wanted: Notify::new(),
            waiting: Semaphore::new(WAITING_LIMIT),
        }
    }

    /// The current keys; none if they are too old.
    pub(super) fn keys(&self) -> Arc<[Key]> {
        let fetched = self.fetched.borrow();
        if fetched.succeeded.is_some_and(|at| at.elapsed() < KEYS_TTL) { fetched.keys.clone() } else { Arc::default() }
    }

    /// Asks for a fetch, and waits for it within limits.
    pub(super) async fn refresh(&self) {
        let (asked, mut fetched) = (Some(Instant::now()), self.fetched.subscribe());
        self.wanted.notify_one();
        if let Ok(_permit) = self.waiting.try_acquire() {
            // After a timeout, the old keys decide.
            let _ = timeout(WAIT_TIMEOUT, fetched.wait_for(|fetched| fetched.attempted >= asked)).await;
        }
    }

    /// Fetches the keys periodically and on demand.
    pub(super) async fn run(&self) {
        loop {
            let began = Instant::now();
            let keys = timeout(FETCH_TIMEOUT, self.fetch()).await.context("the provider did not respond");
            let keys = keys.and_then(|keys| keys).inspect_err(|error| {
                tracing::warn!(issuer = self.issuer, error = format!("{error:#}"), "failed to fetch the OIDC keys");
            });
            let interval = if keys.is_ok() { REFRESH_INTERVAL } else { RETRY_INTERVAL };
            self.record(began, keys.ok());
            sleep(MIN_INTERVAL).await;
            let _ = timeout(interval, self.wanted.notified()).await;
        }
    }

    /// Records a fetch. A failed one leaves the keys as they are.
    pub(super) fn record(&self, began: Instant, keys: Option<Vec<Key>>) {
        self.fetched.send_modify(|fetched| {
            fetched.attempted = Some(began);
            if let Some(keys) = keys {
                (fetched.keys, fetched.succeeded) = (keys.into(), Some(began));
            }
        });
    }

    async fn fetch(&self) -> anyhow::Result<Vec<Key>> {
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let discovery = self.get(&url).await.context(url)?;
        let issuer = &discovery["issuer"];
        ensure!(*issuer == self.issuer.as_str(), "the provider calls itself {issuer}; set --oidc-issuer-url to that");
        let url = discovery["jwks_uri"].as_str().context("the discovery document has no jwks_uri")?;
        signing_keys(&self.get(url).await.with_context(|| url.to_owned())?)
    }

    /// Gets a JSON document. Redirects are not followed.
    async fn get(&self, url: &str) -> anyhow::Result<Value> {
        let (server, uri) = server(url).context("not an https:// URL")?;
        // Read each time, so that a new CA needs no restart.
        let ca = match &self.ca_file {
            Some(file) => tokio::fs::read(file).await.with_context(|| format!("cannot read {}", file.display()))?,
            None => Vec::new(),
        };
        // An empty bundle would select the system's CAs.
        ensure!(self.ca_file.is_none() || !ca.is_empty(), "--oidc-ca-file is empty");
        let request = Request::get(uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(header::HOST, uri.authority().map_or("", |authority| authority.as_str()))
            .header(header::ACCEPT, "application/json")
            .header(header::USER_AGENT, USER_AGENT)
            .body(Full::default())?;
        let response = send(&server, Location::External, self.tls_configs.of(Some(&ca))?, request).await?;
        let response = collect(response, DOCUMENT_LIMIT_BYTES, |_| Ok(())).await?;
        let status = response.status();
        ensure!(status.is_success(), "the provider responded with {}", status_with_reason(status, response.body()));
        Ok(serde_json::from_slice(response.body())?)
    }
}

/// The server of an HTTPS URL.
pub(super) fn server(url: &str) -> Option<(Server, Uri)> {
    let uri = url.parse::<Uri>().ok().filter(|uri| uri.scheme_str() == Some("https"))?;
    let host = Some(uri.host()?.trim_matches(['[', ']']).to_owned()).filter(|host| !host.is_empty())?;
    Some((Server { name: host.clone(), host, port: uri.port_u16().unwrap_or(443) }, uri))
}
