//! The rules that keep other pages away from the dashboard: origin checks and security headers. No I/O.

use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use kubus_proto::user::{Credential, OnBehalf};
use kubus_proto::{ApiError, Reason};

/// The dashboard loads only its own files, and Trusted Types without a policy make every HTML sink throw.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
    trusted-types 'none'";
const HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", POLICY),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];
/// Without `allow-same-origin`, the page gets an origin of its own.
const SANDBOX: &str = "sandbox allow-scripts allow-forms allow-popups allow-modals allow-downloads";
const FORWARDED_FOR: &str = "x-forwarded-for";

/// Adds the security headers of the dashboard's own responses.
pub(super) fn harden(headers: &mut HeaderMap) {
    for (name, value) in HEADERS {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
}

/// Whether a browser sent the request itself. `kubectl proxy` passes on the browser's headers and adds
/// `X-Forwarded-For`, which a page cannot add to a navigation, a form, a WebSocket or a request to another origin.
pub(super) fn is_direct(headers: &HeaderMap) -> bool {
    let is_browser = headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"));
    (is_browser || headers.contains_key("sec-fetch-site")) && !headers.contains_key(FORWARDED_FOR)
}

/// Refuses a request without an `Origin`, or with another than the gateway's.
pub(super) fn require_same_origin(headers: &HeaderMap, uri: &Uri) -> Result<(), ApiError> {
    let host = uri.authority().map(|authority| authority.as_str().as_bytes());
    let host = host.or_else(|| headers.get(header::HOST).map(HeaderValue::as_bytes));
    let origin = headers.get(header::ORIGIN).and_then(|origin| origin.as_bytes().strip_prefix(b"https://"));
    if origin.zip(host).is_some_and(|(origin, host)| origin.eq_ignore_ascii_case(host)) {
        return Ok(());
    }
    let message = "cross-origin request refused: Origin must be https:// and the request's Host; a proxy in front of \
        the gateway must preserve Host";
    Err(ApiError::new(Reason::Forbidden, message))
}

/// Refuses a request that names another origin. Browsers name theirs on every write and every WebSocket.
pub(super) fn refuse_foreign_origin(headers: &HeaderMap, uri: &Uri) -> Result<(), ApiError> {
    if headers.contains_key(header::ORIGIN) { require_same_origin(headers, uri) } else { Ok(()) }
}

/// Whether a response could become a page on the dashboard's origin. Pods, nodes and aggregated API servers choose the
/// content of their responses, so such a page must not share the dashboard's storage and cookies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Isolation(bool);

impl Isolation {
    /// Exempts only what a proxy with credentials of its own relays: its pages are on the proxy's origin, and
    /// applications behind `kubectl proxy` need their storage.
    pub(crate) fn of(caller: Option<&OnBehalf>, headers: &HeaderMap) -> Self {
        let has_credentials = caller.is_some_and(|caller| caller.credential != Credential::Anonymous);
        Self(!(has_credentials && headers.contains_key(FORWARDED_FOR)))
    }

    /// Sandboxes the response. Browsers enforce every policy, so one from the backend cannot loosen it.
    pub(crate) fn apply(self, headers: &mut HeaderMap) {
        if !self.0 {
            return;
        }
        headers.append(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX));
        // These reach beyond the response's own path.
        for name in ["service-worker-allowed", "clear-site-data"] {
            headers.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn only_the_gateways_own_origin_passes() {
        for (origin, passes) in [
            ("https://k.example:6443", true),
            ("https://K.example:6443", true),
            ("https://k.example", false),
            ("http://k.example:6443", false),
            ("https://k.example:6443.other.example", false),
            ("null", false),
        ] {
            let http1 = headers(&[("origin", origin), ("host", "k.example:6443")]);
            assert_eq!(refuse_foreign_origin(&http1, &Uri::from_static("/api")).is_ok(), passes, "{origin}");
            let (http2, uri) = (headers(&[("origin", origin)]), Uri::from_static("https://k.example:6443/api"));
            assert_eq!(require_same_origin(&http2, &uri).is_ok(), passes, "{origin}");
        }
        let (none, uri) = (HeaderMap::new(), Uri::from_static("https://k.example/"));
        assert!(refuse_foreign_origin(&none, &uri).is_ok() && require_same_origin(&none, &uri).is_err());
    }

    #[test]
    fn only_responses_for_an_authenticating_proxy_are_not_sandboxed() {
        let user = OnBehalf { credential: Credential::Bearer("t".into()), ..OnBehalf::default() };
        let (anonymous, relayed) = (OnBehalf::default(), headers(&[(FORWARDED_FOR, "127.0.0.1")]));
        assert_eq!(Isolation::of(Some(&user), &relayed), Isolation(false));
        assert_eq!(Isolation::of(Some(&user), &HeaderMap::new()), Isolation(true));
        assert_eq!(Isolation::of(Some(&anonymous), &relayed), Isolation(true));
        assert_eq!(Isolation::of(None, &relayed), Isolation(true));
    }
}
