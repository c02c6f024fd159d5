//! The cluster's account at the CA, with or without external account binding.

use super::Attempt;
use super::ca::{explain, problem_kind, request_failed};
use super::order::{ATTEMPTS, RETRY_INTERVAL, failed};
use super::secrets::Mode;
use crate::hash;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use instant_acme::{Account, AccountBuilder, Error, ExternalAccountKey, Key, NewAccount};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kubus_api::acme::Report;
use rustls::pki_types::PrivatePkcs8KeyDer;
use std::fmt::Display;

const ACCOUNT_KEY: &str = "key.der";
const BINDING_SECRET: &str = "kubus-acme-eab";

fn binding_advice() -> String {
    format!("the Secret kube-system/{BINDING_SECRET} needs the entries key-id and hmac-key from the CA")
}

/// CAs show the key in either alphabet of Base64, with or without padding.
fn binding_key(secret: &Secret) -> Option<ExternalAccountKey> {
    let entry = |name: &str| {
        let text = str::from_utf8(&secret.data.as_ref()?.get(name)?.0).ok()?.trim();
        (!text.is_empty()).then_some(text)
    };
    let encoded = entry("hmac-key")?.trim_end_matches('=').replace('+', "-").replace('/', "_");
    Some(ExternalAccountKey::new(entry("key-id")?.to_owned(), &BASE64_URL_SAFE_NO_PAD.decode(encoded).ok()?))
}

impl Attempt<'_> {
    /// The existing account, or a new one if the cluster or the CA has none.
    pub async fn account(&self) -> Result<Account, Report> {
        // instant-acme's error would name neither the URL nor the status.
        let url = self.settings.directory();
        let directory =
            self.directory().await.map_err(|error| request_failed(format!("acme-directory {url}: {error}")))?;
        let contact = format!("mailto:{}", self.settings.email.as_deref().unwrap_or_default());
        let mut account_url = self.context.account_url.lock().await;
        let binding = self.system_secret(BINDING_SECRET).await?;
        let account = if binding.is_none() && !directory.meta.external_account_required {
            self.register().await?
        } else if let Some(account) = self.existing_account().await? {
            account
        } else {
            self.bind(binding, &contact).await?
        };
        if *account_url != account.id() {
            account.update_contacts(&[&contact]).await.map_err(explain)?;
            account.id().clone_into(&mut account_url);
        }
        Ok(account)
    }

    fn builder(&self) -> AccountBuilder {
        Account::builder_with_http(Box::new(self.transport.clone()))
    }

    /// The key is saved before its first use, so that no crash leaves an account behind.
    async fn register(&self) -> Result<Account, Report> {
        let (key, der) = match self.saved_key().await? {
            Some(saved) => saved,
            None => {
                let (key, der) = Key::generate_pkcs8().map_err(|error| self.unusable_key(error))?;
                self.save_key(der.secret_pkcs8_der(), Mode::Write).await?;
                (key, der)
            }
        };
        let registered = self.builder().create_from_key((key, der.into()), self.settings.directory().to_owned()).await;
        Ok(registered.map_err(explain)?.0)
    }

    async fn existing_account(&self) -> Result<Option<Account>, Report> {
        let Some((key, der)) = self.saved_key().await? else { return Ok(None) };
        let is_unknown = |kind: &str| ["accountDoesNotExist", "externalAccountRequired"].contains(&kind);
        match self.builder().from_key((key, der.into()), self.settings.directory().to_owned()).await {
            Err(Error::Api(problem)) if is_unknown(problem_kind(&problem)) => Ok(None),
            found => Ok(Some(found.map_err(explain)?.0)),
        }
    }

    /// instant-acme binds only a key that it generates. A CA may accept a binding just once, so the write of that key is
    /// rehearsed and retried.
    async fn bind(&self, binding: Option<Secret>, contact: &str) -> Result<Account, Report> {
        let binding = binding.as_ref().and_then(binding_key);
        let binding = binding.ok_or_else(|| failed(format!("for external account binding, {}", binding_advice())))?;
        self.save_key(&[], Mode::DryRun).await?;
        let request = NewAccount { contact: &[contact], terms_of_service_agreed: true, only_return_existing: false };
        let created = self.builder().create(&request, self.settings.directory().to_owned(), Some(&binding)).await;
        let (account, credentials) =
            created.map_err(|error| failed(format!("{}; {}", explain(error), binding_advice())))?;
        let der = credentials.private_key().secret_pkcs8_der();
        let mut retries = 1..ATTEMPTS;
        while let Err(report) = self.save_key(der, Mode::Write).await {
            retries.next().ok_or(report)?;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(account)
    }

    fn account_secret(&self) -> String {
        format!("kubus-acme-account-{:016x}", hash(self.settings.directory()))
    }

    pub fn unusable_key(&self, error: impl Display) -> Report {
        failed(format!("cannot use the account's Secret kube-system/{}: {error}", self.account_secret()))
    }

    pub async fn saved_key(&self) -> Result<Option<(Key, PrivatePkcs8KeyDer<'static>)>, Report> {
        let Some(secret) = self.system_secret(&self.account_secret()).await? else { return Ok(None) };
        let der = PrivatePkcs8KeyDer::from(secret.data.unwrap_or_default().remove(ACCOUNT_KEY).unwrap_or_default().0);
        Ok(Some((Key::from_pkcs8_der(der.clone_key()).map_err(|error| self.unusable_key(error))?, der)))
    }

    async fn save_key(&self, der: &[u8], mode: Mode) -> Result<(), Report> {
        let mut secret = self.system_secret(&self.account_secret()).await?.unwrap_or_default();
        secret.metadata.namespace = Some("kube-system".to_owned());
        secret.metadata.name = Some(self.account_secret());
        secret.data = Some([(ACCOUNT_KEY.to_owned(), ByteString(der.to_vec()))].into());
        self.context.put_secret(&secret, mode).await.map_err(|error| self.unusable_key(error))
    }
}
