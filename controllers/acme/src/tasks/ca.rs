//! The CA's directory, the cluster's account there, and renewal information.

use super::Attempt;
use super::transport::TransportError;
use crate::api::{self, Mode};
use crate::hash;
use crate::plan::{Outcome, Window};
use instant_acme::{Account, Error, Key};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_acme_types::internal::{Reason, Report};
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde::Deserialize;
use std::fmt::Display;

const ACCOUNT_KEY: &str = "key.der";

/// The fields that instant-acme does not expose.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Directory {
    renewal_info: Option<String>,
    pub meta: Meta,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Meta {
    pub caa_identities: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RenewalInfo {
    suggested_window: Window,
}

pub fn request_failed(error: impl Display) -> Report {
    Report::new(Reason::OrderFailed, format!("a request to the CA failed: {error}"))
}

pub fn explain(error: Error) -> Report {
    if let Error::Other(cause) = &error
        && let Some(TransportError::NotAcme { status: http::StatusCode::TOO_MANY_REQUESTS, .. }) = cause.downcast_ref()
    {
        return Report::new(Reason::RateLimited, format!("the CA's rate limit is reached: {cause}"));
    }
    let Error::Api(problem) = error else { return request_failed(error) };
    let (reason, summary) = match problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()) {
        Some("rateLimited") => (Reason::RateLimited, "the CA's rate limit is reached"),
        Some("caa") => (Reason::CaaForbids, "a CAA record forbids this CA"),
        Some("dns") => (Reason::DnsLookupFailed, "the CA's DNS lookup failed"),
        Some("connection") => (Reason::HttpPortClosed, "the CA cannot reach port 80"),
        _ => (Reason::OrderFailed, "the CA refused"),
    };
    Report::new(reason, format!("{summary}{}", problem.to_string().trim_start_matches("API error")))
}

impl Attempt<'_> {
    pub async fn directory(&self) -> Result<Directory, TransportError> {
        Ok(self.transport.get(self.settings.directory()).await?.0)
    }

    /// Registers the cluster's key. The CA returns the existing account, or a new one if it has lost its data.
    pub async fn account(&self) -> Result<Account, Report> {
        // instant-acme's error would name neither the URL nor the status.
        let url = self.settings.directory();
        self.directory().await.map_err(|error| request_failed(format!("acme-directory {url}: {error}")))?;
        let mut account_url = self.context.account_url.lock().await;
        let der = self.account_key().await?;
        let key = Key::from_pkcs8_der(der.clone_key()).map_err(|error| self.unusable_key(error))?;
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        let registered = builder.create_from_key((key, der.into()), self.settings.directory().to_owned()).await;
        let (account, _) = registered.map_err(explain)?;
        if *account_url != account.id() {
            let contact = format!("mailto:{}", self.settings.email.as_deref().unwrap_or_default());
            account.update_contacts(&[&contact]).await.map_err(explain)?;
            account.id().clone_into(&mut account_url);
        }
        Ok(account)
    }

    fn account_secret(&self) -> crate::Key {
        ("kube-system".to_owned(), format!("kubus-acme-account-{:016x}", hash(self.settings.directory())))
    }

    fn unusable_key(&self, error: impl Display) -> Report {
        let (namespace, name) = self.account_secret();
        Report::new(Reason::OrderFailed, format!("cannot use the account's Secret {namespace}/{name}: {error}"))
    }

    /// The key is saved before its first use, so that no crash leaves an account behind.
    async fn account_key(&self) -> Result<PrivatePkcs8KeyDer<'static>, Report> {
        let bus = &self.context.bus;
        let key = self.account_secret();
        if let Some(secret) = api::get_secret(bus, &key).await.map_err(|error| self.unusable_key(error))? {
            return Ok(secret.data.unwrap_or_default().remove(ACCOUNT_KEY).unwrap_or_default().0.into());
        }
        let (_, der) = Key::generate_pkcs8().map_err(|error| self.unusable_key(error))?;
        let secret = Secret {
            metadata: ObjectMeta { namespace: Some(key.0), name: Some(key.1), ..ObjectMeta::default() },
            data: Some([(ACCOUNT_KEY.to_owned(), ByteString(der.secret_pkcs8_der().to_vec()))].into()),
            ..Secret::default()
        };
        api::put_secret(bus, &secret, Mode::Write).await.map_err(|error| self.unusable_key(error))?;
        Ok(der)
    }

    /// Never fails, because a certificate must be renewed without this information too. instant-acme's own request would
    /// need an account, and a response with `Retry-After`.
    pub async fn poll_renewal(&self) -> Outcome {
        let id = self.task.current.as_ref().and_then(|current| current.id.as_ref());
        let poll = async {
            let Some((url, id)) = self.directory().await?.renewal_info.zip(id) else { return Ok(None) };
            self.transport.get::<RenewalInfo>(&format!("{}/{id}", url.trim_end_matches('/'))).await.map(Some)
        };
        match poll.await.inspect_err(|error| tracing::warn!(%error, "cannot get the CA's renewal information")) {
            Ok(Some((info, retry_at))) => Outcome::Polled { window: Some(info.suggested_window), retry_at },
            Ok(None) | Err(_) => Outcome::Polled { window: None, retry_at: self.transport.retry_at() },
        }
    }
}
