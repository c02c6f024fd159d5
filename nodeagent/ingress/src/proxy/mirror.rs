//! Sends copies of requests, and discards their responses.

use super::Proxy;
use crate::filters::Mirror;
use crate::retryable_body::RetryableBody;
use crate::settings::BackendProtocol;
use http::{header, request};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use rand::seq::IndexedRandom;
use std::time::Duration;

/// The copies that may await their responses. Further requests are not mirrored.
pub const IN_FLIGHT_LIMIT: usize = 1_024;
const TIMEOUT: Duration = Duration::from_secs(30);

impl Proxy {
    /// Does not wait for the copy. A request whose body was not buffered is not mirrored, nor is an upgrade.
    pub(super) fn mirror(&self, mirror: &Mirror, head: &request::Parts, body: &RetryableBody<Incoming>) {
        let ((numerator, denominator), rule) = (mirror.fraction, mirror.rule.clone());
        let is_chosen = rand::random_ratio(numerator, denominator);
        let pod = rule.route.backends.choose(&mut rand::rng()).copied();
        let Some(pod) =
            pod.filter(|_| is_chosen && body.is_repeatable() && !head.headers.contains_key(header::UPGRADE))
        else {
            return;
        };
        let Ok(permit) = self.inner.mirrors.clone().try_acquire_owned() else { return };
        let tls = rule.filters.as_ref().and_then(|filters| filters.backend_tls.clone());
        let is_http2 = rule.route.settings.speech == Some(BackendProtocol::Http2);
        let proxy = self.clone();
        let head = head.clone();
        let body = body.clone();
        tokio::spawn(tokio::time::timeout(TIMEOUT, async move {
            let _permit = permit;
            let sent = proxy.send_to_backend(&proxy.inner.pool, &head, &body, pod, is_http2, tls.as_deref());
            if let Ok(mut response) = sent.await {
                while let Some(Ok(_)) = response.body_mut().frame().await {}
            }
        }));
    }
}
