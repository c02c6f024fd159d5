//! Paths of release 0.1.0 that were moved or renamed.
#![allow(missing_docs)]

use crate::access_log::{AccessLog, Line};
use crate::balancer::Balancer;
use crate::metrics::Metrics;
use crate::record::Record;
use crate::retryable_body::RetryableBody;
use crate::table::{Paths, Route};
use http::HeaderMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub mod root {
    pub mod choice {
        pub use crate::balancer::Balancer as Rests;
    }
    pub mod doors {
        pub use crate::listener::{
            Listener as Door, is_local_address as is_of_host, is_used_by_load_balancer as is_taken,
        };
    }
    pub mod lent {
        pub use crate::retryable_body::RetryableBody as Lent;
        pub use kubus_http::BoxError;
    }
}

pub mod backends {
    pub use crate::backends::ResolvedBackend as Found;
}
pub mod http2 {
    pub use crate::http2::PodConnector as ToPod;
}
pub mod proxy {
    pub use crate::proxy::KEEPALIVE_INTERVAL as PING;
}
pub mod record {
    pub use crate::record::Recorder as Records;
}
pub mod settings {
    pub use crate::settings::{BackendProtocol as Speech, TlsRedirect as ToTls};
}

impl AccessLog {
    #[doc(hidden)]
    pub fn note(&self, line: &Line) {
        self.append(line)
    }
}

impl Balancer {
    #[doc(hidden)]
    pub fn add(&mut self, backend: SocketAddr, now: Instant) {
        self.mark_failed(backend, now)
    }
}

impl Metrics {
    #[doc(hidden)]
    pub fn ended(&self, route: Option<&Route>, status: u16, duration: Duration) {
        self.record_request(route, status, duration)
    }
}

impl Paths {
    #[doc(hidden)]
    pub fn add_rest(&mut self, route: Arc<Route>) {
        self.set_default(route)
    }
}

impl Record {
    #[doc(hidden)]
    pub fn goes(&mut self, route: &Arc<Route>, headers: &HeaderMap) {
        self.set_route(route, headers)
    }

    #[doc(hidden)]
    pub fn asks(&mut self, backend: SocketAddr) {
        self.set_backend(backend)
    }

    #[doc(hidden)]
    pub fn answered(&mut self, code: u16) {
        self.set_status(code)
    }

    #[doc(hidden)]
    pub fn sent(&mut self, bytes: u64) {
        self.add_bytes_sent(bytes)
    }
}

impl<B: http_body::Body> RetryableBody<B> {
    #[doc(hidden)]
    pub fn is_whole(&self) -> bool {
        self.can_retry()
    }

    #[doc(hidden)]
    pub async fn rests(&self, limit: Duration) {
        self.backend_timeout(limit).await
    }
}
