//! Selects the proxy for a URL, as Go does. No I/O.
//! <https://pkg.go.dev/golang.org/x/net/http/httpproxy>

use super::proxy::{Proxy, ProxyError};
use super::{host, is_https, port};
use http::Uri;
use ipnet::IpNet;
use std::net::IpAddr;

/// The proxies of a client; none by default.
#[derive(Clone, Debug, Default)]
pub struct Proxies {
    // The variables are for the whole host, so an invalid one fails only the requests that it applies to.
    http: Option<Result<Proxy, ProxyError>>,
    https: Option<Result<Proxy, ProxyError>>,
    /// `NO_PROXY` in lower case. With `None`, not even loopback is exempt.
    exemptions: Option<String>,
}

impl Proxies {
    pub(super) fn from_environment() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Reads `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY`, or else their lower-case forms.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let value = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
        let either_case = |name: &str| value(name).or_else(|| value(&name.to_lowercase()));
        let proxy = |name: &'static str| either_case(name).map(|url| Proxy::parse(name, &url));
        Self {
            http: proxy("HTTP_PROXY").or_else(|| proxy("ALL_PROXY")),
            https: proxy("HTTPS_PROXY").or_else(|| proxy("ALL_PROXY")),
            exemptions: Some(either_case("NO_PROXY").unwrap_or_default().to_ascii_lowercase()),
        }
    }

    /// One proxy for all requests. An error names the `setting` that has its URL.
    pub fn only(setting: &'static str, url: &str) -> Result<Self, ProxyError> {
        let proxy = Proxy::parse(setting, url)?;
        Ok(Self { http: Some(Ok(proxy.clone())), https: Some(Ok(proxy)), exemptions: None })
    }

    pub(super) fn select(&self, url: &Uri) -> Result<Option<&Proxy>, ProxyError> {
        let proxy = if is_https(url) { &self.https } else { &self.http };
        let proxy = proxy.as_ref().filter(|_| !self.is_exempt(url));
        proxy.map(|proxy| proxy.as_ref().map_err(Clone::clone)).transpose()
    }

    fn is_exempt(&self, url: &Uri) -> bool {
        let Some(rules) = &self.exemptions else { return false };
        let host = host(url).to_ascii_lowercase();
        host == "localhost"
            || address(&host).is_some_and(|address| address.is_loopback())
            || rules.split(',').any(|rule| exempts(rule.trim(), &host, port(url)))
    }
}

fn address(text: &str) -> Option<IpAddr> {
    text.trim_matches(['[', ']']).parse().ok().map(|address: IpAddr| address.to_canonical())
}

fn exempts(rule: &str, host: &str, port: u16) -> bool {
    let host_address = address(host);
    if let Ok(network) = rule.parse::<IpNet>() {
        return host_address.is_some_and(|address| network.contains(&address));
    }
    // The last group of an IPv6 address is not a port.
    let rule = rule.strip_suffix(&format!(":{port}")).filter(|_| address(rule).is_none()).unwrap_or(rule);
    if let Some(address) = address(rule) {
        return host_address == Some(address);
    }
    // Of these patterns, Go knows only `*` and `*.domain`. Release 0.4.0 also accepts `*name`, `10.*` and `10.`.
    if let Some(suffix) = rule.strip_prefix('*') {
        return host.ends_with(suffix);
    }
    if let Some(prefix) = rule.strip_suffix('*') {
        return host.starts_with(prefix);
    }
    if host_address.is_some() {
        return rule.ends_with('.') && host.starts_with(rule);
    }
    let is_whole_labels = |rest: &str| rest.is_empty() || rest.ends_with('.') || rule.starts_with('.');
    !rule.is_empty() && host.strip_suffix(rule).is_some_and(is_whole_labels)
}
