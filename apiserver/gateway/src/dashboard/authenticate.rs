//! Decides whose credentials a request carries: a dashboard session's, or its own.

use super::session::SessionId;
use super::{Sessions, browser, owns, session, sign_out};
use crate::Gateway;
use crate::credentials::{self, Peer};
use crate::tls::clients::ClientCertificate;
use http::{HeaderMap, Request};
use kubus_proto::proxy::ProxyPath;
use kubus_proto::user::OnBehalf;
use kubus_proto::{ApiError, Reason};

/// When the client certificate of a request expires, in Unix time. A session does not outlive it.
#[derive(Clone, Copy)]
pub(super) struct CertificateExpiry(pub i64);

/// Whether a request presents a dashboard session.
pub(crate) fn has_session(headers: &HeaderMap) -> bool {
    session::presented(headers).is_some()
}

/// Returns the credentials of a request: those sealed in its dashboard session, or else its own. Refuses what a foreign
/// page makes a browser send, and removes the session cookie so that it reaches no pod.
pub(crate) async fn authenticate<B>(
    gateway: &Gateway,
    peer: &Peer,
    request: &mut Request<B>,
) -> Result<OnBehalf, ApiError> {
    let caller = identify(gateway.sessions(), peer, request)?;
    if let Some(session) = request.extensions().get::<SessionId>().cloned() {
        // Boxed, or every request would allocate and copy its state.
        Box::pin(sign_out::refuse_ended(gateway, &session)).await?;
    }
    Ok(caller)
}

fn identify<B>(sessions: Option<&Sessions>, peer: &Peer, request: &mut Request<B>) -> Result<OnBehalf, ApiError> {
    let own = credentials::on_behalf(peer, request.headers());
    let Some(sessions) = sessions else { return own };
    let caller = match session::presented(request.headers()) {
        Some(token) => {
            browser::refuse_foreign_origin(request.headers(), request.uri())?;
            if ProxyPath::cut(request.uri().path()).is_some() {
                return Err(ApiError::new(Reason::Forbidden, "a dashboard session cannot use the proxy subresource"));
            }
            let (grant, id) = sessions.resume(token, request.headers())?;
            request.extensions_mut().insert(id);
            Ok(grant.on_behalf(peer.address.ip().to_string()))
        }
        None => {
            if let ClientCertificate::Subject { not_after_s, .. } = peer.shown {
                // A browser presents an installed certificate whichever page asks.
                if browser::is_direct(request.headers()) {
                    browser::refuse_foreign_origin(request.headers(), request.uri())?;
                }
                request.extensions_mut().insert(CertificateExpiry(not_after_s));
            }
            own
        }
    };
    if !owns(request.uri().path()) {
        session::remove_cookies(request.headers_mut());
    }
    caller
}
