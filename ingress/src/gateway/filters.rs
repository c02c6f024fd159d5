//! Compiles the filters and timeouts of a route's rule. The errors say what is unsupported. Pure.

use super::Endpoint;
use super::types::{Filter, HeaderModifier, PathModifier, Timeouts, UrlModifier, ValueMatch};
use crate::filters::Filters;
use crate::filters::header_edits::HeaderEdits;
use crate::filters::url::{Location, PathEdit, Redirect, Rewrite};
use crate::path::{normalize, without_trailing_slashes};
use http::{HeaderName, HeaderValue, StatusCode, header};
use std::sync::Arc;
use std::time::Duration;

/// Headers that delimit messages. A route that changed them could put requests on other routes' connections.
const FRAMING: [HeaderName; 4] =
    [header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::CONNECTION, header::UPGRADE];

/// `prefix` is the rule's path, if it has a single match and that is a `PathPrefix`.
pub fn compile(specs: &[Filter], prefix: Option<&str>, endpoint: &Endpoint) -> Result<Filters, String> {
    let mut filters = Filters::default();
    for (position, spec) in specs.iter().enumerate() {
        if specs[..position].iter().any(|earlier| earlier.kind == spec.kind) {
            return Err(format!("the filter {} is repeated", spec.kind));
        }
        match spec.kind.as_str() {
            "RequestHeaderModifier" => filters.request_edits = Some(header_edits(&spec.request_header_modifier)?),
            "ResponseHeaderModifier" => filters.response_edits = Some(header_edits(&spec.response_header_modifier)?),
            "RequestRedirect" => filters.redirect = Some(redirect(&spec.request_redirect, prefix, endpoint)?),
            "URLRewrite" => {
                filters.host = spec.url_rewrite.hostname.as_deref().map(header_value).transpose()?;
                filters.rewrite = path_edit(spec.url_rewrite.path.as_ref(), prefix)?.map(Rewrite::Path);
            }
            other => return Err(format!("the filter {other} is not supported")),
        }
    }
    Ok(filters)
}

/// The shorter of the two timeouts. They cover the same time, because a request is not retried after a timeout.
pub fn timeout(timeouts: &Timeouts) -> Result<Option<Duration>, String> {
    let mut all = Vec::new();
    for text in [&timeouts.request, &timeouts.backend_request].into_iter().flatten() {
        let nanoseconds = kubus_proto::duration::parse(text).and_then(|nanoseconds| u64::try_from(nanoseconds).ok());
        all.push(Duration::from_nanos(nanoseconds.ok_or_else(|| format!("the timeout {text:?} is not a duration"))?));
    }
    Ok(all.into_iter().filter(|timeout| !timeout.is_zero()).min())
}

fn header_value(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_str(text).map_err(|_| format!("{text:?} is not a header value"))
}

fn header_edits(spec: &HeaderModifier) -> Result<Arc<HeaderEdits>, String> {
    let name = |text: &String| {
        let name = HeaderName::try_from(text).ok().filter(|name| !FRAMING.contains(name));
        name.ok_or_else(|| format!("the header {text:?} cannot be modified"))
    };
    let pairs = |all: &[ValueMatch]| -> Result<Vec<_>, String> {
        all.iter().map(|one| Ok((name(&one.name)?, header_value(&one.value)?))).collect()
    };
    let remove = spec.remove.iter().map(name).collect::<Result<_, _>>()?;
    Ok(Arc::new(HeaderEdits { set: pairs(&spec.set)?, add: pairs(&spec.add)?, remove }))
}

fn redirect(spec: &UrlModifier, prefix: Option<&str>, endpoint: &Endpoint) -> Result<Redirect, String> {
    let status = StatusCode::from_u16(spec.status_code.unwrap_or(302)).ok().filter(StatusCode::is_redirection);
    let is_tls = match spec.scheme.as_deref() {
        None => None,
        Some(scheme @ ("http" | "https")) => Some(scheme == "https"),
        Some(other) => return Err(format!("the scheme {other:?} is not supported")),
    };
    let port = spec.port.or(is_tls.map(|is_tls| if is_tls { 443 } else { 80 }));
    // A redirect to the same host must reach the controller's own port.
    let port = port
        .map(|port| if spec.hostname.is_none() { endpoint.port(is_tls.unwrap_or(port == 443), port) } else { port });
    let location =
        Location::Url { is_tls, host: spec.hostname.clone(), port, path: path_edit(spec.path.as_ref(), prefix)? };
    Ok(Redirect { status: status.ok_or("the status code is not a redirect")?, location })
}

fn path_edit(spec: Option<&PathModifier>, prefix: Option<&str>) -> Result<Option<PathEdit>, String> {
    let Some(spec) = spec else { return Ok(None) };
    let checked = |text: &String| {
        let is_path = text.is_empty() || text.starts_with('/');
        let is_valid = is_path && text.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#".contains(&byte));
        is_valid.then(|| text.clone()).ok_or_else(|| format!("{text:?} is not a path"))
    };
    Ok(Some(match (&spec.replace_full_path, &spec.replace_prefix_match, prefix) {
        (Some(path), None, _) => PathEdit::Full(checked(path)?),
        (None, Some(new), Some(old)) => {
            PathEdit::Prefix { old: without_trailing_slashes(&normalize(old)).to_vec(), new: checked(new)? }
        }
        _ => {
            return Err(
                "a path needs replaceFullPath, or replacePrefixMatch and exactly one PathPrefix match".to_owned()
            );
        }
    }))
}
