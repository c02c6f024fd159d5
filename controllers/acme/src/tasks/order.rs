//! One order, from its creation to the write of the Secret.

use super::ca::explain;
use super::delegation::Solver;
use super::secrets::Mode;
use super::{Attempt, not_writable};
use crate::certificate::{Certificate, to_secret};
use crate::plan::Outcome;
use instant_acme::{
    AuthorizationHandle, AuthorizationStatus, ChallengeHandle, ChallengeType, Error, Identifier, NewOrder, Order,
    OrderStatus, RetryPolicy,
};
use kubus_api::acme::{Challenge, Reason, Report};
use kubus_http::tls::certified_key;
use rcgen::{CertificateParams, CertificateSigningRequest, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::time::Duration;

const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(180));
/// An issued certificate counts against the limits, so its download and its write outlast a short failure.
pub const ATTEMPTS: u32 = 10;
pub const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How often the other validations are polled after one has failed.
const SETTLE_POLLS: u32 = 15;

/// As PEM.
pub struct Issued {
    pub chain: String,
    pub private_key: String,
}

pub fn failed(message: impl AsRef<str>) -> Report {
    Report::new(Reason::OrderFailed, message)
}

/// Also returns its new key, as PEM. The library's own would be on P-384, which makes each TLS handshake much slower.
fn signing_request(hosts: Vec<String>) -> Result<(CertificateSigningRequest, String), rcgen::Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name = DistinguishedName::new();
    Ok((parameters.serialize_request(&key)?, key.serialize_pem()))
}

impl Attempt<'_> {
    pub async fn order(&mut self) -> Result<Outcome, Report> {
        self.choose_solvers().await;
        self.require_all_names()?;
        let Issued { chain, private_key } = self.issue().await?;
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

    fn require_all_names(&self) -> Result<(), Report> {
        self.problems.values().next().cloned().map_or(Ok(()), Err)
    }

    async fn issue(&mut self) -> Result<Issued, Report> {
        let solvers = self.solvers.iter().filter(|(_, solver)| !matches!(solver, Solver::Lego { .. }));
        let hosts = Vec::from_iter(solvers.map(|(name, _)| name.clone()));
        let names = Vec::from_iter(hosts.iter().cloned().map(Identifier::Dns));
        if names.is_empty() {
            return self.order_with_lego().await;
        }
        let mut order = self.create_order(&names).await?;
        self.present_challenges(&mut order).await?;
        self.validate(&mut order).await?;
        if self.uses_lego() {
            // The CA reuses the account's valid authorizations, so lego has only its own names to validate.
            return self.order_with_lego().await;
        }
        let (request, private_key) =
            signing_request(hosts).map_err(|error| failed(format!("cannot create the signing request: {error}")))?;
        self.may_be_issued = true;
        order.finalize_csr(request.der()).await.map_err(|error| {
            self.may_be_issued = !matches!(error, Error::Api(_));
            self.refusal(error)
        })?;
        let chain = self.download(&mut order).await.map_err(|error| self.refusal(error))?;
        Ok(Issued { chain, private_key })
    }

    async fn download(&self, order: &mut Order) -> Result<String, Error> {
        for _ in 1..ATTEMPTS {
            match order.poll_certificate(&POLLING).await {
                Err(Error::Other(_)) if self.transport.retry_at().is_none() => tokio::time::sleep(RETRY_INTERVAL).await,
                result => return result,
            }
        }
        order.poll_certificate(&POLLING).await
    }

    async fn create_order(&mut self, names: &[Identifier]) -> Result<Order, Report> {
        let account = self.account().await?;
        let replaced = self.task.current.as_ref().filter(|_| self.task.is_renewal && !self.uses_lego());
        if let Some(id) = replaced.and_then(|current| current.id.clone()) {
            match account.new_order(&NewOrder::new(names).replaces(id)).await {
                Ok(order) => return Ok(order),
                Err(error) => {
                    let report = self.refusal(error);
                    if report.reason == Reason::RateLimited || self.transport.retry_at().is_some() {
                        return Err(report);
                    }
                    // A CA refuses `replaces` after an interrupted order or from a new account, and would do so until expiry.
                    tracing::info!(error = %report, "ordering again without naming the replaced certificate");
                    self.problems.clear();
                }
            }
        }
        account.new_order(&NewOrder::new(names)).await.map_err(|error| self.refusal(error))
    }

    /// The challenge to respond to; `None` if the CA remembers an earlier validation, or offers no such challenge.
    fn challenge<'h>(
        &mut self,
        authorization: &'h mut AuthorizationHandle<'h>,
    ) -> Result<Option<(ChallengeHandle<'h>, Solver)>, Report> {
        if authorization.status == AuthorizationStatus::Valid {
            return Ok(None);
        }
        let name = authorization.identifier().to_string();
        let solver = self.solvers.get(&name).cloned().ok_or_else(|| failed(format!("the CA added the name {name}")))?;
        let kind = if solver == Solver::Http { ChallengeType::Http01 } else { ChallengeType::Dns01 };
        let missing = failed(format!("the CA offers no {kind:?} challenge for {name}"));
        Ok(self.passed(&name, authorization.challenge(kind).ok_or(missing)).map(|challenge| (challenge, solver)))
    }

    /// Presents all before the CA looks at any: a wildcard and its domain share one DNS name, which resolvers cache.
    async fn present_challenges(&mut self, order: &mut Order) -> Result<(), Report> {
        let mut challenges = Vec::new();
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization.map_err(explain)?;
            let Some((challenge, solver)) = self.challenge(&mut authorization)? else { continue };
            let host = challenge.identifier().to_string();
            let proof = challenge.key_authorization();
            match solver {
                Solver::Update { name, zone } => {
                    let added = self.add_record(&host, name, zone, proof.dns_value()).await;
                    self.passed(&host, added);
                }
                Solver::Lego { .. } => {}
                Solver::Http => {
                    challenges.push(Challenge {
                        host,
                        token: challenge.token.clone(),
                        response: proof.as_str().to_owned(),
                    });
                }
            }
        }
        self.serve(challenges).await?;
        self.wait_for_records().await;
        self.require_all_names()
    }

    async fn validate(&mut self, order: &mut Order) -> Result<(), Report> {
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
            Err(error @ (Error::Api(_) | Error::Timeout(_))) if self.transport.retry_at().is_none() => explain(error),
            Err(error) => return Err(explain(error)),
        };
        self.find_failed_names(order).await;
        Err(general)
    }

    /// An order is invalid as soon as one name fails. The other names would fail too if their challenges were removed then.
    async fn find_failed_names(&mut self, order: &mut Order) {
        let mut polls = 0..SETTLE_POLLS;
        let mut authorizations = order.authorizations();
        while let Some(Ok(mut authorization)) = authorizations.next().await {
            while authorization.refresh().await.is_ok_and(|state| state.status == AuthorizationStatus::Pending)
                && polls.next().is_some()
            {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            let name = authorization.identifier().to_string();
            if let Some(problem) = authorization.challenges.iter().find_map(|challenge| challenge.error.clone())
                && authorization.status != AuthorizationStatus::Valid
                && self.task.names.contains_key(&name)
            {
                let mut report = self.with_silent_addresses(&name, explain(problem.into()));
                if !report.message.contains(&name) {
                    report = Report::new(report.reason, format!("{name}: {report}"));
                }
                self.problems.insert(name, report);
            }
        }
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
        self.context.put_secret(&secret, Mode::Write).await.map_err(not_writable)?;
        Ok(Outcome::Issued)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_of_a_certificate_is_on_p256() {
        let (_, key) = signing_request(vec!["*.shop.test".to_owned()]).expect("a request");
        assert_eq!(KeyPair::from_pem(&key).expect("a key").algorithm(), &PKCS_ECDSA_P256_SHA256);
    }
}
