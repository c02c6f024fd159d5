//! The `Strict-Transport-Security` header of responses. No I/O.

use crate::filters::Exchange;
use crate::table::{Rule, Table};
use http::header::STRICT_TRANSPORT_SECURITY;
use http::{HeaderMap, HeaderValue};
use kubus_proto::ingress_annotations::Hsts;

/// That of ingress-nginx: one year.
const DEFAULT: &str = "max-age=31536000; includeSubDomains";

/// Decides the header for a request that has matched `rule`.
pub(super) fn choose(table: &Table, rule: Option<&Rule>, exchange: &mut Exchange<'_>) {
    if !exchange.visitor.is_tls {
        return;
    }
    let Some(rule) = rule else {
        exchange.wants_hsts = exchange.connection.serves_ingresses
            && table.certificate(exchange.host).is_some()
            && !table.has_own_hsts(exchange.host);
        return;
    };
    match &rule.route.settings.hsts {
        Hsts::Default => exchange.wants_hsts = rule.conditions.is_none(),
        Hsts::Off => {}
        Hsts::Header(text) => {
            let value = HeaderValue::from_str(text).ok();
            exchange.response_headers.extend(value.map(|value| (STRICT_TRANSPORT_SECURITY, value)));
        }
    }
}

/// A pod's own header stays, so that the application can turn it off.
pub(super) fn add_default(exchange: &Exchange<'_>, headers: &mut HeaderMap) {
    if exchange.wants_hsts {
        headers.entry(STRICT_TRANSPORT_SECURITY).or_insert(HeaderValue::from_static(DEFAULT));
    }
}
