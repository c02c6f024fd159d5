//! Rate and concurrency limits per Ingress and client. Rates use the generic cell rate algorithm, which behaves like
//! nginx's `limit_req` with `nodelay`.

use crate::table::Key;
use kubus_proto::ingress_annotations::Limits;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The most clients that are tracked. Further ones are rejected until some have been idle long enough.
const CLIENT_LIMIT: usize = 100_000;
/// How often idle clients are forgotten.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Counts as one concurrent request until it is dropped.
pub type Permit = Arc<()>;

#[derive(Debug)]
struct Client {
    /// When the requests so far will have been paid off, at each of the two rates.
    due: [Instant; 2],
    permits: Permit,
}

/// The recent requests of all clients.
#[derive(Debug, Default)]
pub struct Limiter {
    clients: HashMap<(Key, IpAddr), Client>,
    swept: Option<Instant>,
}

impl Limiter {
    /// Counts a request, or returns `None` if it exceeds a limit.
    pub fn admit(&mut self, ingress: &Key, limits: &Limits, address: IpAddr, now: Instant) -> Option<Permit> {
        if limits.exempt.iter().any(|range| range.contains(&address)) {
            return Some(Permit::default());
        }
        if self.swept.is_none_or(|swept| now >= swept + SWEEP_INTERVAL) {
            let is_busy = |client: &Client| Arc::strong_count(&client.permits) > 1;
            self.clients.retain(|_, client| is_busy(client) || client.due.iter().any(|due| *due > now));
            self.swept = Some(now);
        }
        let key = (ingress.clone(), network(address));
        if self.clients.len() >= CLIENT_LIMIT && !self.clients.contains_key(&key) {
            return None;
        }
        let client = self.clients.entry(key).or_insert_with(|| Client { due: [now; 2], permits: Permit::default() });
        if limits.concurrent > 0 && Arc::strong_count(&client.permits) > limits.concurrent as usize {
            return None;
        }
        let mut next = client.due;
        let rates = [(limits.per_second, Duration::from_secs(1)), (limits.per_minute, Duration::from_secs(60))];
        for (due, (count, period)) in next.iter_mut().zip(rates).filter(|(_, (count, _))| *count > 0) {
            if due.saturating_duration_since(now) > period * limits.burst_multiplier {
                return None;
            }
            *due = now.max(*due) + period / count;
        }
        client.due = next;
        Some(client.permits.clone())
    }
}

/// An IPv6 client usually has a whole /64.
fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::fixtures::ingress;
    use kubus_proto::ingress_annotations::Annotations;

    fn limits(annotations: &str) -> Limits {
        Annotations::of(&ingress("web", "shop/", annotations)).limits.expect("limits")
    }

    #[test]
    fn a_client_gets_its_burst_and_then_its_rate() {
        let (limits, start) = (limits("limit-rps=2 & limit-whitelist=192.0.2.9"), Instant::now());
        let mut limiter = Limiter::default();
        let mut admitted = |address: &str, seconds| {
            let (address, now) = (address.parse().expect("an address"), start + Duration::from_secs(seconds));
            (0..50).filter_map(|_| limiter.admit(&Key::default(), &limits, address, now)).count()
        };
        assert_eq!([admitted("192.0.2.1", 0), admitted("192.0.2.2", 0), admitted("192.0.2.9", 0)], [11, 11, 50]);
        assert_eq!([admitted("2001:db8::1", 0), admitted("2001:db8::2", 0)], [11, 0]);
        assert_eq!([admitted("192.0.2.1", 1), admitted("192.0.2.1", 60)], [2, 11]);
        assert_eq!(limiter.clients.len(), 1, "idle clients are forgotten");
    }

    #[test]
    fn a_finished_request_frees_its_permit() {
        let (limits, mut limiter) = (limits("limit-connections=2"), Limiter::default());
        let mut admit = || limiter.admit(&Key::default(), &limits, [192, 0, 2, 1].into(), Instant::now());
        let (first, second) = (admit(), admit());
        assert!(first.is_some() && second.is_some() && admit().is_none());
        drop(first);
        assert!(admit().is_some());
    }
}
