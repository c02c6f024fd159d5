//! What applies in front of all routes: trusted proxies, and the redirect to HTTPS. No I/O.

use super::Peer;
use crate::filters::Exchange;
use crate::path::is_acme_challenge;
use crate::table::{Entrance, Query, Rule, Table};
use http::HeaderMap;
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The address of a client that a proxy does not identify. The proxy's own might be on an allow-list.
const UNKNOWN: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

#[derive(Clone, Debug, Default, clap::Args)]
pub struct Front {
    /// HTTP proxies, such as a CDN, whose X-Forwarded-For, -Proto and -Port describe the client; may be repeated
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub trusted_proxies: Vec<IpNet>,
    /// Redirect HTTP requests to HTTPS wherever that serves them, not only on the TLS hosts of Ingresses
    #[arg(long)]
    pub https_redirect: bool,
}

/// The sender of a request, and how it reached the first proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Visitor {
    pub address: IpAddr,
    pub port: u16,
    pub is_tls: bool,
    /// Whether a trusted proxy has described it.
    pub is_proxied: bool,
}

/// The items of a list that may span several headers. Bytes that a client sent must not hide what a proxy appended.
fn items<'a>(headers: &'a HeaderMap, name: &'static str) -> impl DoubleEndedIterator<Item = &'a str> {
    let all = headers.get_all(name).into_iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    all.map(|item| std::str::from_utf8(item).unwrap_or_default().trim())
}

fn address_in(item: &str) -> Option<IpAddr> {
    let with_port = || item.parse::<SocketAddr>().map(|address| address.ip());
    item.trim_matches(['[', ']']).parse::<IpAddr>().or_else(|_| with_port()).ok().map(|address| address.to_canonical())
}

impl Front {
    fn trusts(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|cidr| cidr.contains(&address))
    }

    pub fn visitor(&self, peer: &Peer, headers: &HeaderMap) -> Visitor {
        let mut visitor = Visitor { address: peer.address, port: peer.port, is_tls: peer.is_tls, is_proxied: false };
        if !self.trusts(peer.address) {
            return visitor;
        }
        // Each proxy appends its client, so whatever is left of the last untrusted address may be forged.
        for item in items(headers, "x-forwarded-for").rev() {
            visitor.address = address_in(item).unwrap_or(UNKNOWN);
            visitor.is_proxied = true;
            if !self.trusts(visitor.address) {
                break;
            }
        }
        if let Some(scheme) = items(headers, "x-forwarded-proto").next() {
            visitor.is_tls = ["https", "wss"].iter().any(|secure| scheme.eq_ignore_ascii_case(secure));
            visitor.is_proxied = true;
            let port = items(headers, "x-forwarded-port").next().and_then(|port| port.parse().ok());
            visitor.port = port.unwrap_or(if visitor.is_tls { 443 } else { 80 });
        }
        visitor
    }

    /// Whether this request, whose rule over HTTP is `rule`, is redirected although no annotation asks for that.
    pub fn redirects(&self, table: &Table, exchange: &Exchange<'_>, rule: Option<&Rule>, tls_port: u16) -> bool {
        if exchange.visitor.is_tls || !exchange.connection.serves_ingresses {
            return false;
        }
        // The rule of an ACME solver has no authentication, so this keeps no challenge from its CA.
        let authenticates = rule.is_some_and(Rule::authenticates);
        let is_ingress = rule.is_some_and(|rule| rule.conditions.is_none());
        // As in ingress-nginx, a certificate for all hosts does not count, since it is valid for few of them.
        let is_https_site = self.https_redirect || (is_ingress && table.has_named_certificate(exchange.host));
        let query = Query { entrance: Entrance { address: None, port: tls_port }, ..exchange.query() };
        (authenticates || (is_https_site && !is_acme_challenge(exchange.uri.path())))
            && rule.is_none_or(|rule| !table.anywhere.allowing_http.contains(&rule.route.ingress))
            && (table.certificate(exchange.host).is_some() || table.termination(&query).is_some())
            && table.find(&query, exchange.uri.path(), exchange.path).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn client_is_the_last_address_that_is_not_a_trusted_proxy() {
        let front = Front { trusted_proxies: vec!["10.0.0.0/8".parse().expect("a CIDR")], https_redirect: false };
        for (peer, lines, expected) in [
            ("192.0.2.9", &[&b"192.0.2.1"[..]][..], "192.0.2.9"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("10.0.0.1", &[b"192.0.2.7, 192.0.2.1, 10.0.0.2"], "192.0.2.1"),
            ("10.0.0.1", &[b"192.0.2.7", b"\xff,192.0.2.1:4711"], "192.0.2.1"),
            ("10.0.0.1", &[b"[2001:db8::1]:80, ::ffff:10.0.0.2"], "2001:db8::1"),
            ("10.0.0.1", &[b"10.0.0.3, 10.0.0.2"], "10.0.0.3"),
            ("10.0.0.1", &[b"192.0.2.7, unknown"], "0.0.0.0"),
        ] {
            let mut headers = HeaderMap::new();
            headers.append("x-forwarded-proto", HeaderValue::from_static("HTTPS, http"));
            for line in lines {
                headers.append("x-forwarded-for", HeaderValue::from_bytes(line).expect("a value"));
            }
            let address = peer.parse().expect("an address");
            let visitor = front.visitor(&Peer { address, port: 8080, is_tls: false, place: None }, &headers);
            assert_eq!(visitor.address.to_string(), expected);
            assert_eq!((visitor.is_tls, visitor.port), if front.trusts(address) { (true, 443) } else { (false, 8080) });
        }
    }
}
