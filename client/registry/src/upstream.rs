//! Reads one repository of a registry: logs in when it is asked to, and follows redirects.
//! <https://distribution.github.io/distribution/spec/auth/token/>

use crate::settings::{Credentials, Source};
use crate::tls;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION, USER_AGENT, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_auth::ChallengeRef;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use kubus_client::internal::http::{Client, ClientBuilder, Idle, RequestError, basic_authorization};
use serde::Deserialize;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use url::Url;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For a manifest, with the login. Layers have the pull's own deadline, because a cache may fetch them first.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(30);
const REDIRECTS_LIMIT: usize = 10;
const TOKEN_LIMIT_BYTES: usize = 256 << 10;
const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";

/// Why a source does not serve an image.
#[derive(Debug, thiserror::Error)]
pub enum UpstreamError {
    /// It is unknown whether it has the image.
    #[error("{0}")]
    Unreachable(String),
    /// It lacks the image, refuses the credentials or is not trusted.
    #[error("{0}")]
    Refused(String),
}

type Result<T> = std::result::Result<T, UpstreamError>;

fn refused(cause: impl ToString) -> UpstreamError {
    UpstreamError::Refused(cause.to_string())
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

/// A client of one [`Source`].
pub struct Upstream {
    source: Source,
    client: Client<Full<Bytes>>,
    authorization: Mutex<Option<HeaderValue>>,
}

impl Upstream {
    /// Succeeds if the source lets its credentials read the manifest with this tag or digest.
    pub async fn open(source: Source, version: &str) -> Result<Self> {
        let tls = tls::client_config(&source.host.tls).map_err(refused)?;
        let client = ClientBuilder::external().tls(tls).connect_timeout(CONNECT_TIMEOUT).pooled(Idle::default());
        let upstream = Self { source, client, authorization: Mutex::default() };

        let path = format!("manifests/{version}");
        let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(MANIFEST_TYPES))]);
        let response = tokio::time::timeout(MANIFEST_TIMEOUT, upstream.read(Method::HEAD, &path, &headers)).await;
        let silence = || UpstreamError::Unreachable(format!("no response within {} s", MANIFEST_TIMEOUT.as_secs()));
        let response = response.map_err(|_| silence())??;
        upstream.check(response.status())?;
        // containerd would store the page as an image.
        if response.headers().get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"text/html")) {
            return Err(refused("it responded with a web page instead of a manifest"));
        }
        Ok(upstream)
    }

    /// Sends a GET or HEAD for `path` below the repository.
    pub(crate) async fn read(&self, method: Method, path: &str, headers: &HeaderMap) -> Result<Response<Incoming>> {
        let mut url = Url::parse(&format!("{}/{path}", self.source.url)).map_err(refused)?;
        // A mirror of several registries needs to know which one is meant.
        if let Some(registry) = &self.source.mirror_of {
            url.query_pairs_mut().append_pair("ns", registry);
        }
        let origin = url.origin();
        // A host that the source redirects to gets none of its credentials, only an anonymous token of its own.
        let mut foreign_authorization = None;
        let mut has_logged_in = false;
        for _ in 0..REDIRECTS_LIMIT {
            let is_source = url.origin() == origin;
            let saved = || self.authorization.lock().unwrap_or_else(PoisonError::into_inner);
            let authorization = if is_source { saved().clone() } else { foreign_authorization.take() };
            let mut headers = headers.clone();
            headers.extend(authorization.map(|value| (AUTHORIZATION, value)));
            let response = self.send(method.clone(), &url, headers, String::new()).await?;
            let location = response.headers().get(LOCATION).and_then(|location| location.to_str().ok());
            if let Some(location) = location.filter(|_| response.status().is_redirection()) {
                url = url.join(location).map_err(refused)?;
                has_logged_in = false;
            } else if response.status() == StatusCode::UNAUTHORIZED && !has_logged_in {
                has_logged_in = true;
                let credentials = self.source.host.credentials.as_ref().filter(|_| is_source);
                let authorization = self.log_in(response.headers(), credentials).await?;
                if is_source { *saved() = authorization } else { foreign_authorization = authorization }
            } else {
                return Ok(response);
            }
        }
        Err(refused("too many redirects"))
    }

    /// The `Authorization` header that meets the challenges of a 401 response.
    async fn log_in(&self, response: &HeaderMap, credentials: Option<&Credentials>) -> Result<Option<HeaderValue>> {
        let headers = response.get_all(WWW_AUTHENTICATE).iter().filter_map(|header| header.to_str().ok());
        let challenges: Vec<ChallengeRef> = headers.flat_map(http_auth::parse_challenges).flatten().collect();
        match challenges.iter().find(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer")) {
            Some(bearer) => self.token(bearer, credentials).await.map(Some),
            None => credentials.map(basic).transpose(),
        }
    }

    async fn token(&self, challenge: &ChallengeRef<'_>, credentials: Option<&Credentials>) -> Result<HeaderValue> {
        let parameter = |name: &str| {
            let found = challenge.params.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
            found.map(|(_, value)| value.to_unescaped())
        };
        let realm = parameter("realm").and_then(|realm| Url::parse(&realm).ok());
        let mut realm = realm.ok_or_else(|| refused("its challenge names no token service"))?;
        if credentials.is_some() && realm.scheme() != "https" && self.source.url.starts_with("https:") {
            return Err(refused(format!("its token service {realm} would get the password unencrypted")));
        }
        let scope = parameter("scope").unwrap_or_else(|| format!("repository:{}:pull", self.source.repository));
        let service = parameter("service").unwrap_or_default();
        let fields = [("service", service.as_str()), ("scope", &scope)];
        let mut headers = HeaderMap::new();
        let response = match credentials.and_then(|credentials| credentials.identity_token.as_deref()) {
            Some(token) => {
                let grant = [("grant_type", "refresh_token"), ("client_id", "kubus"), ("refresh_token", token)];
                let form =
                    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).extend_pairs(grant).finish();
                headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
                self.send(Method::POST, &realm, headers, form).await?
            }
            None => {
                realm.query_pairs_mut().extend_pairs(fields);
                headers.extend(credentials.map(basic).transpose()?.map(|value| (AUTHORIZATION, value)));
                self.send(Method::GET, &realm, headers, String::new()).await?
            }
        };
        self.check(response.status())?;
        let body = Limited::new(response.into_body(), TOKEN_LIMIT_BYTES).collect().await.map_err(refused)?;
        let issued = serde_json::from_slice::<TokenResponse>(&body.to_bytes()).ok();
        let token = issued.and_then(|issued| issued.access_token.filter(|token| !token.is_empty()).or(issued.token));
        let token = token.ok_or_else(|| refused("its token service returned no token"))?;
        format!("Bearer {token}").try_into().map_err(refused)
    }

    async fn send(&self, method: Method, url: &Url, headers: HeaderMap, body: String) -> Result<Response<Incoming>> {
        let agent = concat!("kubus/", env!("CARGO_PKG_VERSION"));
        let request = Request::builder().method(method).uri(url.as_str()).header(USER_AGENT, agent);
        let mut request = request.body(body.into()).map_err(refused)?;
        request.headers_mut().extend(headers);
        self.client.request(request).await.map_err(|error| {
            let text = error.to_string();
            if matches!(error, RequestError::Proxy(_)) {
                UpstreamError::Unreachable(text)
            } else if text.contains("InvalidContentType") {
                // Docker's words for it.
                refused("server gave HTTP response to HTTPS client")
            } else if text.to_lowercase().contains("certificate") {
                refused(text)
            } else {
                UpstreamError::Unreachable(text)
            }
        })
    }

    fn check(&self, status: StatusCode) -> Result<()> {
        match (status.as_u16(), &self.source.host.credentials) {
            (200, _) => Ok(()),
            (401 | 403, None) => Err(refused(format!("{status}, and there are no credentials for it"))),
            (401 | 403, Some(_)) => Err(refused(format!("{status} with the credentials for it"))),
            (429 | 500.., _) => Err(UpstreamError::Unreachable(status.to_string())),
            _ => Err(refused(status)),
        }
    }
}

fn basic(Credentials { username, password, .. }: &Credentials) -> Result<HeaderValue> {
    basic_authorization(username, password).try_into().map_err(refused)
}
