//! The URLs of HTTP probes and hooks, escaped and resolved as by Go's `net/url`. A browser's rules differ: they remove
//! dot segments from every path, and treat a backslash as a slash.

use super::authority;
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use std::fmt;

/// What is escaped in a path.
const PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');
/// A path with only these other characters counts as escaped already.
const TOLERATED: &[u8] = b"-_.~$&+,/:;=@!'()*[]%";
/// What is escaped in a query. Go sends these as they are, but hyper refuses them.
const QUERY: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>');

/// Where a request goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Url {
    pub tls: bool,
    pub host: String,
    pub port: u16,
    /// Escaped, with a leading slash.
    path: String,
    /// Escaped, with its question mark; empty if there is none.
    query: String,
}

/// A redirect cannot be followed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RedirectError {
    #[error("failed to parse Location header {0:?}")]
    Invalid(String),
    #[error("unsupported protocol scheme {0:?}")]
    Scheme(String),
}

/// A URL or a relative reference, without its fragment.
struct Reference<'a> {
    scheme: Option<&'a str>,
    authority: Option<&'a str>,
    path: String,
    query: String,
}

impl<'a> Reference<'a> {
    fn split(text: &'a str) -> Option<Self> {
        let text = text.split('#').next().filter(|text| !text.contains(|c: char| c.is_ascii_control()))?;
        let (rest, query) = text.split_at(text.find('?').unwrap_or(text.len()));
        let is_scheme = |name: &str| {
            name.starts_with(|c: char| c.is_ascii_alphabetic())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
        };
        let (scheme, rest) = match rest.split_once(':') {
            Some((scheme, rest)) if is_scheme(scheme) && rest.starts_with('/') => (Some(scheme), rest),
            Some((first, _)) if !first.contains('/') => return None,
            _ => (None, rest),
        };
        let (authority, path) = match rest.strip_prefix("//").filter(|_| scheme.is_some() || !rest.starts_with("///")) {
            Some(rest) => {
                let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                (Some(authority), path)
            }
            None => (None, rest),
        };
        Some(Self {
            scheme,
            authority,
            path: escaped(path)?,
            query: percent_encode(query.as_bytes(), QUERY).to_string(),
        })
    }
}

/// `None` if a percent sign starts no escape.
fn escaped(path: &str) -> Option<String> {
    let is_escape = |rest: &str| rest.as_bytes().get(..2).is_some_and(|two| two.iter().all(u8::is_ascii_hexdigit));
    if !path.split('%').skip(1).all(is_escape) {
        return None;
    }
    if path.bytes().all(|byte| byte.is_ascii_alphanumeric() || TOLERATED.contains(&byte)) {
        return Some(path.to_owned());
    }
    Some(percent_encode(&percent_decode_str(path).collect::<Vec<u8>>(), PATH).to_string())
}

/// Resolves `.` and `..` in an absolute path.
fn without_dots(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1)),
            name => segments.push(name),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

impl Url {
    /// The URL for the `path` of an action. A scheme or host in it is ignored, and text that is no URL is all path.
    pub fn new(tls: bool, host: String, port: u16, path: &str) -> Self {
        let (path, query) = match Reference::split(path) {
            Some(reference) => (reference.path, reference.query),
            None => (percent_encode(path.as_bytes(), PATH).to_string(), String::new()),
        };
        Self { tls, host, port, path: if path.starts_with('/') { path } else { format!("/{path}") }, query }
    }

    /// The path and the query, for the request line.
    pub fn target(&self) -> String {
        format!("{}{}", self.path, self.query)
    }

    /// The target of a redirect, and whether `location` has a scheme; `None` if it is on another host.
    pub fn redirected(&self, location: &str) -> Result<Option<(Self, bool)>, RedirectError> {
        let invalid = || RedirectError::Invalid(location.to_owned());
        let Reference { scheme, authority, path, query } = Reference::split(location).ok_or_else(invalid)?;
        let scheme = scheme.map(str::to_ascii_lowercase);
        let mut next = Self { tls: scheme.as_ref().map_or(self.tls, |scheme| scheme == "https"), ..self.clone() };
        if scheme.is_some() || authority.is_some() {
            let address = authority.unwrap_or_default().rsplit('@').next().unwrap_or_default();
            let (host, port) = address.rsplit_once(':').filter(|_| !address.ends_with(']')).unwrap_or((address, ""));
            if host.trim_matches(['[', ']']) != self.host {
                return Ok(None);
            }
            let default = if next.tls { 443 } else { 80 };
            next.port = if port.is_empty() { default } else { port.parse().map_err(|_| invalid())? };
            (next.path, next.query) = (without_dots(&path), query);
        } else if !path.is_empty() || !query.is_empty() {
            let directory = self.path.rsplit_once('/').map_or("", |(directory, _)| directory);
            let path = match path.as_str() {
                "" => self.path.clone(),
                absolute if absolute.starts_with('/') => absolute.to_owned(),
                relative => format!("{directory}/{relative}"),
            };
            (next.path, next.query) = (without_dots(&path), query);
        }
        match scheme {
            Some(other) if other != "http" && other != "https" => Err(RedirectError::Scheme(other)),
            scheme => Ok(Some((next, scheme.is_some()))),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "https" } else { "http" };
        write!(out, "{scheme}://{}{}", authority(&self.host, self.port), self.target())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_escaped_as_by_the_kubelet() {
        for (path, expected) in [
            ("", "/"),
            ("x", "/x"),
            ("?x=1", "/?x=1"),
            ("/a#b", "/a"),
            ("/a/../b//c", "/a/../b//c"),
            ("//a/b", "/b"),
            ("http://localhost/u?x", "/u?x"),
            ("/%41/%2F/[x]*!", "/%41/%2F/[x]*!"),
            ("/a b/é/%41/%2F/\"{|\\*", "/a%20b/%C3%A9/A///%22%7B%7C%5C%2A"),
            ("/100%?x=1", "/100%25%3Fx=1"),
            ("/p?x=\"é\" <a>|{}`^\\", "/p?x=%22%C3%A9%22%20%3Ca%3E|{}`^\\"),
        ] {
            let target = Url::new(false, "h".to_owned(), 80, path).target();
            assert_eq!(target, expected);
            assert!(target.parse::<hyper::Uri>().is_ok(), "{target}");
        }
    }

    #[test]
    fn redirects_resolve_within_their_host() {
        let url = Url::new(false, "h".to_owned(), 81, "/d/e/start?a=/b");
        for (location, expected) in [
            ("missing", "http://h:81/d/e/missing"),
            ("./x/../y?q=1", "http://h:81/d/e/y?q=1"),
            ("..", "http://h:81/d/"),
            ("../../../z", "http://h:81/z"),
            ("?only=1", "http://h:81/d/e/start?only=1"),
            ("#top", "http://h:81/d/e/start?a=/b"),
            ("/a b/é#top", "http://h:81/a%20b/%C3%A9"),
            ("//h:82/n", "http://h:82/n"),
            ("HTTPS://user@h", "https://h:443/"),
            ("http://other/", "not followed"),
            ("//h@other/", "not followed"),
            ("ftp://h/", "unsupported protocol scheme \"ftp\""),
            ("/%zz", "failed to parse Location header \"/%zz\""),
        ] {
            let found = match url.redirected(location) {
                Ok(next) => next.map_or("not followed".to_owned(), |(next, _)| next.to_string()),
                Err(error) => error.to_string(),
            };
            assert_eq!(found, expected, "{location}");
        }
    }
}
