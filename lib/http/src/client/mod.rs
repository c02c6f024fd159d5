//! The builder of every HTTP client: proxies, CAs and timeouts. It builds blocking clients on ureq and asynchronous ones on
//! hyper, which choose and use a proxy with the same code.

mod blocking;
mod pooled;
mod proxy;
mod selection;
#[cfg(test)]
mod tests;

pub use pooled::{Client, RequestError};
pub use proxy::{ProxyError, basic_authorization};
pub use selection::Proxies;

use crate::tls::{ServerVerifier, client_config};
use http::Uri;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of a response an error quotes.
const EXCERPT_CHARACTERS: usize = 300;

/// The settings of an HTTP client. The client follows no redirects unless told to, and an error status is a response.
#[derive(Clone, Debug)]
pub struct ClientBuilder {
    proxies: Proxies,
    /// `None` trusts the system's CAs.
    tls: Option<Arc<ClientConfig>>,
    private_cas: Vec<CertificateDer<'static>>,
    /// Trusts the system's CAs and `private_cas`. Reading them is slow, and many clients never need them.
    system_tls: OnceLock<Arc<ClientConfig>>,
    server_name: Option<ServerName<'static>>,
    connect_timeout: Duration,
    always_tunnels: bool,
}

impl ClientBuilder {
    /// A client that uses these proxies.
    pub fn new(proxies: Proxies) -> Self {
        Self {
            proxies,
            tls: None,
            private_cas: Vec::new(),
            system_tls: OnceLock::new(),
            server_name: None,
            connect_timeout: CONNECT_TIMEOUT,
            always_tunnels: false,
        }
    }

    /// A client for servers outside the cluster. It uses the proxies in the environment.
    pub fn external() -> Self {
        Self::new(Proxies::from_environment())
    }

    /// A client for hosts, Services and pods, which a proxy could not reach.
    pub fn direct() -> Self {
        Self::new(Proxies::default())
    }

    /// Trusts only the CAs and self-signed certificates in `pem`.
    pub fn trusting(self, pem: &[u8]) -> io::Result<Self> {
        let private_cas: Vec<CertificateDer> = CertificateDer::pem_slice_iter(pem).flatten().collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(private_cas.iter().cloned());
        let verifier = ServerVerifier::trusting(private_cas.clone(), roots)
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "it has no certificate in PEM format"))?;
        Ok(Self { private_cas, ..self }.tls(client_config(verifier, None)))
    }

    /// Uses this configuration for servers. It does not apply to an `https://` proxy.
    pub fn tls(self, config: impl Into<Arc<ClientConfig>>) -> Self {
        Self { tls: Some(config.into()), ..self }
    }

    /// Expects this name in a server's certificate, instead of the URL's host.
    pub fn server_name(self, name: &str) -> io::Result<Self> {
        Ok(Self { server_name: Some(server_name(name)?), ..self })
    }

    /// Limits the time to reach a server, directly or through a proxy.
    pub fn connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    /// Asks a proxy for a tunnel even to an `http://` URL, so that the connection can be upgraded.
    pub fn always_tunnel(self) -> Self {
        Self { always_tunnels: true, ..self }
    }

    fn system_tls(&self) -> Arc<ClientConfig> {
        let read = || Arc::new(client_config(ServerVerifier::system_and(self.private_cas.clone()), None));
        self.system_tls.get_or_init(read).clone()
    }

    fn server_tls(&self, url: &Uri) -> io::Result<(Arc<ClientConfig>, ServerName<'static>)> {
        let name = self.server_name.clone().map_or_else(|| server_name(host(url)), Ok)?;
        Ok((self.tls.clone().unwrap_or_else(|| self.system_tls()), name))
    }

    /// The proxy that gets the request itself. By default, Squid refuses tunnels to ports other than 443.
    fn forwarder(&self, url: &Uri) -> Option<&proxy::Proxy> {
        let proxy = self.proxies.select(url).ok().flatten()?;
        (!is_https(url) && !proxy.is_socks() && !self.always_tunnels).then_some(proxy)
    }
}

/// How long a blocking client waits.
#[derive(Clone, Copy, Debug)]
pub enum Timeout {
    /// For a whole request, including the response's body.
    Request(Duration),
    /// For each read and write, so that a transfer can have any size.
    Silence(Duration),
}

/// The redirects that a blocking client follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redirects {
    /// None. A redirect would turn a POST into a GET, whose success would hide that nothing was delivered.
    Never,
    /// All of them.
    Follow,
    /// Those to `https://` URLs. The first URL must be one too.
    HttpsOnly,
}

/// The idle connections of an asynchronous client.
#[derive(Clone, Copy, Debug)]
pub struct Idle {
    /// How many are kept for each server.
    pub limit: usize,
    /// How long they are kept.
    pub timeout: Duration,
}

impl Default for Idle {
    fn default() -> Self {
        Self { limit: 32, timeout: Duration::from_secs(90) }
    }
}

/// The start of a server's text, on one line and without control characters.
pub fn excerpt(text: &str) -> String {
    let words = text.split(|character: char| character.is_control() || character.is_whitespace());
    let spaced = words.filter(|word| !word.is_empty()).flat_map(|word| [" ", word]).skip(1);
    spaced.flat_map(str::chars).take(EXCERPT_CHARACTERS).collect()
}

/// An error status, followed by the reason that the server gives in the body.
pub fn status_with_reason(status: http::StatusCode, body: &[u8]) -> String {
    let reason = excerpt(&String::from_utf8_lossy(body));
    if reason.is_empty() { status.to_string() } else { format!("{status}: {reason}") }
}

fn is_https(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

/// Without the brackets of an IPv6 address.
fn host(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

fn port(url: &Uri) -> u16 {
    url.port_u16().unwrap_or(match url.scheme_str() {
        Some("https") => 443,
        Some("socks5" | "socks5h") => 1080,
        _ => 80,
    })
}

fn host_and_port(url: &Uri) -> String {
    format!("{}:{}", url.host().unwrap_or_default(), port(url))
}

/// The address of `url` in the form that TCP connectors take.
fn tcp_url(url: &Uri) -> io::Result<Uri> {
    format!("http://{}", host_and_port(url)).parse().map_err(io::Error::other)
}

fn server_name(name: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(name.to_owned()).map_err(io::Error::other)
}
