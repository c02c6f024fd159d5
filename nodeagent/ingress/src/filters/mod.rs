//! What a rule does besides forwarding. Each module holds one filter's settings and decisions; `proxy` runs them.

pub mod access;
pub mod client_certificate;
pub mod cors;
pub mod cors_policy;
pub mod header_edits;
pub mod limits;
pub mod passwords;
pub mod split;
pub mod url;

pub use access::Access;
pub use split::Split;

use crate::backend_tls::BackendTls;
use crate::proxy::{Connection, Visitor};
use crate::table::{Query, Rule};
use bytes::Bytes;
use header_edits::HeaderEdits;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header, request};
use kubus_proto::ingress_annotations::{Affinity, Cors, Limits};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The filters of a rule, in the order in which they run.
#[derive(Clone, Debug, Default)]
pub struct Filters {
    pub refusal: Option<Refusal>,
    /// Whether the rule is for ACME challenges, which need no TLS.
    pub is_acme_solver: bool,
    pub limits: Option<Limits>,
    pub cors: Option<Cors>,
    pub cors_policy: Option<Arc<cors_policy::CorsPolicy>>,
    pub access: Option<Arc<Access>>,
    pub redirect: Option<url::Redirect>,
    pub body_limit: Option<u64>,
    pub split: Option<Split>,
    pub rewrite: Option<url::Rewrite>,
    /// The `Host` header for the backend.
    pub host: Option<HeaderValue>,
    pub request_edits: Option<Arc<HeaderEdits>>,
    pub affinity: Option<Affinity>,
    pub backend_tls: Option<Arc<BackendTls>>,
    /// The outside host and port of an ExternalName Service.
    pub external_host: Option<(String, u16)>,
    pub mirrors: Vec<Mirror>,
    pub retry: Option<Retry>,
    /// For the whole request, until the end of the response.
    pub timeout: Option<Duration>,
    pub response_edits: Option<Arc<HeaderEdits>>,
}

impl Filters {
    pub fn is_empty(&self) -> bool {
        matches!(
            self,
            Self {
                refusal: None,
                is_acme_solver: false,
                cors_policy: None,
                external_host: None,
                mirrors,
                retry: None,
                limits: None,
                cors: None,
                access: None,
                redirect: None,
                body_limit: None,
                split: None,
                rewrite: None,
                host: None,
                affinity: None,
                backend_tls: None,
                request_edits: None,
                timeout: None,
                response_edits: None,
            } if mirrors.is_empty()
        )
    }
}

/// A destination for copies of requests.
#[derive(Clone, Debug)]
pub struct Mirror {
    pub rule: Arc<Rule>,
    /// The share of the requests: a numerator, and a denominator that is not smaller and not 0.
    pub fraction: (u32, u32),
}

/// When a request is sent again. A failed or timed out attempt always is.
#[derive(Clone, Debug)]
pub struct Retry {
    pub codes: Vec<u16>,
    /// The attempts after the first.
    pub attempts: u32,
    pub backoff: Duration,
    /// Until an attempt's response begins.
    pub attempt_timeout: Option<Duration>,
}

/// The response of a rule that cannot be served as it is written.
#[derive(Clone, Debug)]
pub struct Refusal {
    status: StatusCode,
    text: &'static str,
    /// The name of the Service that the rule would lead to.
    pub service: String,
}

impl Refusal {
    pub fn of_ingress(service: String) -> Self {
        let text = "this route is disabled; see the events of its Ingress\n";
        Self { status: StatusCode::SERVICE_UNAVAILABLE, text, service }
    }

    /// gRPC clients read 503 as `UNAVAILABLE`.
    pub fn of_route(is_grpc: bool, service: &str) -> Self {
        let status = if is_grpc { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::INTERNAL_SERVER_ERROR };
        Self {
            status,
            text: "this rule is invalid or has no backend; see the status of its route\n",
            service: service.to_owned(),
        }
    }

    pub fn reply(&self) -> Reply {
        Reply::new(self.status, self.text)
    }
}

/// A response that the proxy generates itself.
#[derive(Debug)]
pub struct Reply {
    pub status: StatusCode,
    pub body: Bytes,
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

impl Reply {
    pub fn new(status: StatusCode, text: &'static str) -> Self {
        Self { status, body: text.into(), headers: Vec::new() }
    }

    pub fn redirect(status: StatusCode, location: &str) -> Self {
        Self::new(status, "").with(header::LOCATION, location)
    }

    pub fn misdirected() -> Self {
        let text = "421 this host needs a connection of its own, with its name in the TLS handshake\n";
        Self::new(StatusCode::MISDIRECTED_REQUEST, text)
    }

    pub fn with(mut self, name: HeaderName, value: &str) -> Self {
        self.headers.extend(HeaderValue::from_str(value).ok().map(|value| (name, value)));
        self
    }
}

/// A request on its way through the filters.
pub struct Exchange<'a> {
    pub connection: &'a Connection,
    pub visitor: Visitor,
    /// The host and port as the client sent them.
    pub authority: &'a str,
    /// The normalized host.
    pub host: &'a str,
    /// The URI as the client sent it.
    pub uri: &'a Uri,
    /// The normalized path.
    pub path: &'a [u8],
    /// The request for the backend.
    pub head: request::Parts,
    /// Headers for every response, also for errors. `Set-Cookie` and `Vary` are appended, and the others replace.
    pub response_headers: Vec<(HeaderName, HeaderValue)>,
    pub response_edits: Vec<Arc<HeaderEdits>>,
    /// When the response must have ended.
    pub deadline: Option<Instant>,
    /// Whether the response gets the default `Strict-Transport-Security`.
    pub wants_hsts: bool,
}

impl Exchange<'_> {
    pub fn query(&self) -> Query<'_> {
        Query { request: Some(&self.head), ..self.connection.query(self.host) }
    }

    /// Adds the filters' headers to the response.
    pub fn finish(self, headers: &mut HeaderMap) {
        for (name, value) in self.response_headers {
            if name != header::SET_COOKIE && name != header::VARY {
                headers.remove(&name);
            }
            headers.append(name, value);
        }
        self.response_edits.iter().for_each(|edits| edits.apply(headers));
    }

    pub fn scheme(&self) -> &'static str {
        if self.visitor.is_tls { "https" } else { "http" }
    }

    pub fn request_uri(&self) -> &str {
        self.uri.path_and_query().map_or("/", |target| target.as_str())
    }

    pub fn original_url(&self) -> String {
        format!("{}://{}{}", self.scheme(), self.authority, self.request_uri())
    }

    pub fn cookie(&self, name: &str) -> Option<&[u8]> {
        let all = self.head.headers.get(header::COOKIE)?.as_bytes().split(|byte| *byte == b';');
        all.filter_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())).find_map(|rest| rest.strip_prefix(b"="))
    }

    /// Replaces a request header. It is removed if `value` is not valid in a header.
    pub fn set_header(&mut self, name: &'static str, value: &str) {
        match HeaderValue::from_str(value) {
            Ok(value) => self.head.headers.insert(name, value),
            Err(_) => self.head.headers.remove(name),
        };
    }
}
