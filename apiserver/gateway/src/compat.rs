//! Paths of release 0.1.0 that were moved or renamed.
#![allow(missing_docs)]

use crate::Gateway;
use crate::body_budget::BodyBudget;
use crate::metrics::{ConnectionGuard, Metrics};
use crate::response::Format;
use crate::tls::clients::{ClientCertificate, ClientVerifier};
use crate::tls::serving::ServingCertificate;
use kubus_proto::ApiError;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::sync::Arc;
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

pub mod root {
    pub mod activity {
        pub use kubus_http::{Activity, RequestGuard as Busy};
    }
    pub mod answer {
        pub use crate::response::{
            Format as Form, add_warnings as warn, from_api as of, from_error as refusal, set_content_type as set_type,
        };
        pub use kubus_http::{Body, BoxError, full, with_guard as counted};
    }
    pub mod caller {
        pub use crate::credentials::{Peer, move_websocket_token as reveal_token, on_behalf, unauthorized};
    }
    pub mod patience {
        pub use kubus_http::{TimeoutSwitch as Paced, WRITE_TIMEOUT_MS as STALL_MS, WriteTimeout as Patient};
    }
    pub mod places {
        pub use kubus_http::ConnectionLimit as Places;
    }
    pub mod room {
        pub use crate::body_budget::BodyBudget as Room;
    }
    pub mod shape {
        pub use crate::representation::{IncludeObject as Include, Representation as Shape};
    }
}

pub mod listen {
    use anyhow::Context;
    pub use kubus_http::{
        DEFAULT_CONNECTION_LIMIT as CONNECTION_LIMIT, accept, drain, serve_connection as converse,
        tls_handshake as shake_hands,
    };

    pub fn possible_connections(wanted: usize) -> anyhow::Result<usize> {
        let file_limit = kubus_client::open_files::raise_limit().context("cannot raise the open file limit")?;
        Ok(kubus_http::max_connections(wanted, file_limit))
    }
}

pub mod gateway {
    pub use crate::gateway::{api_request as asked, header_text as text};
}
pub mod health {
    pub use crate::health::handle as answer;
}
pub mod metrics {
    pub use crate::metrics::{ConnectionGuard as Standing, handle as answer};
}
pub mod watch {
    pub use crate::watch::handle as answer;
}
pub mod clients {
    pub use crate::tls::clients::{ClientCertificate as Shown, ClientVerifier as Clients};
}
pub mod serving {
    pub use crate::tls::serving::ServingCertificate as Serving;
}
pub mod upgrade {
    pub use crate::upgrade::handle as answer;
}
pub mod channels {
    pub use crate::upgrade::channels::Decoded as Said;
}
pub mod events {
    pub use crate::upgrade::events::handle as answer;
}
pub mod handshake {
    pub use crate::upgrade::handshake::{UpgradeRequest as Wanted, negotiate as choose, requested as wanted};
}

impl Format {
    #[doc(hidden)]
    pub fn of(accept: &str, path: &str) -> Result<Self, ApiError> {
        Self::negotiate(accept, path)
    }

    #[doc(hidden)]
    pub fn of_watch(self) -> Result<(), ApiError> {
        self.check_watchable()
    }
}

impl Gateway {
    #[doc(hidden)]
    pub fn showing(self, certificate: Arc<ServingCertificate>) -> Self {
        self.with_certificate(certificate)
    }

    #[doc(hidden)]
    pub fn certificate_is_good(&self) -> bool {
        self.certificate_is_valid()
    }
}

impl BodyBudget {
    #[doc(hidden)]
    pub async fn take(&self) -> Option<SemaphorePermit<'_>> {
        self.acquire().await
    }

    #[doc(hidden)]
    pub async fn wanted(&self, since: Instant) {
        self.evicted(since).await
    }
}

impl Metrics {
    #[doc(hidden)]
    pub fn shook_hands(&self, result: &'static str) {
        self.record_handshake(result)
    }

    #[doc(hidden)]
    pub fn stands(&self) -> ConnectionGuard {
        self.track_connection()
    }
}

impl ClientVerifier {
    #[doc(hidden)]
    pub fn judge(&self, shown: Option<&[CertificateDer<'_>]>) -> ClientCertificate {
        self.verify(shown)
    }
}

impl ServingCertificate {
    #[doc(hidden)]
    pub fn is_good(&self) -> bool {
        self.is_valid()
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        true
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.request.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        // The signature methods below prove possession of the key. `verify` checks the certificate itself.
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.request.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.request.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.request.supported_verify_schemes()
    }
}
