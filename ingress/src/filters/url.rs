//! Rewrites and redirects. Pure.

use super::{Exchange, Reply};
use crate::path::{PATH_ESCAPES, VALUE_ESCAPES, has_dot_segment};
use http::{StatusCode, Uri};
use kubus_proto::ingress_annotations::{Part, Template, Variable};
use percent_encoding::percent_encode;
use regex::bytes::{Captures, Regex};
use std::sync::Arc;

/// A response that sends the client elsewhere.
#[derive(Clone, Debug)]
pub struct Redirect {
    pub status: StatusCode,
    pub location: Location,
}

#[derive(Clone, Debug)]
pub enum Location {
    Template(Template),
    /// The same URL on another host.
    Host(String),
}

impl Redirect {
    pub fn reply(&self, exchange: &Exchange<'_>) -> Reply {
        let location = match &self.location {
            Location::Template(template) => expand(template, exchange, None),
            Location::Host(host) => {
                let port = exchange.authority.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
                format!("{}{}", origin(exchange.scheme(), host, port), exchange.request_uri())
            }
        };
        Reply::redirect(self.status, &location)
    }
}

/// The start of a URL, without the scheme's default port.
pub fn origin(scheme: &str, host: &str, port: Option<u16>) -> String {
    let port = port.filter(|port| !matches!((scheme, *port), ("http", 80) | ("https", 443)));
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    if host.contains(':') { format!("{scheme}://[{host}]{port}") } else { format!("{scheme}://{host}{port}") }
}

/// A change of the path that the backend gets.
#[derive(Clone, Debug)]
pub enum Rewrite {
    /// ingress-nginx's `rewrite-target` and `x-forwarded-prefix`, with the groups of the path's regular expression.
    Target { regex: Option<Arc<Regex>>, target: Option<Template>, forwarded_prefix: Option<Template> },
}

impl Rewrite {
    /// Changes the request, or returns a redirect or an error.
    pub fn apply(&self, exchange: &mut Exchange<'_>) -> Result<(), Reply> {
        let Self::Target { regex, target, forwarded_prefix } = self;
        let path = exchange.path;
        let captures = regex.as_ref().and_then(|regex| regex.captures(path));
        if let Some(prefix) = forwarded_prefix {
            let prefix = expand(prefix, exchange, captures.as_ref());
            exchange.set_header("x-forwarded-prefix", &prefix);
        }
        let Some(target) = target else { return Ok(()) };
        let mut text = expand(target, exchange, captures.as_ref());
        // As in nginx, the client's query follows the target's, unless the target ends in `?`.
        if text.ends_with('?') {
            text.pop();
        } else if let Some(query) = exchange.uri.query() {
            text = format!("{text}{}{query}", if text.contains('?') { '&' } else { '?' });
        }
        if target.is_absolute() {
            return Err(Reply::redirect(StatusCode::FOUND, &text));
        }
        set_target(exchange, if text.starts_with('/') { text } else { format!("/{text}") })
    }
}

fn set_target(exchange: &mut Exchange<'_>, target: String) -> Result<(), Reply> {
    // With `/files(.*)` and `/public/$1`, the path `/files../x` would leave `/public`.
    let uri = Uri::try_from(target).ok().filter(|uri| !has_dot_segment(uri.path()));
    exchange.head.uri =
        uri.ok_or_else(|| Reply::new(StatusCode::BAD_REQUEST, "400 this path cannot be rewritten\n"))?;
    Ok(())
}

/// Fills in a template. Decoded text is encoded again, so that it cannot start a query or add a parameter.
pub fn expand(template: &Template, exchange: &Exchange<'_>, captures: Option<&Captures<'_>>) -> String {
    let mut text = String::new();
    for part in &template.0 {
        let escapes = if text.contains('?') { VALUE_ESCAPES } else { PATH_ESCAPES };
        match part {
            Part::Text(literal) => text.push_str(literal),
            Part::Capture(group) => {
                let found = captures.and_then(|captures| captures.get(*group));
                text.extend(percent_encode(found.map_or(&[][..], |found| found.as_bytes()), escapes));
            }
            Part::Variable(variable) => match variable {
                Variable::Scheme => text.push_str(exchange.scheme()),
                Variable::Host if exchange.host.contains(':') => text.extend(["[", exchange.host, "]"]),
                Variable::Host => text.push_str(exchange.host),
                Variable::HttpHost => text.push_str(exchange.authority),
                Variable::RequestUri => text.push_str(exchange.request_uri()),
                Variable::EscapedRequestUri => {
                    text.extend(percent_encode(exchange.request_uri().as_bytes(), VALUE_ESCAPES))
                }
                Variable::Uri => text.extend(percent_encode(exchange.path, escapes)),
                Variable::Args => text.push_str(exchange.uri.query().unwrap_or_default()),
                Variable::IsArgs => text.extend(exchange.uri.query().map(|_| '?')),
                Variable::RemoteAddr => text.push_str(&exchange.connection.peer.address.to_string()),
                Variable::RequestMethod => text.push_str(exchange.head.method.as_str()),
            },
        }
    }
    text
}
