//! Compiles the filters and timeouts of a route's rule. The errors say what is unsupported. Pure.

use super::Endpoint;
use super::types::{self, Filter, HeaderModifier, PathModifier, Timeouts, UrlModifier, ValueMatch};
use crate::filters::header_edits::HeaderEdits;
use crate::filters::url::{Location, PathEdit, Redirect, Rewrite};
use crate::filters::{Filters, Retry};
use crate::path::{normalize, without_trailing_slashes};
use http::{HeaderName, HeaderValue, StatusCode, header};
use std::sync::Arc;
use std::time::Duration;

/// Headers that delimit messages. A route that changed them could put requests on other routes' connections.
const FRAMING: [HeaderName; 4] =
    [header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::CONNECTION, header::UPGRADE];

pub const MIRROR: &str = "RequestMirror";
/// The retries of a request unless its rule says, and the most that a rule may ask for.
const DEFAULT_RETRIES: i64 = 2;
const RETRIES_LIMIT: u32 = 10;
const DEFAULT_BACKOFF: Duration = Duration::from_millis(25);

/// `prefix` is the rule's path, if it has a single match and that is a `PathPrefix`.
pub fn compile(specs: &[Filter], prefix: Option<&str>, endpoint: &Endpoint) -> Result<Filters, String> {
    let mut filters = Filters::default();
    for (position, spec) in specs.iter().enumerate() {
        if spec.kind != MIRROR && specs[..position].iter().any(|earlier| earlier.kind == spec.kind) {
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
            "CORS" => filters.cors_policy = Some(Arc::new(spec.cors.clone())),
            // It needs its backend resolved.
            MIRROR => {}
            other => return Err(format!("the filter {other} is not supported")),
        }
    }
    Ok(filters)
}

/// Sets the timeouts and retries. Without retries, both timeouts cover the same time.
pub fn add_timing(filters: &mut Filters, rule: &types::Rule) -> Result<(), String> {
    let Timeouts { request, backend_request } = &rule.timeouts;
    let [request, attempt] = [duration(request)?, duration(backend_request)?].map(|it| it.filter(|it| !it.is_zero()));
    let Some(retry) = &rule.retry else {
        filters.timeout = request.into_iter().chain(attempt).min();
        return Ok(());
    };
    let attempts = u32::try_from(retry.attempts.unwrap_or(DEFAULT_RETRIES)).ok().filter(|it| *it <= RETRIES_LIMIT);
    let attempts = attempts.ok_or_else(|| format!("retry.attempts must be between 0 and {RETRIES_LIMIT}"))?;
    let backoff = duration(&retry.backoff)?.unwrap_or(DEFAULT_BACKOFF);
    filters.timeout = request;
    filters.retry = Some(Retry { codes: retry.codes.clone(), attempts, backoff, attempt_timeout: attempt });
    Ok(())
}

fn duration(text: &Option<String>) -> Result<Option<Duration>, String> {
    let Some(text) = text else { return Ok(None) };
    #[allow(clippy::disallowed_methods, reason = "a format of Kubernetes")]
    let nanoseconds = kubus_proto::duration::parse(text).and_then(|nanoseconds| u64::try_from(nanoseconds).ok());
    Ok(Some(Duration::from_nanos(nanoseconds.ok_or_else(|| format!("{text:?} is not a duration"))?)))
}

/// The share of the requests that a mirror gets.
pub fn fraction(mirror: &types::Mirror) -> Result<(u32, u32), String> {
    let of_fraction = mirror.fraction.as_ref().map(|it| (it.numerator, it.denominator.unwrap_or(100)));
    let (numerator, denominator) = of_fraction.unwrap_or((mirror.percent.unwrap_or(100), 100));
    let is_valid = numerator <= denominator && denominator > 0;
    is_valid.then_some((numerator, denominator)).ok_or_else(|| "a mirror's share must be at most 100%".to_owned())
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
