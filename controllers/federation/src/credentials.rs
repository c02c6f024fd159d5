//! The token of the hub's account in a member.

use crate::account;
use crate::api::{MANAGER, MemberSpec, NAMESPACE};
use crate::client::{Client, TIMEOUT};
use crate::kinds::Kind;
use crate::objects::{Key, Object, decode};
use crate::views::{TokenRequest, TokenSecret};
use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, header};
use jiff::Timestamp;
use kubus_client::https::Https;
use kubus_http::client::{ClientBuilder, Idle};
use kubus_http::tls::{ServerVerifier, client_config};
use serde_json::{Value, json};
use std::time::Duration;

/// Shorter than a request's timeout, so that the error can name a silent proxy.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(9);
/// The annotation of a token's Secret with the time of its renewal. Without it, the token is renewed at once.
const RENEW_AFTER: &str = "federation.kubus.io/renew-after";

pub fn secret_key(member: &str) -> Key {
    Key::new(Kind::Secret, NAMESPACE, member)
}

/// How the hub reaches a member.
#[derive(Clone, PartialEq)]
pub struct Access {
    pub spec: MemberSpec,
    token: String,
    pub renew_after: Timestamp,
}

impl Access {
    pub fn new(spec: MemberSpec, secret: Option<&Object>) -> Self {
        let token = secret.and_then(|secret| STANDARD.decode(secret.view::<TokenSecret>().data.token).ok());
        let token = token.unwrap_or_default();
        let renew_after = secret.and_then(|secret| secret.annotation(RENEW_AFTER)?.parse().ok()).unwrap_or_default();
        // Without what only plans read, so that changing it does not interrupt the connection.
        let spec = MemberSpec {
            grace_period_seconds: 0,
            shared_namespaces: None,
            grants: Vec::new(),
            drained: false,
            overwrite: None,
            ..spec
        };
        Self { spec, token: String::from_utf8_lossy(&token).into_owned(), renew_after }
    }

    /// The client takes its proxy from the environment.
    pub fn connect(&self) -> anyhow::Result<Client> {
        let spec = &self.spec;
        anyhow::ensure!(!self.token.is_empty(), "the hub has no token for it; run kubus federation join again");
        let mut builder = ClientBuilder::external().connect_timeout(CONNECT_TIMEOUT);
        if spec.insecure_skip_tls_verify {
            builder = builder.tls(client_config(ServerVerifier::insecure(), None));
        } else if !spec.certificate_authorities.is_empty() {
            let to_pem = |der: &String| format!("-----BEGIN CERTIFICATE-----\n{der}\n-----END CERTIFICATE-----\n");
            let pem: String = spec.certificate_authorities.iter().map(to_pem).collect();
            builder = builder.trusting(pem.as_bytes()).context("its CA is invalid")?;
        }
        if !spec.tls_server_name.is_empty() {
            builder = builder.server_name(&spec.tls_server_name)?;
        }
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, HeaderValue::from_str(&format!("Bearer {}", self.token))?);
        headers.insert(header::USER_AGENT, HeaderValue::from_static(MANAGER));
        Ok(Client::for_member(Https::new(&spec.server, builder.pooled(Idle::default()), headers, TIMEOUT)))
    }
}

/// Requests a token from the member, and returns the hub's Secret for it.
pub async fn issue(member: &Client, name: &str, spec: &MemberSpec, hub_id: &str) -> anyhow::Result<Value> {
    let tokens = member.api(Kind::ServiceAccount, &account::namespace_key(hub_id).name).subresource::<Value>("token");
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
        "spec": {"expirationSeconds": spec.token_lifetime_seconds}});
    let response = tokens.create_for(account::NAME, &request).await?;
    // The member may have shortened the lifetime.
    let issued = decode::<TokenRequest>(&response).status;
    let expiry = issued.expiration_timestamp.parse()?;
    let now = Timestamp::now();
    Ok(json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"namespace": NAMESPACE, "name": name, "annotations": {RENEW_AFTER: now + now.duration_until(expiry) / 2}},
        "data": {"token": STANDARD.encode(issued.token)}}))
}
