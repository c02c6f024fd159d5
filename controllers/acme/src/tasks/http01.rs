//! HTTP-01 challenges: publishes them to all Ingress controllers, and fetches them as the CA will.

use super::Attempt;
use crate::store;
use futures::future::join_all;
use kubus_api::acme::{Challenge, Reason, Report};
use kubus_http::client::{ClientBuilder, Redirects, Timeout};
use std::collections::BTreeSet;
use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::Instant;

const HTTP_PORT: u16 = 80;
/// The time for a challenge to reach the Ingress controllers. A fetch through a load balancer sees only one of them.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// No fetch is repeated after this time, because the other names of the certificate wait.
const FETCH_PERIOD: Duration = Duration::from_secs(4);
/// Each of their addresses takes a thread.
const CONCURRENT_NAMES: usize = 8;
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_LIMIT_BYTES: u64 = 1_024;

/// A tenant chooses the address, so nothing else of a response is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fetched {
    Challenge,
    OtherResponse,
    NoResponse,
}

impl Attempt<'_> {
    /// Replaces this task's challenges.
    pub async fn publish(&self, challenges: Vec<Challenge>) -> Result<(), Report> {
        let mut published = self.context.challenges.lock().await;
        if !challenges.is_empty() {
            published.insert(self.task.key.clone(), challenges);
        } else if published.remove(&self.task.key).is_none() {
            return Ok(());
        }
        let all = Vec::from_iter(published.values().flatten().cloned());
        let result = store::publish_challenges(&self.context.bus, all).await;
        result.map_err(|error| Report::new(Reason::OrderFailed, format!("cannot publish the challenges: {error}")))
    }

    /// Returns when each challenge is served under its name, or that name has a problem.
    pub async fn serve(&mut self, challenges: Vec<Challenge>) -> Result<(), Report> {
        let lookups = join_all(challenges.iter().map(|challenge| self.resolve(&challenge.host))).await;
        let mut resolved = Vec::new();
        for (challenge, lookup) in challenges.into_iter().zip(lookups) {
            resolved.extend(self.passed(&challenge.host, lookup).map(|addresses| (challenge, addresses)));
        }
        if resolved.is_empty() {
            return Ok(());
        }
        self.publish(resolved.iter().map(|(challenge, _)| challenge.clone()).collect()).await?;
        tokio::time::sleep(SETTLE_TIME).await;
        if self.settings.self_check == Some(false) {
            return Ok(());
        }
        for batch in resolved.chunks(CONCURRENT_NAMES) {
            let results =
                join_all(batch.iter().map(|(challenge, addresses)| self.wait_until_served(challenge, addresses))).await;
            for ((challenge, _), result) in batch.iter().zip(results) {
                let silent = self.passed(&challenge.host, result).unwrap_or_default();
                self.silent.insert(challenge.host.clone(), silent);
            }
        }
        Ok(())
    }

    /// Adds what the self-check knows to the CA's failure to connect.
    pub fn with_silent_addresses(&self, host: &str, report: Report) -> Report {
        match self.silent.get(host) {
            Some(silent) if !silent.is_empty() && report.reason == Reason::HttpPortClosed => {
                let cause = format!("{host} also points to {}, where port 80 does not respond", list(silent));
                Report::new(report.reason, format!("{cause}; remove that DNS record, or use DNS-01; {report}"))
            }
            _ => report,
        }
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, Report> {
        let message = match self.resolver.addresses(host).await {
            Ok(addresses) if !addresses.is_empty() => return Ok(addresses),
            Ok(_) => format!("{host} has no A or AAAA record{}", advice(&self.task.addresses)),
            Err(error) => format!("cannot look up {host}: {error}"),
        };
        Err(Report::new(Reason::DnsLookupFailed, message))
    }

    /// Returns the addresses that do not respond.
    async fn wait_until_served(&self, challenge: &Challenge, addresses: &[IpAddr]) -> Result<Vec<IpAddr>, Report> {
        let deadline = Instant::now() + FETCH_PERIOD;
        loop {
            let results = join_all(addresses.iter().map(|address| fetch(*address, challenge.clone()))).await;
            let result = verdict(&challenge.host, &results, &self.task.addresses);
            if result.is_ok() || Instant::now() >= deadline {
                return result;
            }
            tokio::time::sleep(SETTLE_TIME).await;
        }
    }
}

/// A tenant's DNS must not send the controller to the services of its own host, or to a metadata server.
fn may_connect(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !(is_link_local || address.is_loopback() || address.is_unspecified())
}

async fn fetch(address: IpAddr, challenge: Challenge) -> (IpAddr, Fetched) {
    if !may_connect(address) {
        return (address, Fetched::OtherResponse);
    }
    let request = move || {
        let agent = ClientBuilder::direct().blocking(Timeout::Request(FETCH_TIMEOUT), Redirects::Never);
        let url =
            format!("http://{}/.well-known/acme-challenge/{}", SocketAddr::new(address, HTTP_PORT), challenge.token);
        let Ok(response) = agent.get(url).header("host", &challenge.host).call() else { return Fetched::NoResponse };
        let body = std::io::read_to_string(response.into_body().into_reader().take(RESPONSE_LIMIT_BYTES));
        if body.is_ok_and(|body| body == challenge.response) { Fetched::Challenge } else { Fetched::OtherResponse }
    };
    (address, tokio::task::spawn_blocking(request).await.unwrap_or(Fetched::NoResponse))
}

fn list<'a>(addresses: impl IntoIterator<Item = &'a IpAddr>) -> String {
    Vec::from_iter(addresses.into_iter().map(IpAddr::to_string)).join(", ")
}

fn advice(cluster: &BTreeSet<IpAddr>) -> String {
    if cluster.is_empty() { String::new() } else { format!("; the cluster is at {}", list(cluster)) }
}

fn verdict(host: &str, results: &[(IpAddr, Fetched)], cluster: &BTreeSet<IpAddr>) -> Result<Vec<IpAddr>, Report> {
    let with = |wanted: Fetched| -> Vec<IpAddr> {
        results.iter().filter(|(_, fetched)| *fetched == wanted).map(|(address, _)| *address).collect()
    };
    let wrong = with(Fetched::OtherResponse);
    // Silent addresses are tolerated beside a good one, because the CA may pick the good one.
    if wrong.is_empty() && !with(Fetched::Challenge).is_empty() {
        return Ok(with(Fetched::NoResponse));
    }
    let (failing, symptom) = match wrong.is_empty() {
        true => (with(Fetched::NoResponse), "port 80 does not respond"),
        false => (wrong, "port 80 does not serve this cluster's challenges"),
    };
    let message = format!("{host} points to {}, where {symptom}", list(&failing));
    Err(if failing.iter().any(|address| cluster.contains(address)) {
        Report::new(Reason::HttpPortClosed, format!("{message}; check the firewall and ingress-http-port"))
    } else if failing.iter().any(IpAddr::is_loopback) {
        Report::new(Reason::DnsPointsElsewhere, message + "; if only this host resolves it so, set acme-resolvers")
    } else {
        Report::new(Reason::DnsPointsElsewhere, message + &advice(cluster))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn self_check_tolerates_a_silent_host_but_no_other_server() {
        let host = IpAddr::from([192, 0, 2, 1]);
        let outside = IpAddr::from([192, 0, 2, 2]);
        let reason = |results: &[_]| verdict("a.test", results, &[host].into()).err().map(|report| report.reason);
        assert_eq!(reason(&[(host, Fetched::Challenge), (outside, Fetched::NoResponse)]), None);
        assert_eq!(reason(&[(outside, Fetched::Challenge)]), None, "a load balancer in front");
        assert_eq!(reason(&[(host, Fetched::NoResponse)]), Some(Reason::HttpPortClosed));
        assert_eq!(reason(&[(outside, Fetched::NoResponse)]), Some(Reason::DnsPointsElsewhere));
        let stale_record = [(host, Fetched::Challenge), (outside, Fetched::OtherResponse)];
        assert_eq!(reason(&stale_record), Some(Reason::DnsPointsElsewhere));
    }

    #[test]
    fn loopback_and_link_local_addresses_are_excluded() {
        for address in ["127.0.0.2", "0.0.0.0", "169.254.0.1", "::1", "fe80::1"] {
            assert!(!may_connect(address.parse().expect(address)));
        }
        assert!(may_connect([192, 0, 2, 1].into()));
    }
}
