//! Calls to webhooks: one HTTPS POST of a JSON document, one JSON document back, in bounded time and size.
//! <https://kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers/#contacting-the-webhook>

pub mod cache;
mod client;
pub mod exchange;
mod pool;
pub mod tls;

pub use client::Webhooks;

use serde_json::Value;
use std::time::Duration;

/// The user agent for calls to webhooks and aggregated API servers.
pub const USER_AGENT: &str = concat!("kubus-apiserver/", env!("CARGO_PKG_VERSION"));

/// The address of a webhook.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Address {
    /// An `https://` URL.
    Url(String),
    /// A Service of the cluster.
    Service {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
        /// Path of the request.
        path: String,
        /// Port of the Service.
        port: u16,
    },
}

/// A webhook as a `clientConfig` describes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// Its address.
    pub place: Address,
    /// The CA bundle in PEM; empty for the system's CAs.
    pub ca_bundle: Vec<u8>,
}

/// A request to a webhook.
#[derive(Clone, Debug, PartialEq)]
pub struct WebhookRequest {
    /// The webhook.
    pub endpoint: Endpoint,
    /// The JSON body.
    pub body: Value,
    /// The timeout of the whole call.
    pub timeout: Duration,
}

/// Why a call failed. Users see these messages, so they follow Kubernetes' wording.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WebhookError {
    /// The URL is invalid.
    #[error("{0}")]
    Address(String),
    /// The Service does not exist or has no address.
    #[error("Post {url:?}: {why}")]
    Service {
        /// The webhook's URL.
        url: String,
        /// The cause.
        why: String,
    },
    /// The CA bundle cannot be loaded.
    #[error("unable to load root certificates: {0}")]
    Trust(String),
    /// The connection failed or broke.
    #[error("Post {url:?}: {why}")]
    Connection {
        /// The webhook's URL.
        url: String,
        /// The network or TLS error.
        why: String,
    },
    /// The call timed out.
    #[error("Post {url:?}: context deadline exceeded")]
    Timeout {
        /// The webhook's URL.
        url: String,
    },
    /// The response has an error status.
    #[error("{0}")]
    Refused(String),
    /// The response is not JSON.
    #[error("couldn't get version/kind; json parse error: {0}")]
    Unreadable(String),
    /// The response exceeds the size limit.
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    /// Too many calls are in flight.
    #[error("{0} webhook calls are in flight; please try again")]
    Busy(usize),
}

/// The response body of a call, or its error.
pub type WebhookResult = Result<Value, WebhookError>;

impl Endpoint {
    /// Reads a validated `clientConfig` of an admission or conversion webhook.
    pub fn of(config: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let ca_bundle = kubus_validation::ca_bundle::of(config);
        let service = &config["service"];
        let place = if service.is_object() {
            Address::Service {
                namespace: text(&service["namespace"]),
                name: text(&service["name"]),
                path: text(&service["path"]),
                port: service["port"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or(443),
            }
        } else {
            Address::Url(text(&config["url"]))
        };
        Self { place, ca_bundle }
    }
}
