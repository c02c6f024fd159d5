//! Authenticates the ID tokens of one OpenID Connect provider, with kube-apiserver's `--oidc-*` flags.
//! <https://kubernetes.io/docs/reference/access-authn-authz/authentication/#openid-connect-tokens>
//!
//! `keys` fetches the provider's keys, `jsonwebtoken` verifies a signature with the primitives in `crypto`, and `claims`
//! maps the token to a user. Any doubt rejects the token; other kinds of credentials never depend on the provider.

mod claims;
mod crypto;
mod keys;
#[cfg(test)]
mod tests;

use anyhow::ensure;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm;
use keys::{Key, Provider};
use kubus_proto::clock;
use kubus_proto::user::UserInfo;
use serde_json::Value;
use std::path::PathBuf;

/// Maximum size of a token. Those with many groups are large.
const TOKEN_LIMIT_BYTES: usize = 64 * 1024;
/// How much of an unknown issuer is logged.
const LOGGED_ISSUER_CHARS: usize = 256;

/// The flags.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct OidcArguments {
    /// https:// URL of an OpenID Connect provider whose ID tokens authenticate users
    #[arg(long, value_name = "URL", requires = "oidc_client_id")]
    oidc_issuer_url: Option<String>,
    /// Client ID that ID tokens must be issued for
    #[arg(long, value_name = "ID", requires = "oidc_issuer_url")]
    oidc_client_id: Option<String>,
    /// CA certificates of the provider; if omitted, the system's are used
    #[arg(long, value_name = "FILE", requires = "oidc_issuer_url")]
    oidc_ca_file: Option<PathBuf>,
    /// Claim that holds the user name
    #[arg(long, value_name = "CLAIM", default_value = "sub", requires = "oidc_issuer_url")]
    oidc_username_claim: String,
    /// Prefix of user names, or - for none [default: the issuer URL and #, or none for the email claim]
    #[arg(long, value_name = "PREFIX", requires = "oidc_issuer_url")]
    oidc_username_prefix: Option<String>,
    /// Claim that holds the user's groups, as a string or a list of strings
    #[arg(long, value_name = "CLAIM", requires = "oidc_issuer_url")]
    oidc_groups_claim: Option<String>,
    /// Prefix of group names
    #[arg(long, value_name = "PREFIX", requires = "oidc_issuer_url")]
    oidc_groups_prefix: Option<String>,
    /// Claim that ID tokens must have, with this value; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = required_claim, requires = "oidc_issuer_url")]
    oidc_required_claim: Vec<(String, String)>,
    /// Accepted signature algorithms
    #[arg(long, value_name = "ALGORITHMS", value_delimiter = ',', value_parser = algorithm)]
    #[arg(default_value = "RS256", requires = "oidc_issuer_url")]
    oidc_signing_algs: Vec<Algorithm>,
}

fn required_claim(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("must be KEY=VALUE")
}

fn algorithm(name: &str) -> Result<Algorithm, &'static str> {
    let known = name.parse().ok().filter(|algorithm| crypto::is_supported(*algorithm));
    known.ok_or("must be RS256, RS384, RS512, PS256, PS384, PS512, ES256 or ES384")
}

/// Why an ID token is rejected. The client is not told, but the log and a TokenReview are.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OidcError {
    /// The provider's keys are unknown or too old.
    #[error("the provider's keys are not available; see the API server's log")]
    NoKeys,
    /// It is signed with an algorithm that is not in `--oidc-signing-algs`, or needs a JWS extension.
    #[error("the token's algorithm or critical extension is not accepted; see --oidc-signing-algs")]
    Header,
    /// None of the provider's keys verifies it.
    #[error("the signature does not verify")]
    Signature,
    /// It is for another client.
    #[error("the token's audience does not include --oidc-client-id")]
    Audience,
    /// It has expired or is not valid yet.
    #[error("the token has expired or is not valid yet")]
    Time,
    /// A claim does not meet the configuration.
    #[error("claim {0:?} {1}")]
    Claim(String, &'static str),
}

/// The fields of a token's header that verification reads. The library's own type refuses headers with other fields
/// that are not strings.
#[derive(serde::Deserialize)]
struct Header {
    alg: Algorithm,
    kid: Option<String>,
    crit: Option<Value>,
}

/// Decodes a segment of a token.
fn segment<T: serde::de::DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

/// The authenticator.
pub(crate) struct Oidc {
    arguments: OidcArguments,
    issuer: String,
    provider: Provider,
}

impl Oidc {
    /// `None` if OIDC is not configured. The provider is not contacted, so that the API server starts while it is down.
    pub(crate) fn new(arguments: OidcArguments) -> anyhow::Result<Option<Self>> {
        let Some(issuer) = arguments.oidc_issuer_url.clone() else { return Ok(None) };
        ensure!(
            keys::server(&issuer).is_some() && !issuer.contains(['?', '#', '@']),
            "--oidc-issuer-url: {issuer:?} must be an https:// URL without a query, fragment or user"
        );
        ensure!(issuer != super::service_accounts::ISSUER, "--oidc-issuer-url: {issuer} issues service account tokens");
        ensure!(arguments.oidc_client_id.as_deref() != Some(""), "--oidc-client-id must not be empty");
        crypto::install();
        Ok(Some(Self { provider: Provider::new(issuer.clone(), arguments.oidc_ca_file.clone()), arguments, issuer }))
    }

    /// Keeps the provider's keys current. Never returns.
    pub(crate) async fn refresh_keys(&self) {
        self.provider.run().await;
    }

    /// Returns a token's user; `None` if the token does not claim to be from this issuer.
    pub(crate) async fn authenticate(&self, token: &str) -> Option<Result<UserInfo, OidcError>> {
        if token.len() > TOKEN_LIMIT_BYTES {
            tracing::info!(bytes = token.len(), limit = TOKEN_LIMIT_BYTES, "a token is too large to be an OIDC token");
            return None;
        }
        let (message, signature) = token.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        let claims: Value = segment(claims).filter(|claims| self.is_issuer_of(claims))?;
        let mut verified = self.verify(header, message, signature);
        if matches!(verified, Err(OidcError::NoKeys | OidcError::Signature)) {
            // The provider may have a new key.
            self.provider.refresh().await;
            verified = self.verify(header, message, signature);
        }
        Some(verified.and_then(|()| claims::user(&claims, &self.arguments, clock::now())))
    }

    /// The unverified issuer only selects the authenticator.
    fn is_issuer_of(&self, claims: &Value) -> bool {
        let issuer = claims["iss"].as_str().unwrap_or_default();
        if issuer != self.issuer && issuer != super::service_accounts::ISSUER && issuer.starts_with("http") {
            let issuer: String = issuer.chars().take(LOGGED_ISSUER_CHARS).collect();
            tracing::info!(?issuer, expected = self.issuer, "a token's issuer is not --oidc-issuer-url");
        }
        issuer == self.issuer
    }

    /// Checks the header and the signature of `message`, which is the header and the claims.
    fn verify(&self, header: &str, message: &str, signature: &str) -> Result<(), OidcError> {
        let header: Header = segment(header).ok_or(OidcError::Header)?;
        if !self.arguments.oidc_signing_algs.contains(&header.alg) || header.crit.is_some() {
            return Err(OidcError::Header);
        }
        let keys = self.provider.keys();
        let has_signed = |key: &Key| {
            key.may_have_signed(&header)
                && jsonwebtoken::crypto::verify(signature, message.as_bytes(), &key.key, header.alg).unwrap_or(false)
        };
        if keys.iter().any(has_signed) {
            return Ok(());
        }
        Err(if keys.is_empty() { OidcError::NoKeys } else { OidcError::Signature })
    }
}
