//! Meets a registry's challenge, with a password or a token.
//! <https://distribution.github.io/distribution/spec/auth/token/>

use crate::connection::{Connections, HOPS_LIMIT, Result, keeps_credentials, redirect, refused, rejection};
use crate::settings::Credentials;
use http::header::{AUTHORIZATION, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Method};
use http_body_util::{BodyExt, Limited};
use kubus_http::client::basic_authorization;
use regex::Regex;
use serde_json::Value;
use std::sync::LazyLock;
use url::Url;

const TOKEN_LIMIT_BYTES: usize = 256 << 10;

/// A scheme, or a parameter with a quoted or a bare value. Docker accepts challenges that a strict parser refuses.
static CHALLENGE_ITEM: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"([A-Za-z_-]+)(?: *= *(?:"((?:[^"\\]|\\.)*)"|([^, ]*)))?"#).expect("a valid pattern")
});

/// The parameters of a Bearer challenge.
struct Challenge(Vec<(String, String)>);

impl Challenge {
    fn from_header(header: &HeaderValue) -> Option<Self> {
        let text = String::from_utf8_lossy(header.as_bytes());
        let mut items = CHALLENGE_ITEM.captures_iter(&text);
        items.find(|item| item[0].eq_ignore_ascii_case("bearer"))?;
        let parameters = items.map_while(|item| {
            let value = item.get(2).or(item.get(3))?.as_str().replace('\\', "");
            Some((item[1].to_ascii_lowercase(), value))
        });
        Some(Self(parameters.collect()))
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// One login to one host.
pub(crate) struct Login<'a> {
    pub connections: &'a Connections,
    pub credentials: Option<&'a Credentials>,
    pub repository: &'a str,
    /// Whether the credentials must stay encrypted, because the registry's connection is.
    pub needs_tls: bool,
}

impl Login<'_> {
    /// The `Authorization` header that meets the challenges of a 401 response.
    pub async fn authorize(&self, response: &HeaderMap) -> Result<Option<HeaderValue>> {
        let Some(challenge) = response.get_all(WWW_AUTHENTICATE).iter().find_map(Challenge::from_header) else {
            return self.credentials.map(basic).transpose();
        };
        let realm = challenge.get("realm").and_then(|realm| Url::parse(realm).ok());
        let realm = realm.ok_or_else(|| refused("its challenge names no token service"))?;
        if realm.scheme() == "https" || !self.needs_tls || self.credentials.is_none() {
            return self.token(&challenge, &realm).await.map(Some);
        }
        // A registry behind a proxy often does not know that its public address has TLS.
        let mut encrypted = realm.clone();
        encrypted.set_scheme("https").map_err(|()| refused("its token service has no HTTP URL"))?;
        self.token(&challenge, &encrypted).await.map(Some).map_err(|error| {
            refused(format!(
                "its token service {realm} would get the password unencrypted, which needs tls.insecure_skip_verify; \
                 over HTTPS: {error}"
            ))
        })
    }

    /// Docker uses GET for a password and containerd POST, and some services implement only one of them.
    async fn token(&self, challenge: &Challenge, realm: &Url) -> Result<HeaderValue> {
        let pull = format!("repository:{}:pull", self.repository);
        let mut scopes: Vec<&str> = challenge.get("scope").unwrap_or_default().split_whitespace().collect();
        if !scopes.contains(&pull.as_str()) {
            scopes.push(&pull);
        }
        let service = challenge.get("service").map(|service| ("service", service));
        let post = |grant: &[(&str, &str)]| {
            let mut form = form_urlencoded::Serializer::new(String::new());
            form.extend_pairs(service).append_pair("scope", &scopes.join(" ")).append_pair("client_id", "kubus");
            self.request(realm, Some(form.extend_pairs(grant).finish()))
        };
        if let Some(token) = self.credentials.and_then(|credentials| credentials.identity_token.as_deref()) {
            return post(&[("grant_type", "refresh_token"), ("refresh_token", token)]).await;
        }

        let mut url = realm.clone();
        let account = self.credentials.map(|credentials| ("account", &credentials.username));
        url.query_pairs_mut().extend_pairs(account).extend_pairs(service);
        url.query_pairs_mut().extend_pairs(scopes.iter().map(|scope| ("scope", scope)));
        match (self.request(&url, None).await, self.credentials) {
            (Err(error), Some(Credentials { username, password, .. })) => {
                post(&[("grant_type", "password"), ("username", username), ("password", password)]).await.or(Err(error))
            }
            (result, _) => result,
        }
    }

    /// Posts `form`, or else sends a GET.
    async fn request(&self, realm: &Url, form: Option<String>) -> Result<HeaderValue> {
        let mut url = realm.clone();
        for _ in 0..HOPS_LIMIT {
            let credentials = self.credentials.filter(|_| keeps_credentials(realm, &url));
            let mut headers = HeaderMap::new();
            let response = if let Some(form) = form.as_ref().filter(|_| credentials.is_some()) {
                headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
                self.connections.send(Method::POST, &url, headers, form.clone()).await?
            } else {
                headers.extend(credentials.map(basic).transpose()?.map(|value| (AUTHORIZATION, value)));
                self.connections.send(Method::GET, &url, headers, String::new()).await?
            };
            if let Some(next) = redirect(&url, &response) {
                url = next;
            } else if response.status().is_success() {
                let body = Limited::new(response.into_body(), TOKEN_LIMIT_BYTES).collect().await.map_err(refused)?;
                return bearer(&body.to_bytes());
            } else {
                return Err(rejection(response, credentials.is_some()).await);
            }
        }
        Err(refused("its token service redirects too often"))
    }
}

/// Go matches field names in any case, and ignores what follows the first JSON value.
fn bearer(body: &[u8]) -> Result<HeaderValue> {
    let first = serde_json::Deserializer::from_slice(body).into_iter::<Value>().next();
    let issued = first.and_then(|value| value.ok()).unwrap_or_default();
    let field = |name: &str| {
        let (_, value) = issued.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
        value.as_str().filter(|token| !token.is_empty())
    };
    let token =
        field("access_token").or(field("token")).ok_or_else(|| refused("its token service returned no token"))?;
    format!("Bearer {token}").try_into().map_err(refused)
}

fn basic(Credentials { username, password, .. }: &Credentials) -> Result<HeaderValue> {
    basic_authorization(username, password).try_into().map_err(refused)
}
