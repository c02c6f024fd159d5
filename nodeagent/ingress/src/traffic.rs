//! Counts each route's requests, and stores them for `kubus top route`, the dashboard and `kubus why`.
//!
//! Unlike in the Prometheus metrics, a request counts when its response begins. A WebSocket or a download is then seen
//! at once, and its length is not taken for latency.

use crate::table::Route;
use kubus_telemetry::archive::RouteWriter;
use kubus_telemetry::{ROUTE_WINDOW_MS, RouteCounts, RouteKey};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

/// The series that may be in use at once, in all and in one namespace. Further routes share one series per namespace.
const SERIES_LIMIT: usize = 2_000;
const NAMESPACE_SERIES_LIMIT: usize = 400;
/// The last bucket also takes anything slower.
const LATENCY_BOUNDS_MS: [u32; 29] = [
    1, 2, 3, 5, 7, 10, 15, 20, 30, 50, 70, 100, 150, 200, 300, 500, 700, 1_000, 1_500, 2_000, 3_000, 5_000, 7_000,
    10_000, 15_000, 30_000, 65_000, 120_000, 600_000,
];

/// How a request ended; see [`RouteCounts`].
#[derive(Clone, Copy)]
pub enum Outcome {
    Served,
    ServedByProxy,
    PodError,
    Internal,
    Unreachable,
    Unavailable,
    Timeout,
    ClientError,
    Abandoned,
    NotFound,
    TooLarge,
}

impl Outcome {
    pub fn from_pod(status: u16) -> Self {
        match status {
            404 => Self::NotFound,
            400..500 => Self::ClientError,
            500..600 => Self::PodError,
            _ => Self::Served,
        }
    }

    pub fn from_proxy(status: u16) -> Self {
        match status {
            ..400 => Self::ServedByProxy,
            413 => Self::TooLarge,
            400..500 => Self::ClientError,
            502 => Self::Unreachable,
            503 => Self::Unavailable,
            504 => Self::Timeout,
            _ => Self::Internal,
        }
    }
}

#[derive(Default)]
struct Counters {
    outcomes: [AtomicU32; Outcome::TooLarge as usize + 1],
    latency: [AtomicU32; LATENCY_BOUNDS_MS.len()],
    /// Each was counted as served, in this window or the one before.
    truncated: AtomicU32,
}

impl Counters {
    fn add(&self, outcome: Outcome, latency: Duration) {
        let bucket = LATENCY_BOUNDS_MS.iter().position(|bound| latency.as_millis() < u128::from(*bound));
        self.latency[bucket.unwrap_or(LATENCY_BOUNDS_MS.len() - 1)].fetch_add(1, Relaxed);
        self.outcomes[outcome as usize].fetch_add(1, Relaxed);
    }

    fn take(&self) -> RouteCounts {
        let take = |counter: &AtomicU32| u64::from(counter.swap(0, Relaxed));
        let [
            served,
            served_by_proxy,
            pod_errors,
            internal,
            unreachable,
            unavailable,
            timeouts,
            refused,
            abandoned,
            not_found,
            too_large,
        ] = self.outcomes.each_ref().map(take);
        let truncated = take(&self.truncated);
        let errors = pod_errors + internal + unreachable + unavailable + timeouts + truncated;
        let client_errors = refused + abandoned + not_found + too_large;
        let buckets = LATENCY_BOUNDS_MS.into_iter().zip(self.latency.iter().map(take));
        let latency = buckets.filter(|(_, count)| *count > 0).collect();
        let served_by_pods = served.saturating_sub(truncated);
        let requests = served_by_pods + served_by_proxy + errors + client_errors;
        RouteCounts {
            requests,
            served_by_pods,
            errors,
            internal,
            unreachable,
            unavailable,
            timeouts,
            truncated,
            client_errors,
            abandoned,
            not_found,
            too_large,
            latency,
        }
    }
}

/// The route and the counters of a connection's last request, which saves most lookups.
#[derive(Default)]
pub struct RecentCounters(Mutex<Option<(Weak<Route>, Arc<Counters>)>>);

/// The counts of the current window.
#[derive(Default)]
pub struct Traffic(Mutex<BTreeMap<RouteKey, Arc<Counters>>>);

fn key_of(route: &Route) -> RouteKey {
    let (kind, name) = match route.ingress.1.split_once('/') {
        Some(("grpcroute", name)) => ("GRPCRoute", name),
        Some((_, name)) => ("HTTPRoute", name),
        None => ("Ingress", route.ingress.1.as_str()),
    };
    let (service, port) = route.service.split_once(':').unwrap_or_default();
    RouteKey {
        namespace: route.ingress.0.clone(),
        kind: kind.into(),
        name: name.into(),
        service: service.into(),
        port: port.into(),
    }
}

impl Traffic {
    pub fn count(&self, recent: &RecentCounters, route: &Arc<Route>, outcome: Outcome, latency: Duration) {
        self.with_counters(recent, route, |counters| counters.add(outcome, latency));
    }

    pub fn count_truncation(&self, recent: &RecentCounters, route: &Arc<Route>) {
        self.with_counters(recent, route, |counters| _ = counters.truncated.fetch_add(1, Relaxed));
    }

    /// Counts a request for the host of `route` that none of its rules matches, in the series without a backend.
    pub fn count_unrouted(&self, route: &Route) {
        let key = RouteKey { service: String::new(), port: String::new(), ..key_of(route) };
        self.counters(key).add(Outcome::NotFound, Duration::ZERO);
    }

    fn with_counters(&self, recent: &RecentCounters, route: &Arc<Route>, change: impl FnOnce(&Counters)) {
        let mut recent = recent.0.lock().unwrap_or_else(PoisonError::into_inner);
        recent.take_if(|(known, _)| known.as_ptr() != Arc::as_ptr(route));
        let (_, counters) = recent.get_or_insert_with(|| (Arc::downgrade(route), self.counters(key_of(route))));
        change(counters);
    }

    fn counters(&self, key: RouteKey) -> Arc<Counters> {
        let mut series = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = series.get(&key) {
            return known.clone();
        }
        let overflow = RouteKey { namespace: key.namespace.clone(), ..RouteKey::default() };
        let neighbours = series.range(&overflow..).take_while(|(other, _)| other.namespace == key.namespace);
        let is_full = series.len() >= SERIES_LIMIT || neighbours.count() >= NAMESPACE_SERIES_LIMIT;
        series.entry(if is_full { overflow } else { key }).or_default().clone()
    }

    /// Ends the window, and forgets the series that are not in use.
    fn take(&self) -> Vec<(RouteKey, RouteCounts)> {
        let mut rows = Vec::new();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|key, counters| {
            // Checked first: a connection could otherwise count and close in between.
            let is_held = Arc::get_mut(counters).is_none();
            let counts = counters.take();
            let is_used = counts.requests > 0;
            rows.extend(is_used.then(|| (key.clone(), counts)));
            is_held || is_used
        });
        rows
    }

    /// Stores each window that has requests. It blocks, and never returns.
    pub fn store(&self, directory: &Path) {
        let mut writer = RouteWriter::new(directory.to_owned());
        let mut has_failed = false;
        loop {
            let now_ms = kubus_proto::clock::now().as_millisecond();
            let elapsed_ms = now_ms.rem_euclid(ROUTE_WINDOW_MS);
            std::thread::sleep(Duration::from_millis((ROUTE_WINDOW_MS - elapsed_ms).unsigned_abs()));
            let rows = self.take();
            if rows.is_empty() {
                continue;
            }
            // During a restart, two controllers append at the same moment. The directory may not exist yet.
            let turn = File::open(directory).and_then(|directory| directory.lock().map(|()| directory));
            let result = writer.append(now_ms - elapsed_ms, &rows);
            drop(turn);
            if let Some(error) = result.as_ref().err().filter(|_| !has_failed) {
                tracing::warn!(%error, "cannot store the counts of requests");
            }
            has_failed = result.is_err();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(traffic: &Traffic, namespace: &str, name: &str, outcome: Outcome) {
        let route =
            Route { ingress: (namespace.into(), name.into()), service: "data/web:80".into(), ..Route::default() };
        traffic.count(&RecentCounters::default(), &Arc::new(route), outcome, Duration::from_millis(60));
    }

    #[test]
    fn errors_of_the_proxy_are_told_from_those_of_pods() {
        let traffic = Traffic::default();
        for outcome in
            [101, 404, 502].map(Outcome::from_pod).into_iter().chain([308, 413, 502].map(Outcome::from_proxy))
        {
            count(&traffic, "shop", "httproute/front", outcome);
        }
        let (key, counts) = traffic.take().remove(0);
        assert_eq!([key.kind, key.name, key.service, key.port], ["HTTPRoute", "front", "data/web", "80"]);
        let expected = RouteCounts {
            requests: 6,
            served_by_pods: 1,
            errors: 2,
            unreachable: 1,
            client_errors: 2,
            not_found: 1,
            too_large: 1,
            latency: vec![(70, 6)],
            ..RouteCounts::default()
        };
        assert_eq!(counts, expected);
    }

    #[test]
    fn truncated_response_is_one_failed_request() {
        let traffic = Traffic::default();
        let route = Arc::new(Route::default());
        let recent = RecentCounters::default();
        (0..3).for_each(|_| traffic.count(&recent, &route, Outcome::Served, Duration::ZERO));
        traffic.count_truncation(&recent, &route);
        let (_, counts) = traffic.take().remove(0);
        assert_eq!([counts.requests, counts.errors, counts.truncated], [3, 1, 1]);
    }

    #[test]
    fn routes_beyond_the_limit_share_a_series_and_idle_ones_are_forgotten() {
        let traffic = Traffic::default();
        (0..SERIES_LIMIT).for_each(|number| count(&traffic, "greedy", &number.to_string(), Outcome::Served));
        count(&traffic, "shop", "front", Outcome::Served);
        let rows = traffic.take();
        assert_eq!(rows.len(), NAMESPACE_SERIES_LIMIT + 2);
        assert_eq!(rows.iter().map(|(_, counts)| counts.requests).sum::<u64>(), SERIES_LIMIT as u64 + 1);
        assert!(rows.iter().any(|(key, _)| key.name == "front"));
        assert!(traffic.take().is_empty() && traffic.0.lock().expect("series").is_empty());
    }
}
