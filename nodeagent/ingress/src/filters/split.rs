//! Chooses among the destinations of a rule, and keeps a session on one pod. Pure.

use super::Exchange;
use crate::table::{Route, Rule};
use http::HeaderValue;
use kubus_proto::ingress_annotations::{Affinity, Canary, HeaderValueMatch};
use regex::bytes::Regex;
use ring::digest::{SHA256, digest};
use std::net::SocketAddr;
use std::sync::Arc;

/// Bytes of the hash in an affinity cookie.
const TOKEN_BYTES: usize = 16;

/// Other destinations than the rule's own.
#[derive(Clone, Debug)]
pub enum Split {
    Canary {
        selector: Canary,
        regex: Option<Arc<Regex>>,
        rule: Arc<Rule>,
    },
    /// Each rule gets its weight's share of the requests.
    Weighted {
        rules: Vec<Arc<Rule>>,
        weights: Vec<u64>,
    },
}

impl Split {
    pub fn rules(&self) -> &[Arc<Rule>] {
        match self {
            Self::Canary { rule, .. } => std::slice::from_ref(rule),
            Self::Weighted { rules, .. } => rules,
        }
    }

    /// The destination of a request, or `None` for `own`.
    pub fn choose(
        &self,
        own: &Route,
        affinity: Option<&Affinity>,
        exchange: &Exchange<'_>,
        seed: u64,
    ) -> Option<&Arc<Rule>> {
        match self {
            Self::Canary { selector, regex, rule } => {
                let has_session = |route: &Route| affinity.and_then(|cookie| pinned(cookie, route, exchange)).is_some();
                let is_chosen = is_requested(selector, regex.as_deref(), exchange)
                    .or_else(|| has_session(own).then_some(false))
                    .or_else(|| has_session(&rule.route).then_some(true))
                    .unwrap_or(seed % u64::from(selector.total) < u64::from(selector.weight));
                is_chosen.then_some(rule)
            }
            Self::Weighted { .. } => self.by_weight(seed),
        }
    }

    /// One of the weighted rules.
    pub fn by_weight(&self, seed: u64) -> Option<&Arc<Rule>> {
        let Self::Weighted { rules, weights } = self else { return None };
        let (point, mut end) = (seed.checked_rem(weights.iter().sum())?, 0_u64);
        rules.get(weights.iter().position(|weight| {
            end += weight;
            point < end
        })?)
    }
}

/// Whether the request asks for the canary or against it.
fn is_requested(selector: &Canary, regex: Option<&Regex>, exchange: &Exchange<'_>) -> Option<bool> {
    let keyword = |value: &[u8]| matches!(value, b"always" | b"never").then_some(value == b"always");
    let by_header = selector.header.as_ref().and_then(|(name, values)| {
        let value = exchange.head.headers.get(name)?.as_bytes();
        match values {
            HeaderValueMatch::AlwaysOrNever => keyword(value),
            HeaderValueMatch::Exact(wanted) => (value == wanted.as_bytes()).then_some(true),
            HeaderValueMatch::Pattern(_) => regex?.is_match(value).then_some(true),
        }
    });
    by_header.or_else(|| keyword(exchange.cookie(selector.cookie.as_ref()?)?))
}

/// Names a pod in a cookie. It is the same on every controller and after a restart.
fn token(route: &Route, pod: SocketAddr) -> String {
    let hash = digest(&SHA256, format!("{}/{}/{pod}", route.ingress.0, route.service).as_bytes());
    hex::encode(&hash.as_ref()[..TOKEN_BYTES])
}

/// The pod that the request's cookie names, if the route still has it.
pub fn pinned(affinity: &Affinity, route: &Route, exchange: &Exchange<'_>) -> Option<SocketAddr> {
    let wanted = exchange.cookie(&affinity.name)?;
    route.backends.iter().copied().find(|pod| token(route, *pod).as_bytes() == wanted)
}

/// The `Set-Cookie` value that pins a client to `pod`.
pub fn cookie(affinity: &Affinity, route: &Route, pod: SocketAddr, is_tls: bool) -> Option<HeaderValue> {
    let mut parts = vec![format!("{}={}", affinity.name, token(route, pod))];
    parts.extend(affinity.max_age_s.map(|seconds| format!("Max-Age={seconds}")));
    for (name, value) in [("Path", &affinity.path), ("Domain", &affinity.domain), ("SameSite", &affinity.same_site)] {
        parts.extend(value.as_ref().map(|value| format!("{name}={value}")));
    }
    parts.extend((is_tls || affinity.is_secure).then(|| "Secure".to_owned()));
    HeaderValue::from_str(&format!("{}; HttpOnly", parts.join("; "))).ok()
}
