//! Bearer tokens: service account tokens and bootstrap tokens.

use super::jws::{JwsError, KeyError, SigningKey};
use super::service_accounts::{Claims, ISSUER, TokenSpec};
use super::{AUTHENTICATED, bootstrap_tokens};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kubus_proto::user::UserInfo;
use kubus_storage::state::State;
use ring::digest::{SHA256, digest};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Maximum number of cached signature checks. The cache is cleared when it is full.
const VERIFIED_LIMIT: usize = 8_192;

/// Why a token is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// This cluster did not sign it.
    #[error(transparent)]
    Jws(#[from] JwsError),
    /// Its issuer or subject is wrong.
    #[error("token has an unknown issuer")]
    Issuer,
    /// It has expired.
    #[error("service account token has expired")]
    Expired,
    /// It is not valid yet.
    #[error("service account token is not valid yet")]
    NotYet,
    /// An object that it is bound to is gone.
    #[error("service account token has been invalidated: its {0} is gone")]
    Gone(&'static str),
    /// It is for other audiences.
    #[error("token audiences do not match")]
    Audience,
    /// No Secret holds such a token.
    #[error("unknown bootstrap token")]
    Unknown,
}

impl TokenError {
    /// Whether the error may be due to a stale state.
    pub fn may_be_stale(self) -> bool {
        match self {
            TokenError::Gone(_) | TokenError::Unknown => true,
            TokenError::Jws(_)
            | TokenError::Issuer
            | TokenError::Expired
            | TokenError::NotYet
            | TokenError::Audience => false,
        }
    }
}

/// Checks and issues tokens.
pub struct Tokens {
    key: SigningKey,
    /// The cluster's CA certificate in PEM; may be empty.
    ca_certificate: String,
    /// The claims of verified tokens by their digest. Verifying a signature costs more than most requests.
    verified: Mutex<HashMap<[u8; 32], Arc<Claims>>>,
}

impl Tokens {
    /// Signs with `key`. The CA certificate is copied into token Secrets.
    pub fn new(key: SigningKey, ca_certificate: String) -> Self {
        Self { key, ca_certificate, verified: Mutex::default() }
    }

    /// Signs with a new key, so that tokens are valid only for this process.
    pub fn ephemeral() -> Self {
        Self::new(SigningKey::generate().expect("the system random number generator works"), String::new())
    }

    /// The cluster's CA certificate in PEM.
    pub fn ca_certificate(&self) -> &str {
        &self.ca_certificate
    }

    /// Signs a token.
    pub fn issue(&self, spec: &TokenSpec) -> Result<String, KeyError> {
        self.key.sign(&spec.claims())
    }

    /// Signs a legacy token for a Secret.
    pub fn issue_legacy(&self, claims: &Value) -> Result<String, KeyError> {
        self.key.sign(claims)
    }

    /// Public keys as a JSON Web Key Set.
    pub fn public_keys(&self) -> Value {
        serde_json::json!({"keys": [self.key.public()]})
    }

    /// Authenticates a token. Returns its user and the matching `audiences`, of which there must be at least one. Empty
    /// `audiences` mean this API server's.
    pub fn check(
        &self,
        token: &str,
        audiences: &[String],
        state: &State,
        now: Timestamp,
    ) -> Result<(UserInfo, Vec<String>), TokenError> {
        let own = [ISSUER.to_owned()];
        let wanted = if audiences.is_empty() { &own } else { audiences };
        let fitting = |found: &[String]| {
            let fitting: Vec<String> = wanted.iter().filter(|audience| found.contains(audience)).cloned().collect();
            if fitting.is_empty() { Err(TokenError::Audience) } else { Ok(fitting) }
        };
        if bootstrap_tokens::is_bootstrap_token(token) {
            return Ok((bootstrap_tokens::check(token, state, now)?, fitting(&own)?));
        }
        let claims = self.claims(token)?;
        claims.check(token, state, now)?;
        Ok((claims.user.clone(), fitting(&claims.audiences)?))
    }

    fn claims(&self, token: &str) -> Result<Arc<Claims>, TokenError> {
        let key = sha256(token.as_bytes());
        let cache = || self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(claims) = cache().get(&key) {
            return Ok(claims.clone());
        }
        let claims = Arc::new(Claims::parse(&self.key.verify(token)?)?);
        let mut cache = cache();
        if cache.len() >= VERIFIED_LIMIT {
            cache.clear();
        }
        cache.insert(key, claims.clone());
        Ok(claims)
    }
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut out = [0; 32];
    out.copy_from_slice(digest(&SHA256, bytes).as_ref());
    out
}

/// Compares two secrets without revealing through timing how much of them matches.
pub fn constant_time_eq(one: &str, other: &str) -> bool {
    // An attacker cannot control the digest's prefix.
    sha256(one.as_bytes()) == sha256(other.as_bytes())
}

/// A value of a Secret, as text.
pub fn secret_text(secret: &Value, key: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(secret["data"][key].as_str()?).ok()?).ok()
}

/// Adds `system:authenticated`.
pub fn authenticated(mut groups: Vec<String>) -> Vec<String> {
    groups.push(AUTHENTICATED.to_owned());
    groups
}
