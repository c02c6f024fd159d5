//! The request filter of `kubus proxy`, which keeps web pages in a local browser from using the proxy.

use crate::error::{CliError, Result};
use clap::Args;
use http::Uri;
use kubus_proto::path::decode;
use regex::Regex;

/// Flags of the request filter.
#[derive(Args, Clone, Debug)]
pub(super) struct FilterArgs {
    /// Regular expressions for the Host headers to accept
    #[arg(long, value_name = "REGEX,...", default_value = r"^localhost$,^127\.0\.0\.1$,^\[::1\]$")]
    accept_hosts: String,
    /// Regular expressions for the paths to accept
    #[arg(long, value_name = "REGEX,...", default_value = "^.*")]
    accept_paths: String,
    /// Regular expressions for the paths to reject; overrides --accept-paths
    #[arg(long, value_name = "REGEX,...", default_value = "^/api/.*/pods/.*/exec,^/api/.*/pods/.*/attach")]
    reject_paths: String,
    /// Regular expressions for the HTTP methods to reject, e.g. POST,PUT,PATCH
    #[arg(long, value_name = "REGEX,...", default_value = "^$")]
    reject_methods: String,
    /// Turn off request filtering. Any web page that you open can then use the proxy
    #[arg(long)]
    disable_filter: bool,
}

/// Judges requests.
#[derive(Clone, Debug)]
pub(super) struct Filter {
    accept_hosts: Vec<Regex>,
    accept_paths: Vec<Regex>,
    reject_paths: Vec<Regex>,
    reject_methods: Vec<Regex>,
}

fn expressions(list: &str) -> Result<Vec<Regex>> {
    let wrong =
        |text: &str, error: &regex::Error| CliError::message(format!("invalid regular expression {text:?}: {error}"));
    list.split(',').map(|text| Regex::new(text).map_err(|error| wrong(text, &error))).collect()
}

fn any(expressions: &[Regex], text: &str) -> bool {
    expressions.iter().any(|expression| expression.is_match(text))
}

impl Filter {
    /// Reads the flags; `None` with `--disable-filter`.
    pub fn new(args: &FilterArgs) -> Result<Option<Self>> {
        if args.disable_filter {
            return Ok(None);
        }
        Ok(Some(Self {
            accept_hosts: expressions(&args.accept_hosts)?,
            accept_paths: expressions(&args.accept_paths)?,
            reject_paths: expressions(&args.reject_paths)?,
            reject_methods: expressions(&args.reject_methods)?,
        }))
    }

    /// Whether a request passes. `host` may have a port.
    pub fn accepts(&self, method: &str, path: &str, host: &str) -> bool {
        // Match the decoded path, as the gateway does: `%65xec` is `exec`.
        let path = &decode(path);
        !any(&self.reject_paths, path)
            && !any(&self.reject_methods, method)
            && any(&self.accept_paths, path)
            && any(&self.accept_hosts, without_port(host))
    }

    /// Whether a page from `origin` may open a WebSocket. Browsers do not apply the same-origin policy to WebSockets.
    pub fn accepts_origin(&self, origin: &str) -> bool {
        any(&self.accept_hosts, without_port(origin.split_once("://").map_or(origin, |(_, host)| host)))
    }
}

fn without_port(host: &str) -> &str {
    // The text after the last colon is a port, unless the colon belongs to an IPv6 address.
    match host.rsplit_once(':') {
        Some((head, port)) if port.bytes().all(|b| b.is_ascii_digit()) && !head.ends_with(':') => head,
        _ => host,
    }
}

/// The path that the API is served under.
#[derive(Clone, Debug)]
pub(super) struct Prefix(String);

impl Prefix {
    /// `/custom/`, `/custom` or `/`.
    pub fn new(text: &str) -> Self {
        Self(format!("/{}", text.trim_matches('/')))
    }

    /// The rest of a path after the prefix; `None` if it does not match.
    pub fn rest<'a>(&self, path: &'a str) -> Option<&'a str> {
        if self.0 == "/" {
            return Some(path);
        }
        path.strip_prefix(self.0.as_str()).filter(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Whether this prefix is longer than `other`. If a path matches both, the longer one wins.
    pub fn is_longer_than(&self, other: &Self) -> bool {
        self.0.len() > other.0.len()
    }

    /// Strips the prefix from a URI; `None` if it does not match. `/api` is part of the API's own paths and is kept.
    pub fn strip(&self, uri: &Uri) -> Option<Uri> {
        if self.0 == "/" {
            return Some(uri.clone());
        }
        let rest = self.rest(uri.path_and_query()?.as_str())?;
        if self.0.starts_with("/api") { Some(uri.clone()) } else { rest.parse().ok() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grammar::{self, Grammar, Operation};
    use clap::FromArgMatches;

    fn filter(flags: &str) -> Filter {
        let line = format!("kubus proxy {flags}");
        let matches = grammar::command().try_get_matches_from(line.split_whitespace()).expect(flags);
        let Operation::Proxy(args) = Grammar::from_arg_matches(&matches).expect(flags).command else {
            panic!("{flags}")
        };
        Filter::new(&args.filter).expect(flags).expect("a filter")
    }

    #[test]
    fn only_this_machine_and_no_shells() {
        for (flags, method, path, host, passes) in [
            ("", "GET", "/api/v1/pods", "127.0.0.1:8001", true),
            ("", "GET", "/api/v1/pods", "localhost", true),
            ("", "GET", "/api/v1/pods", "[::1]:8001", true),
            ("", "GET", "/api/v1/pods", "evil.example:8001", false),
            ("", "GET", "/api/v1/pods", "", false),
            ("", "POST", "/api/v1/namespaces/a/pods/b/exec", "localhost", false),
            ("", "POST", "/api/v1/namespaces/a/pods/b/%65xec", "localhost", false),
            ("--reject-paths=/kube-system/", "GET", "/api/v1/namespaces/kube%2Dsystem/secrets", "localhost", false),
            ("--reject-methods=POST,PUT", "POST", "/api", "localhost", false),
            ("--accept-paths=^/api/v1/nodes", "GET", "/api/v1/pods", "localhost", false),
            ("--accept-hosts=.*", "GET", "/", "evil.example", true),
        ] {
            assert_eq!(filter(flags).accepts(method, path, host), passes, "{flags} {method} {path} {host}");
        }
        assert!(expressions("a,(").is_err());
        for (origin, passes) in [
            ("http://localhost:8001", true),
            ("http://[::1]:8001", true),
            ("https://evil.example", false),
            ("http://evil.example:8001", false),
            ("null", false),
        ] {
            assert_eq!(filter("").accepts_origin(origin), passes, "{origin}");
        }
    }

    #[test]
    fn the_api_moves_below_a_prefix() {
        for (prefix, path, expected) in [
            ("/", "/api/v1/pods?watch=1", Some("/api/v1/pods?watch=1")),
            ("/custom/", "/custom/api/v1/pods?limit=1", Some("/api/v1/pods?limit=1")),
            ("custom", "/custom/", Some("/")),
            ("/custom", "/api", None),
            ("/custom", "/customs/api", None),
            ("/api/", "/api/v1", Some("/api/v1")),
            ("/api/", "/api", Some("/api")),
            ("/api/", "/apis/apps", None),
        ] {
            let found = Prefix::new(prefix).strip(&path.parse().expect(path));
            assert_eq!(found.map(|uri| uri.to_string()).as_deref(), expected, "{prefix} {path}");
        }
    }
}
