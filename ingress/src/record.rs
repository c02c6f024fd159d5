//! Tracks a request until the last byte of its response, then records it in the metrics and the access log.

use crate::access_log::{AccessLog, Line};
use crate::filters::limits::Permit;
use crate::metrics::Metrics;
use crate::table::Route;
use http::{HeaderMap, Request, header};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

#[doc(hidden)]
pub use crate::compat::record::*;

/// nginx's status code for a client that disconnected before the response.
const CLIENT_CLOSED_REQUEST: u16 = 499;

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
}

impl Recorder {
    /// Starts tracking a request.
    pub fn begin<B>(&self, client: IpAddr, request: &Request<B>) -> Record {
        let mut line = Line { code: CLIENT_CLOSED_REQUEST, ..Line::default() };
        if self.log.is_some() {
            line.client = client.to_string();
            line.request = format!("{} {} {:?}", request.method(), request.uri(), request.version());
            line.referrer = text(request.headers(), &header::REFERER);
            line.agent = text(request.headers(), &header::USER_AGENT);
        }
        Record { records: self.clone(), begun: Instant::now(), line, route: None, permit: None }
    }
}

fn text(headers: &HeaderMap, name: &header::HeaderName) -> String {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).unwrap_or_default()
}

impl Record {
    /// Sets the matched route, and the request ID from `headers`.
    pub fn set_route(&mut self, route: &Arc<Route>, headers: &HeaderMap) {
        if self.records.log.is_some() {
            self.line.service = format!("{}-{}", route.ingress.0, route.service.replace(':', "-"));
            self.line.id = text(headers, &crate::headers::REQUEST_ID);
        }
        self.route = Some(route.clone());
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

    /// Adds to the size of the response body.
    pub fn add_bytes_sent(&mut self, bytes: u64) {
        self.line.bytes += bytes;
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        self.line.duration = self.begun.elapsed();
        self.records.metrics.record_request(self.route.as_deref(), self.line.code, self.line.duration);
        if let Some(log) = &self.records.log {
            log.append(&self.line);
        }
    }
}
