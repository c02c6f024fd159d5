//! Released paths that were moved or renamed.
#![allow(missing_docs)]

use crate::identity::Role;
use crate::insecure_tls::InsecureVerifier;
use crate::tls::signature;
use crate::{Bus, Credentials};
use kubus_proto::request::FencingToken;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use std::time::Duration;

pub mod root {
    pub mod anyone {
        pub use crate::insecure_tls::{InsecureVerifier as Anyone, connect};
    }

    pub mod host {
        pub use kubus_os::internal::facts::{
            BRIDGE_NETFILTER, can_manage_network, docker_socket, find_tool, has_capability,
        };
    }

    pub mod page {
        pub use crate::download::{DownloadError as PageError, read};
    }

    pub mod touch {
        pub use crate::invalidation::subscribe;
    }

    pub mod waits {
        pub use crate::backoff::WatchBackoff as Waits;
    }

    pub mod witness {
        pub use crate::secondary_connection::SecondaryConnection as Witness;
    }
}

pub mod bus {
    pub mod medium {
        pub use crate::bus::transport::{Subscription, Transport as Medium};
    }
}

pub mod bus_token {
    pub use crate::bus_token::OperatorKeys as Authority;
}

pub mod heartbeat {
    pub use crate::heartbeat::disconnects as ends;
}

pub mod metrics {
    pub use crate::metrics::{InFlight as InWork, spawn_server as tell};
}

pub mod watch {
    pub use crate::watch::Requester as Asker;
}

impl Bus {
    #[doc(hidden)]
    pub async fn connect_patiently(credentials: &Credentials) -> Self {
        Self::connect_retrying(credentials).await
    }

    #[doc(hidden)]
    pub fn while_holding(&self, holding: FencingToken) -> Self {
        self.with_fencing_token(holding)
    }
}

impl crate::bus_token::OperatorKeys {
    #[doc(hidden)]
    pub fn vouch(
        &self,
        name: &str,
        role: &Role,
        public_key: &str,
        life: Option<Duration>,
    ) -> Result<String, nkeys::error::Error> {
        self.issue_token(name, role, public_key, life)
    }
}

impl crate::election::Election {
    #[doc(hidden)]
    pub fn holding(&self) -> FencingToken {
        self.fencing_token()
    }
}

impl ServerCertVerifier for InsecureVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::tls12(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::tls13(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
