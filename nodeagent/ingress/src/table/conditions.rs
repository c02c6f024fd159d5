//! What a Gateway API rule requires of a request besides its path.

use super::Query;
use crate::termination::Termination;
use http::{HeaderMap, HeaderName, Method, header};
use kubus_api::acme::Reservation;
use regex::bytes::Regex;
use std::net::IpAddr;
use std::sync::Arc;

/// Where a connection arrives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entrance {
    /// The address that a Gateway has to itself; `None` for those of the controller.
    pub address: Option<IpAddr>,
    pub port: u16,
}

/// The listener that a rule is attached to.
#[derive(Debug)]
pub struct Attachment {
    pub entrance: Entrance,
    pub hostname: String,
    /// The narrower hostnames of the Gateway's other listeners on this port.
    pub excluded: Vec<String>,
    /// The reserved domain of the hostname. Its owner has opened it to the routes that this listener allows.
    pub domain: Option<String>,
    /// `None` for plain HTTP, and for TLS that is passed through.
    pub termination: Option<Arc<Termination>>,
}

impl Attachment {
    /// Whether a route of `namespace` may serve a host with this reservation.
    pub fn admits(&self, reservation: Option<Reservation<'_>>, namespace: &str) -> bool {
        reservation.is_none_or(|reserved| reserved.admits(namespace) || self.domain.as_deref() == Some(reserved.domain))
    }

    pub fn serves(&self, host: &str) -> bool {
        covers(&self.hostname, host) && !self.excluded.iter().any(|other| covers(other, host))
    }
}

/// Whether every host that `name` matches also matches `pattern`. A wildcard stands for one or more labels, and the
/// empty name for every host.
pub fn covers(pattern: &str, name: &str) -> bool {
    let is_below = |suffix: &str| name.len() > suffix.len() && name.ends_with(suffix);
    pattern.is_empty() || pattern == name || pattern.strip_prefix('*').is_some_and(is_below)
}

#[derive(Debug)]
pub enum Expected {
    Exact(String),
    Regex(Arc<Regex>),
}

impl Expected {
    fn matches(&self, value: &[u8]) -> bool {
        match self {
            Self::Exact(expected) => expected.as_bytes() == value,
            Self::Regex(regex) => regex.is_match(value),
        }
    }

    /// A repeated header counts as one with a comma-separated value.
    fn matches_header(&self, headers: &HeaderMap, name: &HeaderName) -> bool {
        let values: Vec<&[u8]> = headers.get_all(name).iter().map(|value| value.as_bytes()).collect();
        !values.is_empty() && self.matches(&values.join(if name == header::COOKIE { &b"; "[..] } else { b"," }))
    }
}

#[derive(Debug, Default)]
pub struct Criteria {
    pub method: Option<Method>,
    pub headers: Vec<(HeaderName, Expected)>,
    pub parameters: Vec<(String, Expected)>,
}

#[derive(Debug)]
pub struct Conditions {
    pub attachment: Arc<Attachment>,
    pub criteria: Arc<Criteria>,
}

impl Conditions {
    /// Among rules with the same path, the highest wins.
    pub fn precedence(&self) -> (bool, usize, usize) {
        (self.criteria.method.is_some(), self.criteria.headers.len(), self.criteria.parameters.len())
    }

    pub fn hold(&self, query: &Query<'_>) -> bool {
        let (Some(request), Criteria { method, headers, parameters }) = (query.request, &*self.criteria) else {
            return false;
        };
        let has_parameter = |(name, expected): &(String, Expected)| {
            let mut pairs = form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes());
            pairs.find(|(key, _)| key == name).is_some_and(|(_, value)| expected.matches(value.as_bytes()))
        };
        self.attachment.entrance == query.entrance
            && self.attachment.serves(query.host)
            && method.as_ref().is_none_or(|method| *method == request.method)
            && headers.iter().all(|(name, expected)| expected.matches_header(&request.headers, name))
            && parameters.iter().all(has_parameter)
    }
}
