//! Reads one repository of a registry: logs in when it is asked to, and follows redirects.

use crate::connection::{
    Connections, HOPS_LIMIT, Result, UpstreamError, keeps_credentials, redirect, refused, rejection,
};
use crate::login::Login;
use crate::settings::{Credentials, Source, host_of};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use hyper::body::Incoming;
use kubus_os::retry::Backoff;
use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use url::{Origin, Url};

/// For a manifest, with the login. Layers have the pull's own deadline, because a cache may fetch them first.
pub(crate) const MANIFEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
const RETRIES_LIMIT: usize = 4;
/// How many hosts' tokens are kept.
const LOGINS_LIMIT: usize = 16;
pub(crate) const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.docker.distribution.manifest.v2+json, */*";

/// A client of one [`Source`].
pub struct Upstream {
    source: Source,
    repository_url: Url,
    connections: Connections,
    authorizations: Mutex<HashMap<Origin, HeaderValue>>,
    /// Until the source has served the manifest, a failed connection is final, so that the next source is tried soon.
    has_image: bool,
}

/// The last response of a chain of redirects.
pub(crate) struct Fetched {
    pub response: Response<Incoming>,
    has_credentials: bool,
}

impl Fetched {
    pub async fn into_success(self) -> Result<Response<Incoming>> {
        if self.response.status().is_success() {
            Ok(self.response)
        } else {
            Err(rejection(self.response, self.has_credentials).await)
        }
    }
}

impl Upstream {
    /// Succeeds if the source lets its credentials read the manifest with this tag or digest.
    pub async fn open(source: Source, version: &str) -> Result<Self> {
        let upstream = Self {
            repository_url: Url::parse(&format!("{}/", source.url)).map_err(refused)?,
            connections: Connections::new(&source.host.tls)?,
            source,
            authorizations: Mutex::default(),
            has_image: false,
        };
        let response = tokio::time::timeout(MANIFEST_TIMEOUT, upstream.find_manifest(version)).await;
        let silence = || UpstreamError::Unreachable(format!("no response within {} s", MANIFEST_TIMEOUT.as_secs()));
        let response = response.map_err(|_| silence())??;
        // containerd would store the page as an image.
        if is_web_page(&response) {
            return Err(refused("it responded with a web page instead of a manifest"));
        }
        Ok(Self { has_image: true, ..upstream })
    }

    async fn find_manifest(&self, version: &str) -> Result<Response<Incoming>> {
        let path = format!("manifests/{version}");
        let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(MANIFEST_TYPES))]);
        let mut fetched = self.read(Method::HEAD, &path, &headers).await?;
        if fetched.response.status().is_client_error() && self.log_in_at_root().await? {
            fetched = self.read(Method::HEAD, &path, &headers).await?;
        }
        fetched.into_success().await
    }

    /// Some registries send their challenge only for `/v2/`, which Docker requests first. Returns whether this one does.
    async fn log_in_at_root(&self) -> Result<bool> {
        let has_token = self.authorizations().values().any(|value| value.as_bytes().starts_with(b"Bearer"));
        let root = self.source.url.split_once("/v2/").map(|(server, _)| format!("{server}/v2/"));
        let Some(root) = root.filter(|_| !has_token) else { return Ok(false) };
        let before = self.authorizations().clone();
        self.follow(&Method::GET, Url::parse(&root).map_err(refused)?, &HeaderMap::new()).await?;
        Ok(*self.authorizations() != before)
    }

    /// Sends a GET or HEAD for `path` below the repository.
    pub(crate) async fn read(&self, mut method: Method, path: &str, headers: &HeaderMap) -> Result<Fetched> {
        let mut url = self.repository_url.join(path).map_err(refused)?;
        // A mirror of several registries needs to know which one is meant.
        if let Some(registry) = &self.source.mirror_of {
            url.query_pairs_mut().append_pair("ns", registry);
        }
        let mut delays = RETRY.delays().take(RETRIES_LIMIT);
        loop {
            let result = self.follow(&method, url.clone(), headers).await;
            let is_transient = match &result {
                // Some registries serve only GET, and only its response has the reason for a refusal.
                Ok(Fetched { response, .. })
                    if method == Method::HEAD && (!response.status().is_success() || is_web_page(response)) =>
                {
                    method = Method::GET;
                    continue;
                }
                Ok(Fetched { response, .. }) => matches!(response.status().as_u16(), 408 | 429 | 500..),
                Err(error) => self.has_image && matches!(error, UpstreamError::Unreachable(_)),
            };
            match delays.next().filter(|_| is_transient) {
                Some(delay) => tokio::time::sleep(delay).await,
                None => return result,
            }
        }
    }

    async fn follow(&self, method: &Method, mut url: Url, headers: &HeaderMap) -> Result<Fetched> {
        let mut has_logged_in = false;
        for _ in 0..HOPS_LIMIT {
            let credentials = self.credentials(&url);
            let mut headers = headers.clone();
            headers.extend(self.authorizations().get(&url.origin()).map(|value| (AUTHORIZATION, value.clone())));
            let response = self.connections.send(method.clone(), &url, headers, String::new()).await?;
            if let Some(next) = redirect(&url, &response) {
                url = next;
                has_logged_in = false;
            } else if response.status() == StatusCode::UNAUTHORIZED && !has_logged_in {
                has_logged_in = true;
                self.log_in(&url, response.headers()).await?;
            } else {
                return Ok(Fetched { response, has_credentials: credentials.is_some() });
            }
        }
        Err(refused("too many redirects"))
    }

    async fn log_in(&self, url: &Url, challenges: &HeaderMap) -> Result<()> {
        let login = Login {
            connections: &self.connections,
            credentials: self.credentials(url),
            repository: &self.source.repository,
            needs_tls: url.scheme() == "https" && !self.source.host.tls.is_insecure,
        };
        let authorization = login.authorize(challenges).await?;
        let mut saved = self.authorizations();
        if saved.len() >= LOGINS_LIMIT {
            saved.clear();
        }
        saved.extend(authorization.map(|value| (url.origin(), value)));
        Ok(())
    }

    /// A host that the source redirects to gets its own credentials, or those of the source if it is in its domain.
    fn credentials(&self, url: &Url) -> Option<&Credentials> {
        let listed = self.source.redirect_logins.get(&host_of(url.as_str())).filter(|_| url.scheme() == "https");
        listed.or(self.source.host.credentials.as_ref().filter(|_| keeps_credentials(&self.repository_url, url)))
    }

    fn authorizations(&self) -> MutexGuard<'_, HashMap<Origin, HeaderValue>> {
        self.authorizations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_web_page(response: &Response<Incoming>) -> bool {
    response.headers().get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"text/html"))
}
