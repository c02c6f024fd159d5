//! What a rule does besides forwarding. Each module holds one filter's settings and decisions; `proxy` runs them.

pub mod access;
pub mod client_certificate;
pub mod cors;
pub mod limits;
pub mod passwords;
pub mod split;
pub mod url;

pub use access::Access;
pub use split::Split;

use crate::backend_tls::BackendTls;
use crate::proxy::Connection;
use crate::table::Query;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header, request};
use kubus_proto::ingress_annotations::{Affinity, Cors, Limits};
use std::sync::Arc;

/// The filters of a rule, in the order in which they run.
#[derive(Clone, Debug, Default)]
pub struct Filters {
    pub refusal: Option<Refusal>,
    pub limits: Option<Limits>,
    pub cors: Option<Cors>,
    pub access: Option<Arc<Access>>,
    pub redirect: Option<url::Redirect>,
    pub body_limit: Option<u64>,
    pub split: Option<Split>,
    pub rewrite: Option<url::Rewrite>,
    /// The `Host` header for the backend.
    pub host: Option<HeaderValue>,
    pub affinity: Option<Affinity>,
    pub backend_tls: Option<Arc<BackendTls>>,
}

impl Filters {
    pub fn is_empty(&self) -> bool {
        matches!(
            self,
            Self {
                refusal: None,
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
            }
        )
    }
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

    pub fn reply(&self) -> Reply {
        Reply::new(self.status, self.text)
    }
}

/// A response that the proxy generates itself.
#[derive(Debug)]
pub struct Reply {
    pub status: StatusCode,
    pub text: &'static str,
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

impl Reply {
    pub fn new(status: StatusCode, text: &'static str) -> Self {
        Self { status, text, headers: Vec::new() }
    }

    pub fn redirect(status: StatusCode, location: &str) -> Self {
        Self::new(status, "").with(header::LOCATION, location)
    }

    pub fn with(mut self, name: HeaderName, value: &str) -> Self {
        self.headers.extend(HeaderValue::from_str(value).ok().map(|value| (name, value)));
        self
    }
}

/// A request on its way through the filters.
pub struct Exchange<'a> {
    pub connection: &'a Connection,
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
    /// Headers for the response, whoever generates it. `Set-Cookie` and `Vary` are appended, and the others replace.
    pub response_headers: Vec<(HeaderName, HeaderValue)>,
}

impl Exchange<'_> {
    pub fn query(&self) -> Query<'_> {
        Query { host: self.host }
    }

    /// Adds the filters' headers to the response.
    pub fn finish(self, headers: &mut HeaderMap) {
        for (name, value) in self.response_headers {
            if name != header::SET_COOKIE && name != header::VARY {
                headers.remove(&name);
            }
            headers.append(name, value);
        }
    }

    pub fn scheme(&self) -> &'static str {
        if self.connection.peer.is_tls { "https" } else { "http" }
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
