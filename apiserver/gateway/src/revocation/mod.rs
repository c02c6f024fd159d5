//! Ends access that was granted before its certificate, session or role was revoked.
//!
//! A certificate is verified when a connection opens, and a watch or stream is authorized when it starts. Both can last
//! for days, so they are checked again, and a failed check closes the whole connection. A client that has other access
//! reconnects.

mod long_request;
mod stream;

pub(crate) use long_request::LongRequest;
pub(crate) use stream::Revocable;

use crate::tls::clients::ClientVerifier;
use rustls::pki_types::CertificateDer;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Time between two checks of a connection's certificate.
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(1);

/// Cancels `connection` once its verified `certificate` is revoked or has expired.
pub(crate) fn follow_certificate(
    verifier: Arc<ClientVerifier>,
    certificate: CertificateDer<'static>,
    connection: CancellationToken,
) {
    tokio::spawn(async move {
        while connection.run_until_cancelled(tokio::time::sleep(CERTIFICATE_INTERVAL)).await.is_some() {
            if let Err(reason) = verifier.check_again(&certificate) {
                tracing::info!(reason, "closing a connection whose client certificate is no longer valid");
                connection.cancel();
            }
        }
    });
}
