//! Extracts a request's credentials from its connection and headers. The API server verifies tokens, because it has the
//! keys, and does all authorization.

use crate::tls::clients::ClientCertificate;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderMap, HeaderValue, header};
use kubus_http::TimeoutSwitch;
use kubus_proto::ApiError;
use kubus_proto::user::{Credential, OnBehalf, UserInfo};
use std::net::SocketAddr;
use std::time::{SystemTime, UNIX_EPOCH};

/// Prefix of the headers that carry extra attributes of an impersonated user.
const EXTRA_PREFIX: &str = "impersonate-extra-";
/// Prefix of the WebSocket subprotocol that carries a bearer token.
const TOKEN_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";

/// The client side of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The remote address.
    pub address: SocketAddr,
    /// The result of verifying the client certificate.
    pub shown: ClientCertificate,
    /// Disables the connection's write timeout.
    pub paced: TimeoutSwitch,
}

/// Returns the credentials to forward. A valid certificate takes precedence over a token. An invalid certificate
/// without a token is a 401, and a request with neither is anonymous.
pub fn on_behalf(peer: &Peer, headers: &HeaderMap) -> Result<OnBehalf, ApiError> {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64);
    let credential = match (&peer.shown, bearer(headers)) {
        (ClientCertificate::Subject { name, groups, not_after_s }, _) if now_s <= *not_after_s => {
            Credential::Certificate { name: name.clone(), groups: groups.clone() }
        }
        (_, Some(token)) => Credential::Bearer(token),
        (ClientCertificate::Nothing, None) => Credential::Anonymous,
        (ClientCertificate::Subject { .. } | ClientCertificate::Refused(_), None) => {
            return Err(ApiError::unauthorized());
        }
    };
    Ok(OnBehalf { credential, impersonate: impersonate(headers), source_address: peer.address.ip().to_string() })
}

/// Moves a bearer token from `Sec-WebSocket-Protocol` to `Authorization`. Browsers cannot set other headers on a
/// WebSocket, so Kubernetes accepts a token there. It must not be echoed or forwarded as a protocol.
pub fn move_websocket_token(headers: &mut HeaderMap) {
    let offered = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    let (tokens, others): (Vec<&str>, Vec<&str>) =
        offered.flat_map(|value| value.split(',')).map(str::trim).partition(|word| word.starts_with(TOKEN_PREFIX));
    let [token] = tokens.as_slice() else { return };
    let Ok(token) = URL_SAFE_NO_PAD.decode(&token[TOKEN_PREFIX.len()..]) else { return };
    let authorization = HeaderValue::from_bytes(&[&b"Bearer "[..], &token].concat());
    let (Ok(authorization), Ok(others)) = (authorization, HeaderValue::from_str(&others.join(", "))) else { return };
    headers.insert(header::SEC_WEBSOCKET_PROTOCOL, others);
    headers.entry(header::AUTHORIZATION).or_insert(authorization);
}

fn bearer(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.trim().split_once(' ')?;
    let token = token.trim();
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then(|| token.to_owned())
}

/// Parses the `Impersonate-*` headers. The API server rejects a missing user name.
fn impersonate(headers: &HeaderMap) -> Option<UserInfo> {
    // Skipping a value that is not ASCII would run the request with the caller's own permissions.
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let texts = |name: &str| -> Vec<String> { headers.get_all(name).iter().map(text).collect() };
    let first = |name: &str| texts(name).into_iter().next().unwrap_or_default();
    let mut user = UserInfo {
        name: first("impersonate-user"),
        uid: first("impersonate-uid"),
        groups: texts("impersonate-group"),
        ..UserInfo::default()
    };
    for (name, value) in headers {
        if let Some(key) = name.as_str().strip_prefix(EXTRA_PREFIX) {
            user.extra.entry(kubus_proto::path::decode(key)).or_default().push(text(value));
        }
    }
    (user != UserInfo::default()).then_some(user)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderName;
    use kubus_proto::Reason;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn credentials_have_an_order() {
        let good =
            ClientCertificate::Subject { name: "kate".into(), groups: vec!["dev".into()], not_after_s: i64::MAX };
        let old = ClientCertificate::Subject { name: "kate".into(), groups: vec![], not_after_s: 1 };
        let bad = ClientCertificate::Refused("unknown authority".into());
        let kate = Credential::Certificate { name: "kate".into(), groups: vec!["dev".into()] };
        let token = Credential::Bearer("t".into());
        for (shown, authorization, expected) in [
            (&ClientCertificate::Nothing, None, Some(Credential::Anonymous)),
            (&ClientCertificate::Nothing, Some("Bearer t"), Some(token.clone())),
            (&ClientCertificate::Nothing, Some("bearer  t "), Some(token.clone())),
            (&ClientCertificate::Nothing, Some("Bearer "), Some(Credential::Anonymous)),
            (&ClientCertificate::Nothing, Some("Basic dTpw"), Some(Credential::Anonymous)),
            (&good, None, Some(kate.clone())),
            (&good, Some("Bearer t"), Some(kate.clone())),
            (&old, None, None),
            (&old, Some("Bearer t"), Some(token.clone())),
            (&bad, None, None),
            (&bad, Some("Bearer t"), Some(token.clone())),
        ] {
            let peer =
                Peer { address: ([10, 0, 0, 7], 4).into(), shown: shown.clone(), paced: TimeoutSwitch::default() };
            let sent: Vec<_> = authorization.map(|value| ("authorization", value)).into_iter().collect();
            let got = on_behalf(&peer, &headers(&sent));
            assert_eq!(got.as_ref().ok().map(|g| &g.credential), expected.as_ref(), "{shown:?} {authorization:?}");
            match got {
                Ok(got) => assert_eq!(got.source_address, "10.0.0.7"),
                Err(error) => {
                    assert_eq!((error.reason, error.message.as_str()), (Reason::Unauthorized, "Unauthorized"))
                }
            }
        }
    }

    #[test]
    fn tokens_are_found_among_protocols() {
        const PROTOCOL: &str = "sec-websocket-protocol";
        for (sent, token, left) in [
            ("v4.channel.k8s.io", None, "v4.channel.k8s.io"),
            ("v4.channel.k8s.io, base64url.bearer.authorization.k8s.io.dG9rZW4", Some("token"), "v4.channel.k8s.io"),
            ("a,base64url.bearer.authorization.k8s.io.!", None, "a,base64url.bearer.authorization.k8s.io.!"),
        ] {
            let mut headers = headers(&[(PROTOCOL, sent)]);
            move_websocket_token(&mut headers);
            assert_eq!(bearer(&headers).as_deref(), token, "{sent}");
            assert_eq!(headers[PROTOCOL], left, "{sent}");
        }
    }

    #[test]
    fn impersonation_is_read_from_its_headers() {
        assert_eq!(impersonate(&headers(&[("accept", "x")])), None);
        let user = impersonate(&headers(&[
            ("impersonate-user", "jane"),
            ("impersonate-group", "a"),
            ("impersonate-group", "b"),
            ("impersonate-uid", "7"),
            ("impersonate-extra-scopes", "view"),
            ("impersonate-extra-scopes", "edit"),
            ("impersonate-extra-acme.com%2fproject", "x"),
        ]))
        .expect("a user");
        assert_eq!((user.name.as_str(), user.uid.as_str()), ("jane", "7"));
        assert_eq!(user.groups, ["a", "b"]);
        assert_eq!(user.extra["scopes"], ["view", "edit"]);
        assert_eq!(user.extra["acme.com/project"], ["x"]);
    }
}
