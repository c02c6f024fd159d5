//! Tracks a request until the last byte of its response, then records it in the metrics and the access log.

use crate::access_log::{AccessLog, Line};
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
}

impl Recorder {
    /// Starts tracking a request.
    pub fn begin<B>(&self, client: IpAddr, request: &Request<B>) -> Record {
        let text = |name| text(request.headers(), &name);
        let line = Line {
            client: client.to_string(),
            request: match self.log {
                Some(_) => format!("{} {} {:?}", request.method(), request.uri(), request.version()),
                None => String::new(),
            },
            referrer: text(header::REFERER),
            agent: text(header::USER_AGENT),
            code: CLIENT_CLOSED_REQUEST,
            ..Line::default()
        };
        Record { records: self.clone(), begun: Instant::now(), line, route: None }
    }
}

fn text(headers: &HeaderMap, name: &header::HeaderName) -> String {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).unwrap_or_default()
}

impl Record {
    /// Sets the matched route, and the request ID from `headers`.
    pub fn set_route(&mut self, route: &Arc<Route>, headers: &HeaderMap) {
        self.line.service = format!("{}-{}", route.ingress.0, route.service.replace(':', "-"));
        self.line.id = text(headers, &crate::headers::REQUEST_ID);
        self.route = Some(route.clone());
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
