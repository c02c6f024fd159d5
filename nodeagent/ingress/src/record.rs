//! Tracks a request until the last byte of its response, then records it in the metrics and the access log.

use crate::access_log::{AccessLog, Line};
use crate::filters::limits::Permit;
use crate::metrics::{Metrics, RecentSeries};
use crate::table::Route;
use crate::traffic::Outcome;
use http::{HeaderMap, Request, header};
use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// nginx's status code for a client that disconnected before the response.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// A client that leaves after this long without a response has given up on the pod.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);
/// A response that breaks later is probably a stream that has ended with its pod.
const TRUNCATED_WITHIN: Duration = Duration::from_secs(5);

/// Initial size of the buffer for a request line, in bytes.
const REQUEST_LINE_BYTES: usize = 128;

/// The destinations of request records.
#[derive(Clone)]
pub struct Recorder {
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// The access log, if enabled.
    pub log: Option<AccessLog>,
}

/// An in-flight request. It is recorded on drop, so aborted requests are included.
pub struct Record {
    records: Recorder,
    begun: Instant,
    line: Line,
    route: Option<Arc<Route>>,
    permit: Option<Permit>,
    series: Option<Arc<RecentSeries>>,
    is_counted: bool,
}

impl Recorder {
    /// Starts tracking a request.
    pub fn begin<B>(&self, client: IpAddr, request: &Request<B>) -> Record {
        let mut line = Line { code: CLIENT_CLOSED_REQUEST, ..Line::default() };
        if self.log.is_some() {
            line.client = client.to_string();
            line.request = String::with_capacity(REQUEST_LINE_BYTES);
            // Writing to a string cannot fail.
            _ = write!(line.request, "{} {} {:?}", request.method(), request.uri(), request.version());
            line.referrer = text(request.headers(), &header::REFERER);
            line.agent = text(request.headers(), &header::USER_AGENT);
        }
        Record {
            records: self.clone(),
            begun: Instant::now(),
            line,
            route: None,
            permit: None,
            series: None,
            is_counted: false,
        }
    }
}

fn text(headers: &HeaderMap, name: &header::HeaderName) -> String {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).unwrap_or_default()
}

impl Record {
    /// Sets the matched route, and the request ID from `headers`.
    pub fn set_route(&mut self, route: &Arc<Route>, headers: &HeaderMap) {
        if self.records.log.is_some() {
            self.line.service = [&route.ingress.0, "-", &route.service.replace(':', "-")].concat();
            self.line.id = text(headers, &crate::headers::REQUEST_ID);
        }
        self.route = Some(route.clone());
    }

    /// Records the metrics through the series that the connection remembers.
    pub(crate) fn set_series(&mut self, series: Arc<RecentSeries>) {
        self.series = Some(series);
    }

    /// Keeps `permit` until the request ends.
    pub(crate) fn hold(&mut self, permit: Permit) {
        self.permit = Some(permit);
    }

    /// Sets the backend of the current attempt.
    pub fn set_backend(&mut self, backend: SocketAddr) {
        self.line.backend = Some(backend);
    }

    /// Sets the response status code.
    pub fn set_status(&mut self, code: u16) {
        self.line.code = code;
    }

    /// Counts the request for its route. Only the first call has an effect.
    pub(crate) fn count(&mut self, outcome: Outcome) {
        if !std::mem::replace(&mut self.is_counted, true)
            && let Some((series, route)) = self.series.as_ref().zip(self.route.as_ref())
        {
            self.records.metrics.traffic.count(&series.counters, route, outcome, self.begun.elapsed());
        }
    }

    /// Turns a request that was counted as served into an error, because the pod's response broke off.
    pub(crate) fn count_truncation(&self) {
        if self.line.code < 400
            && self.begun.elapsed() < TRUNCATED_WITHIN
            && let Some((series, route)) = self.series.as_ref().zip(self.route.as_ref())
        {
            self.records.metrics.traffic.count_truncation(&series.counters, route);
        }
    }

    /// Adds to the size of the response body.
    pub fn add_bytes_sent(&mut self, bytes: u64) {
        self.line.bytes += bytes;
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        self.line.duration = self.begun.elapsed();
        let is_abandoned = self.line.code == CLIENT_CLOSED_REQUEST && self.line.duration >= ABANDONED_AFTER;
        self.count(if is_abandoned { Outcome::Abandoned } else { Outcome::from_proxy(self.line.code) });
        let (metrics, Line { code, duration, .. }) = (&self.records.metrics, &self.line);
        match self.series.as_ref().zip(self.route.as_ref()) {
            Some((series, route)) => metrics.record_with(series, route, *code, *duration),
            None => metrics.record_request(self.route.as_deref(), *code, *duration),
        }
        if let Some(log) = &self.records.log {
            log.append(&self.line);
        }
    }
}
