//! The requests of Ingresses and Gateway routes: their route in the API, their messages, and their sums.

use crate::node::{MissingNode, NodeError, NodeQuery};
use crate::parameters::{InvalidParameter, Parameters, invalid};
use crate::usage::{COARSE_STEP_MS, FINE_RETENTION};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `GET`: returns a [`RouteHistory`]. The parameters are those of [`RouteQuery`].
pub const ROUTES_PATH: &str = "/kubus/v1/routes";
/// An Ingress controller stores its counts at each multiple of this time.
pub const ROUTE_WINDOW_MS: i64 = 5_000;
/// The most points in a response, over all series.
const POINTS_LIMIT: usize = 10_000;
const STEPS_LIMIT: u32 = 1_000;
const DEFAULT_STEPS: u32 = 120;
const DEFAULT_RANGE_S: u32 = 3_600;

/// A query of requests. An empty field selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteQuery {
    /// Parameters `namespace`, `kind`, `name` and `service`.
    pub filter: RouteKey,
    /// Parameter `since` in RFC 3339, or `last` in seconds before `until`. The default is an hour. It is rounded down
    /// to a step, unless `points` is 1.
    pub since_ms: i64,
    /// Parameter `until`. The default is now.
    pub until_ms: i64,
    /// The time between points, so that parameter `points` (120 by default) about covers the range.
    pub step_ms: i64,
    /// Set by the API server: earlier windows belong to another namespace of this name.
    pub visible_from_ms: i64,
}

impl NodeQuery for RouteQuery {
    const NAME: &'static str = "routes";
    type Response = Vec<RouteSeries>;
}

impl RouteQuery {
    /// Reads and checks the query string of a request.
    pub fn from_url(query: &str, now: Timestamp) -> Result<Self, InvalidParameter> {
        let mut parameters = Parameters::of(query);
        let [namespace, kind, name, service] = ["namespace", "kind", "name", "service"].map(|key| parameters.text(key));
        let (since, until) = parameters.range()?;
        let last = parameters.number("last", 1..=u32::MAX)?;
        let steps = parameters.number("points", 1..=STEPS_LIMIT)?.unwrap_or(DEFAULT_STEPS);
        parameters.finish()?;
        if since.is_some() && last.is_some() {
            return Err(invalid("last", "it cannot be combined with `since`"));
        }
        if !["", "Ingress", "HTTPRoute", "GRPCRoute"].contains(&kind.as_str()) {
            return Err(invalid("kind", format!("{kind:?} is not one of Ingress, HTTPRoute, GRPCRoute")));
        }
        let until_ms = until.unwrap_or(now).as_millisecond();
        let range_ms = i64::from(last.unwrap_or(DEFAULT_RANGE_S)) * 1_000;
        let since_ms = since.map_or(until_ms - range_ms, Timestamp::as_millisecond);
        let wanted = (until_ms - since_ms).max(1).unsigned_abs().div_ceil(steps.into());
        let is_recent = now.as_millisecond() - since_ms <= FINE_RETENTION.as_secs() * 1_000;
        let unit = if is_recent && wanted < COARSE_STEP_MS.unsigned_abs() { ROUTE_WINDOW_MS } else { COARSE_STEP_MS };
        let step_ms = wanted.next_multiple_of(unit.unsigned_abs()).cast_signed();
        // A total since a release must not include the errors from before it.
        let since_ms = if steps == 1 { since_ms } else { since_ms - since_ms.rem_euclid(step_ms) };
        let filter = RouteKey { namespace, kind, name, service, port: String::new() };
        Ok(Self { filter, since_ms, until_ms, step_ms, visible_from_ms: 0 })
    }

    /// Whether it selects this series.
    pub fn selects(&self, key: &RouteKey) -> bool {
        let RouteKey { namespace, kind, name, service, .. } = &self.filter;
        [(namespace, &key.namespace), (kind, &key.kind), (name, &key.name), (service, &key.service)]
            .iter()
            .all(|(wanted, actual)| wanted.is_empty() || wanted == actual)
    }
}

/// Names a series. Nothing in it comes from a request, so clients cannot add series.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteKey {
    /// The route's namespace.
    pub namespace: String,
    /// `Ingress`, `HTTPRoute` or `GRPCRoute`. Empty for the sum of the routes beyond a controller's limit.
    pub kind: String,
    /// The route's name.
    pub name: String,
    /// The backend Service, as `namespace/name` if it is in another namespace. Empty for a rule without one, and for
    /// the requests that match no rule.
    pub service: String,
    /// The number or name of its port.
    pub port: String,
}

/// The requests of some time, by their outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteCounts {
    /// All of them.
    pub requests: u64,
    /// Responses below 400 from a pod. The controller's own redirects do not show that a pod works.
    pub served_by_pods: u64,
    /// Responses with 5xx, except those of a rate limit. It includes the next five.
    pub errors: u64,
    /// 500: the rule is invalid, or its authentication server failed.
    pub internal: u64,
    /// 502: the connection to the pod failed.
    pub unreachable: u64,
    /// 503: no pod was ready.
    pub unavailable: u64,
    /// 504: the pod did not respond in time.
    pub timeouts: u64,
    /// The pod's response broke off within seconds.
    pub truncated: u64,
    /// Responses with 4xx or from a rate limit, and clients that left before the response. It includes the next three.
    pub client_errors: u64,
    /// The client left after waiting for at least a second.
    pub abandoned: u64,
    /// 404 from a pod, or in a series without a Service because no rule matched.
    pub not_found: u64,
    /// 413 from the controller.
    pub too_large: u64,
    /// The time until the response's headers: the upper bound in milliseconds and the count of each used bucket,
    /// ascending.
    pub latency: Vec<(u32, u64)>,
}

impl RouteCounts {
    /// Adds the requests of another window, controller or route.
    pub fn add(&mut self, other: &Self) {
        for (sum, count) in [
            (&mut self.requests, other.requests),
            (&mut self.served_by_pods, other.served_by_pods),
            (&mut self.errors, other.errors),
            (&mut self.internal, other.internal),
            (&mut self.unreachable, other.unreachable),
            (&mut self.unavailable, other.unavailable),
            (&mut self.timeouts, other.timeouts),
            (&mut self.truncated, other.truncated),
            (&mut self.client_errors, other.client_errors),
            (&mut self.abandoned, other.abandoned),
            (&mut self.not_found, other.not_found),
            (&mut self.too_large, other.too_large),
        ] {
            *sum = sum.saturating_add(count);
        }
        for &(bound, count) in &other.latency {
            match self.latency.binary_search_by_key(&bound, |bucket| bucket.0) {
                Ok(index) => self.latency[index].1 = self.latency[index].1.saturating_add(count),
                Err(index) => self.latency.insert(index, (bound, count)),
            }
        }
    }

    /// The milliseconds within which this share of the requests had their response.
    pub fn latency_ms(&self, share: f64) -> u32 {
        let mut left = share * self.latency.iter().map(|bucket| bucket.1 as f64).sum::<f64>();
        let bucket = self.latency.iter().find(|bucket| {
            left -= bucket.1 as f64;
            left <= 0.0
        });
        bucket.map_or(0, |bucket| bucket.0)
    }

    /// The same as `70ms` or `1.5s`.
    pub fn latency_text(&self, share: f64) -> String {
        match self.latency_ms(share) {
            short @ ..1_000 => format!("{short}ms"),
            long => format!("{}s", f64::from(long) / 1e3),
        }
    }
}

/// The requests of one step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RoutePoint {
    /// The start of the step, in Unix milliseconds.
    pub at_ms: i64,
    /// Its requests.
    pub counts: RouteCounts,
}

/// The requests of one route to one backend.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteSeries {
    /// What it is.
    pub key: RouteKey,
    /// Oldest first. A step without requests has no point.
    pub points: Vec<RoutePoint>,
}

impl RouteSeries {
    /// The sum of its points.
    pub fn total(&self) -> RouteCounts {
        let mut total = RouteCounts::default();
        self.points.iter().for_each(|point| total.add(&point.counts));
        total
    }
}

/// The response to a query of requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteHistory {
    /// The start of the first step, in Unix milliseconds.
    pub since_ms: i64,
    /// The end of the range.
    pub until_ms: i64,
    /// The time between points.
    pub step_ms: i64,
    /// Sorted by key.
    pub series: Vec<RouteSeries>,
    /// The nodes whose controllers' requests are missing.
    pub missing_nodes: Vec<MissingNode>,
}

/// Sums counts by series and step.
#[derive(Default)]
pub struct MergedRoutes {
    series: BTreeMap<RouteKey, BTreeMap<i64, RouteCounts>>,
    points: usize,
}

impl MergedRoutes {
    /// Adds the points of one window or node.
    pub fn merge(&mut self, RouteSeries { key, points }: RouteSeries) -> Result<(), NodeError> {
        let known = self.series.entry(key).or_default();
        self.points -= known.len();
        points.iter().for_each(|point| known.entry(point.at_ms).or_default().add(&point.counts));
        self.points += known.len();
        if self.points > POINTS_LIMIT {
            return Err(NodeError::Limit(format!(
                "the result exceeds {POINTS_LIMIT} points; select a namespace or a route"
            )));
        }
        Ok(())
    }

    /// The sums, sorted by key.
    pub fn into_series(self) -> Vec<RouteSeries> {
        let point = |(at_ms, counts)| RoutePoint { at_ms, counts };
        self.series
            .into_iter()
            .map(|(key, steps)| RouteSeries { key, points: steps.into_iter().map(point).collect() })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_percentiles_come_from_merged_buckets() {
        let mut counts = RouteCounts { latency: vec![(5, 40), (1_500, 2)], ..RouteCounts::default() };
        counts.add(&RouteCounts { latency: vec![(5, 10), (70, 48)], ..RouteCounts::default() });
        assert_eq!([0.5, 0.95, 0.99].map(|share| counts.latency_text(share)), ["5ms", "70ms", "1.5s"]);
    }

    #[test]
    fn contradictory_and_unknown_parameters_are_refused() {
        for url in ["last=5&since=2026-01-08T11:59:00Z", "kind=Pod", "pod=web", "last=0"] {
            assert!(RouteQuery::from_url(url, Timestamp::UNIX_EPOCH).is_err(), "{url}");
        }
    }
}
