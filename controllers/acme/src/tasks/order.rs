//! One order, from its creation to the write of the Secret.

use super::ca::explain;
use super::{Attempt, not_writable};
use crate::api::{self, Mode};
use crate::certificate::{Certificate, to_secret};
use crate::plan::{Outcome, Validation};
use instant_acme::{
    AuthorizationHandle, AuthorizationStatus, ChallengeHandle, ChallengeType, Error, Identifier, NewOrder, Order,
    OrderStatus, RetryPolicy,
};
use kubus_acme_types::internal::{Challenge, Reason, Report};
use kubus_client::internal::tls::certified_key;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::time::Duration;

const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(180));
/// An issued certificate counts against the limits, so its download and its write outlast a short failure.
const ATTEMPTS: u32 = 10;
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

fn failed(message: impl AsRef<str>) -> Report {
    Report::new(Reason::OrderFailed, message)
}

impl<'a> Attempt<'a> {
    pub async fn order(&mut self) -> Result<Outcome, Report> {
        let mut order = self.create_order().await?;
        self.present_challenges(&mut order).await?;
        self.validate(&mut order).await?;
        self.may_be_issued = true;
        let private_key = order.finalize().await.map_err(|error| {
            self.may_be_issued = !matches!(error, Error::Api(_));
            explain(error)
        })?;
        let chain = self.download(&mut order).await?;
        if self.is_usable(&chain, &private_key) != Some(true) {
            return Err(failed("the CA's certificate has expired, or does not have the ordered names and key"));
        }
        for _ in 1..ATTEMPTS {
            match self.store(&chain, &private_key).await {
                Err(report) if report.reason == Reason::SecretNotWritable => tokio::time::sleep(RETRY_INTERVAL).await,
                result => return result,
            }
        }
        self.store(&chain, &private_key).await
    }

    async fn download(&self, order: &mut Order) -> Result<String, Report> {
        for _ in 1..ATTEMPTS {
            match order.poll_certificate(&POLLING).await {
                Err(Error::Other(_)) if self.transport.retry_at().is_none() => tokio::time::sleep(RETRY_INTERVAL).await,
                result => return result.map_err(explain),
            }
        }
        order.poll_certificate(&POLLING).await.map_err(explain)
    }

    async fn create_order(&self) -> Result<Order, Report> {
        let account = self.account().await?;
        let names: Vec<_> = self.task.names.keys().cloned().map(Identifier::Dns).collect();
        let replaced =
            self.task.current.as_ref().filter(|_| self.task.is_renewal).and_then(|current| current.id.clone());
        if let Some(id) = replaced {
            match account.new_order(&NewOrder::new(&names).replaces(id)).await.map_err(explain) {
                // A CA refuses `replaces` after an interrupted order or from a new account, and would do so until expiry.
                Err(error) if error.reason != Reason::RateLimited && self.transport.retry_at().is_none() => {
                    tracing::info!(%error, "ordering again without naming the replaced certificate");
                }
                result => return result,
            }
        }
        account.new_order(&NewOrder::new(&names)).await.map_err(explain)
    }

    /// The challenge to respond to; `None` if the CA remembers an earlier validation.
    fn challenge<'h>(
        &self,
        authorization: &'h mut AuthorizationHandle<'h>,
    ) -> Result<Option<(ChallengeHandle<'h>, &'a Validation)>, Report> {
        if authorization.status == AuthorizationStatus::Valid {
            return Ok(None);
        }
        let name = authorization.identifier().to_string();
        let validation = self.task.names.get(&name).ok_or_else(|| failed(format!("the CA added the name {name}")))?;
        let kind = if *validation == Validation::Http { ChallengeType::Http01 } else { ChallengeType::Dns01 };
        let missing = failed(format!("the CA offers no {kind:?} challenge for {name}"));
        Ok(Some((authorization.challenge(kind).ok_or(missing)?, validation)))
    }

    /// Presents all before the CA looks at any: a wildcard and its domain share one DNS name, which resolvers cache.
    async fn present_challenges(&mut self, order: &mut Order) -> Result<(), Report> {
        let mut challenges = Vec::new();
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization.map_err(explain)?;
            let Some((challenge, validation)) = self.challenge(&mut authorization)? else { continue };
            let host = challenge.identifier().to_string();
            let proof = challenge.key_authorization();
            match validation {
                Validation::Dns { zone } => self.add_record(&host, zone, proof.dns_value()).await?,
                Validation::Http => {
                    challenges.push(Challenge {
                        host,
                        token: challenge.token.clone(),
                        response: proof.as_str().to_owned(),
                    });
                }
            }
        }
        self.serve(challenges).await?;
        self.wait_for_records().await
    }

    async fn validate(&self, order: &mut Order) -> Result<(), Report> {
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization.map_err(explain)?;
            if let Some((mut challenge, _)) = self.challenge(&mut authorization)? {
                challenge.set_ready().await.map_err(explain)?;
            }
        }
        let general = match order.poll_ready(&POLLING).await {
            Ok(OrderStatus::Ready) => return Ok(()),
            Ok(_) => failed("the CA has declared the order invalid"),
            Err(error @ Error::Api(_)) if self.transport.retry_at().is_none() => explain(error),
            Err(error) => return Err(explain(error)),
        };
        // The cause is in the challenge that failed.
        let mut authorizations = order.authorizations();
        while let Some(Ok(mut authorization)) = authorizations.next().await {
            let Ok(state) = authorization.refresh().await else { break };
            if let Some(problem) = state.challenges.iter().find_map(|challenge| challenge.error.clone()) {
                return Err(explain(problem.into()));
            }
        }
        Err(general)
    }

    /// A certificate that works must not be replaced by one that does not.
    fn is_usable(&self, chain: &str, private_key: &str) -> Option<bool> {
        let certificates = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<_, _>>().ok()?;
        certified_key(certificates, PrivateKeyDer::from_pem_slice(private_key.as_bytes()).ok()?).ok()?;
        let leaf = Certificate::parse(chain.as_bytes(), self.settings.directory())?;
        Some(leaf.names.iter().eq(self.task.names.keys()) && leaf.validity.not_after > kubus_proto::clock::now())
    }

    async fn store(&self, chain: &str, private_key: &str) -> Result<Outcome, Report> {
        let existing = self.managed_secret().await?;
        let secret = to_secret(existing, &self.task.key, chain, private_key, self.settings.directory());
        api::put_secret(&self.context.bus, &secret, Mode::Write).await.map_err(not_writable)?;
        Ok(Outcome::Issued)
    }
}
