//! Tickets and sessions: a user's own credentials, sealed with an expiry time.
//!
//! A session has two halves and needs both. The page keeps the sealed token and sends it in a header, which another
//! site cannot do. The browser keeps a random `HttpOnly` cookie, which a script cannot read. A cookie alone would not
//! do: browsers send it to every port of the host, including the Ingress controller's.

use super::seal::Seal;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderMap, HeaderValue, header};
use kubus_client::certificate::{REVOKED_FILE, Revocations};
use kubus_proto::user::{Credential, OnBehalf, UserInfo};
use kubus_proto::{ApiError, Reason, clock};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// How long a ticket is valid. It leaves time to accept the gateway's certificate.
pub const TICKET_LIFETIME_S: i64 = 120;
/// How long a session is valid, unless its credential expires first.
const SESSION_LIFETIME_S: i64 = 12 * 3_600;
/// Maximum number of redeemed tickets that have not expired yet. Further sign-ins get 429.
const REDEEMED_LIMIT: usize = 16_384;
/// Tells a session from other bearer tokens.
const TOKEN_PREFIX: &str = "kubus-session.";
/// `__Host-` makes browsers refuse the cookie from plain HTTP and from other subdomains.
const COOKIE_PREFIX: &str = "__Host-kubus-";
const TICKET_CONTEXT: &str = "ticket";

/// What a ticket or session stands for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Grant {
    credential: Credential,
    impersonate: Option<UserInfo>,
    /// When the client certificate expires. The API server checks a token on every request.
    not_after_s: Option<i64>,
    /// For a certificate, the digest of the revocation list against which it was checked.
    revocations: Option<String>,
    expires_s: i64,
}

impl Grant {
    pub(super) fn of(credential: Credential) -> Self {
        Self { credential, ..Self::default() }
    }

    pub(super) fn on_behalf(&self, source_address: String) -> OnBehalf {
        OnBehalf { credential: self.credential.clone(), impersonate: self.impersonate.clone(), source_address }
    }
}

/// Names a session, and is of no use for signing in.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SessionId {
    pub id: String,
    pub expires_s: i64,
}

/// Both halves of a new session.
pub(super) struct Opened {
    pub token: String,
    pub cookie: HeaderValue,
    pub expires_s: i64,
}

/// Issues and checks the tickets and sessions of one cluster.
pub struct Sessions {
    seal: Seal,
    /// Differs between clusters, whose gateways may share a host name.
    cookie_name: String,
    revoked: PathBuf,
    /// Digests of the tickets that this process has redeemed, with their expiry.
    redeemed: Mutex<HashMap<String, i64>>,
    now_s: fn() -> i64,
}

impl Sessions {
    /// Reads the cluster CA's certificate and private key.
    pub fn load(authority: &Path, authority_key: &Path) -> io::Result<Self> {
        Ok(Self {
            seal: Seal::new(std::fs::read(authority_key)?.trim_ascii()),
            cookie_name: format!("{COOKIE_PREFIX}{}", &hash(std::fs::read(authority)?.trim_ascii())[..8]),
            revoked: authority.with_file_name(REVOKED_FILE),
            redeemed: Mutex::default(),
            now_s: || clock::now().as_second(),
        })
    }

    /// Issues a ticket for a user. `not_after_s` is the expiry of the user's certificate in Unix time.
    pub fn ticket(&self, user: &OnBehalf, not_after_s: Option<i64>) -> Result<String, ApiError> {
        let is_certificate = matches!(user.credential, Credential::Certificate { .. });
        let grant = Grant {
            credential: user.credential.clone(),
            impersonate: user.impersonate.clone(),
            not_after_s,
            revocations: is_certificate.then(|| self.revocations()).transpose()?,
            expires_s: (self.now_s)() + TICKET_LIFETIME_S,
        };
        self.seal(TICKET_CONTEXT, &grant)
    }

    /// Accepts a ticket once.
    pub(super) fn redeem(&self, ticket: &str) -> Result<Grant, ApiError> {
        let refused = || {
            let message = "this sign-in link has expired or was already used; get a new one with: kubus dashboard";
            ApiError::new(Reason::Unauthorized, message)
        };
        let grant = self.unseal(TICKET_CONTEXT, ticket)?.ok_or_else(refused)?;
        let (mut redeemed, now_s) = (self.redeemed.lock().unwrap_or_else(PoisonError::into_inner), (self.now_s)());
        redeemed.retain(|_, expires_s| *expires_s >= now_s);
        if redeemed.len() >= REDEEMED_LIMIT {
            return Err(ApiError::new(Reason::TooManyRequests, "too many sign-ins; try again in two minutes"));
        }
        if redeemed.insert(hash(ticket.as_bytes()), grant.expires_s).is_some() { Err(refused()) } else { Ok(grant) }
    }

    /// Starts a session.
    pub(super) fn open(&self, grant: Grant) -> Result<Opened, ApiError> {
        let secret = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
        let expires_s = ((self.now_s)() + SESSION_LIFETIME_S).min(grant.not_after_s.unwrap_or(i64::MAX));
        let token = format!("{TOKEN_PREFIX}{}", self.seal(&session_context(&secret), &Grant { expires_s, ..grant })?);
        Ok(Opened { token, cookie: self.cookie(&secret, SESSION_LIFETIME_S)?, expires_s })
    }

    /// Checks a [`presented`] token against the cookie in `headers`.
    pub(super) fn resume(&self, token: &str, headers: &HeaderMap) -> Result<(Grant, SessionId), ApiError> {
        let secret = cookies(headers).find_map(|cookie| cookie.strip_prefix(&self.cookie_name)?.strip_prefix('='));
        let secret = secret.ok_or_else(ended)?;
        let grant = self.unseal(&session_context(secret), token)?.ok_or_else(ended)?;
        let id = SessionId { id: hash(secret.as_bytes()), expires_s: grant.expires_s };
        Ok((grant, id))
    }

    /// The `Set-Cookie` value that ends a browser's session.
    pub(super) fn expired_cookie(&self) -> Result<HeaderValue, ApiError> {
        self.cookie("", 0)
    }

    fn cookie(&self, value: &str, max_age_s: i64) -> Result<HeaderValue, ApiError> {
        let name = &self.cookie_name;
        let cookie = format!("{name}={value}; Max-Age={max_age_s}; Path=/; Secure; HttpOnly; SameSite=Strict");
        HeaderValue::try_from(cookie).map_err(|error| internal(format!("cannot build the session cookie: {error}")))
    }

    fn seal(&self, context: &str, grant: &Grant) -> Result<String, ApiError> {
        let sealed = serde_json::to_vec(grant).ok().and_then(|message| self.seal.seal(context, message));
        sealed.ok_or_else(|| internal("cannot seal the credentials".to_owned()))
    }

    /// Returns `None` for a grant that is forged or has expired. A grant does not know its certificate's key, so any
    /// revocation ends all that came from certificates.
    fn unseal(&self, context: &str, sealed: &str) -> Result<Option<Grant>, ApiError> {
        let grant = self.seal.open(context, sealed).and_then(|message| serde_json::from_slice::<Grant>(&message).ok());
        let Some(grant) = grant.filter(|grant| (self.now_s)() <= grant.expires_s) else { return Ok(None) };
        let is_revoked = grant.revocations.is_some() && grant.revocations != Some(self.revocations()?);
        Ok((!is_revoked).then_some(grant))
    }

    fn revocations(&self) -> Result<String, ApiError> {
        let revocations = Revocations::read(&self.revoked).map_err(|error| internal(error.to_string()))?;
        Ok(if revocations.text().is_empty() { String::new() } else { hash(revocations.text().as_bytes()) })
    }
}

/// The sealed half of the session that a request presents as its bearer token.
pub(super) fn presented(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")?.strip_prefix(TOKEN_PREFIX)
}

/// Removes the session cookies of all clusters and keeps the others.
pub(super) fn remove_cookies(headers: &mut HeaderMap) {
    if !cookies(headers).any(|cookie| cookie.starts_with(COOKIE_PREFIX)) {
        return;
    }
    let others = cookies(headers).filter(|cookie| !cookie.starts_with(COOKIE_PREFIX)).collect::<Vec<_>>().join("; ");
    headers.remove(header::COOKIE);
    if let Some(others) = HeaderValue::try_from(others).ok().filter(|others| !others.is_empty()) {
        headers.insert(header::COOKIE, others);
    }
}

/// Splits before it decodes, so that another application's binary cookie hides no other.
fn cookies(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let all = headers.get_all(header::COOKIE).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    all.filter_map(|cookie| std::str::from_utf8(cookie.trim_ascii()).ok())
}

fn session_context(secret: &str) -> String {
    format!("session {secret}")
}

fn hash(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, bytes))
}

pub(super) fn ended() -> ApiError {
    ApiError::new(Reason::Unauthorized, "the dashboard session has ended; sign in again")
}

fn internal(message: String) -> ApiError {
    ApiError::new(Reason::InternalError, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_S: i64 = 1_000;

    /// A new process of one cluster's gateway.
    fn gateway(directory: &Path, now_s: fn() -> i64) -> Sessions {
        let file = directory.join("ca");
        std::fs::write(&file, "key").expect("a file");
        Sessions { now_s, ..Sessions::load(&file, &file).expect("sessions") }
    }

    fn jane() -> OnBehalf {
        let credential = Credential::Certificate { name: "jane".into(), groups: vec!["dev".into()] };
        let impersonate = Some(UserInfo { name: "joe".into(), ..UserInfo::default() });
        OnBehalf { credential, impersonate, source_address: String::new() }
    }

    /// Signs Jane in, and returns the token and the headers with the cookie.
    fn sign_in(sessions: &Sessions, not_after_s: Option<i64>) -> (String, HeaderMap) {
        let grant = sessions.redeem(&sessions.ticket(&jane(), not_after_s).expect("a ticket")).expect("a grant");
        let opened = sessions.open(grant).expect("a session");
        let cookie = opened.cookie.to_str().expect("text").split(';').next().expect("a cookie");
        let headers = HeaderMap::from_iter([(header::COOKIE, format!("a=b; {cookie}").parse().expect("a header"))]);
        (opened.token[TOKEN_PREFIX.len()..].to_owned(), headers)
    }

    #[test]
    fn a_ticket_works_once_and_briefly() {
        let directory = tempfile::tempdir().expect("a directory");
        let sessions = gateway(directory.path(), || NOW_S);
        let ticket = sessions.ticket(&jane(), None).expect("a ticket");
        assert!(gateway(directory.path(), || NOW_S + TICKET_LIFETIME_S + 1).redeem(&ticket).is_err());
        assert_eq!(sessions.redeem(&ticket).expect("a grant").on_behalf(String::new()), jane());
        assert!(sessions.redeem(&ticket).is_err());
    }

    #[test]
    fn a_session_needs_both_halves_and_survives_a_restart() {
        let directory = tempfile::tempdir().expect("a directory");
        let sessions = gateway(directory.path(), || NOW_S);
        let ((token, headers), (_, other_headers)) = (sign_in(&sessions, None), sign_in(&sessions, None));
        let restarted = gateway(directory.path(), || NOW_S + SESSION_LIFETIME_S);
        assert_eq!(restarted.resume(&token, &headers).expect("a grant").0.on_behalf(String::new()), jane());
        assert!(sessions.resume(&token, &HeaderMap::new()).is_err());
        assert!(sessions.resume(&token, &other_headers).is_err());
        assert!(sessions.redeem(&token).is_err());
        assert!(sessions.resume(&sessions.ticket(&jane(), None).expect("a ticket"), &headers).is_err());
    }

    #[test]
    fn a_session_ends_with_its_lifetime_its_certificate_or_a_revocation() {
        let directory = tempfile::tempdir().expect("a directory");
        let sessions = gateway(directory.path(), || NOW_S);
        let (short, short_headers) = sign_in(&sessions, Some(NOW_S + 5));
        assert!(gateway(directory.path(), || NOW_S + 6).resume(&short, &short_headers).is_err());
        let (token, headers) = sign_in(&sessions, None);
        assert!(gateway(directory.path(), || NOW_S + SESSION_LIFETIME_S + 1).resume(&token, &headers).is_err());
        std::fs::write(directory.path().join(REVOKED_FILE), "x509-1").expect("a file");
        assert!(sessions.resume(&token, &headers).is_err());
    }

    #[test]
    fn only_session_cookies_are_removed() {
        for (sent, left) in [("a=b; __Host-kubus-x=1; c=d", Some("a=b; c=d")), ("__Host-kubus-x=1", None)] {
            let mut headers = HeaderMap::from_iter([(header::COOKIE, HeaderValue::from_static(sent))]);
            remove_cookies(&mut headers);
            assert_eq!(headers.get(header::COOKIE).and_then(|value| value.to_str().ok()), left);
        }
    }
}
