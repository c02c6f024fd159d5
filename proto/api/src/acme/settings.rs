//! The `acme-*` settings, as a host saves them and as the controller manager's flags.

use kubus_proto::selector::is_dns_subdomain;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

/// The default CA.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// In `acme-domain-owners`, stands for the first namespace that uses a name.
pub const ANY_NAMESPACE: &str = "*";
/// The default port of DNS servers.
pub const DNS_PORT: u16 = 53;

/// The settings as text, which [`Settings::check`] validates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(default)]
pub struct Settings {
    /// Contact address for the ACME CA; it turns automatic certificates on and accepts the CA's terms
    #[arg(long = "acme-email", value_name = "ADDRESS")]
    pub email: Option<String>,
    /// Directory URL of the ACME CA; the default is Let's Encrypt
    #[arg(long = "acme-directory", value_name = "URL")]
    pub directory: Option<String>,
    /// Reserve a domain and the names below it for the certificates of a namespace
    #[arg(long = "acme-domain-owners", value_name = "DOMAIN=NAMESPACE")]
    pub domain_owners: Vec<String>,
    /// DNS server that accepts RFC 2136 updates
    #[arg(long = "acme-dns-server", value_name = "IP[:PORT]")]
    pub dns_server: Option<String>,
    /// Code of the DNS provider whose API lego uses for DNS-01
    #[arg(long = "acme-dns-provider", value_name = "CODE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns_provider: Option<String>,
    /// A zone of that server or provider
    #[arg(long = "acme-dns-zones", value_name = "ZONE")]
    pub dns_zones: Vec<String>,
    /// DNS resolver for the checks before an order; the default is the host's
    #[arg(long = "acme-resolvers", value_name = "IP[:PORT]")]
    pub resolvers: Vec<String>,
    /// Whether to fetch a test challenge from each name before an order; the default is true
    #[arg(long = "acme-self-check", value_name = "BOOL")]
    pub self_check: Option<bool>,
}

/// Names the setting that is invalid.
#[derive(Debug, thiserror::Error)]
#[error("--acme-{field}: invalid value {value:?}: {requirement}")]
pub struct SettingsError {
    field: &'static str,
    value: String,
    requirement: &'static str,
}

fn require<'a>(
    field: &'static str,
    values: impl IntoIterator<Item = &'a String>,
    is_valid: &dyn Fn(&str) -> bool,
    requirement: &'static str,
) -> Result<(), SettingsError> {
    let invalid = values.into_iter().find(|value| !is_valid(value));
    invalid.map_or(Ok(()), |value| Err(SettingsError { field, value: value.clone(), requirement }))
}

impl Settings {
    /// The CA's directory URL, or the default.
    pub fn directory(&self) -> &str {
        self.directory.as_deref().unwrap_or(LETS_ENCRYPT)
    }

    /// Each domain with a namespace that owns it.
    pub fn owners(&self) -> impl Iterator<Item = (&str, &str)> {
        self.domain_owners.iter().filter_map(|entry| entry.split_once('='))
    }

    /// Checks each value, and that the settings for DNS-01 are complete.
    pub fn check(&self) -> Result<(), SettingsError> {
        const SERVER: &str = "expected an IP address with an optional port";
        let is_server = |text: &str| parse_server(text).is_some();
        require("email", &self.email, &is_email, "expected one address, such as admin@example.com")?;
        require("directory", &self.directory, &is_https_url, "expected an https:// URL")?;
        require(
            "domain-owners",
            &self.domain_owners,
            &is_owner,
            "expected DOMAIN=NAMESPACE, such as example.com=shop",
        )?;
        require("resolvers", &self.resolvers, &is_server, SERVER)?;
        require("dns-server", &self.dns_server, &is_server, SERVER)?;
        require("dns-server", &self.dns_server, &|_| !self.dns_zones.is_empty(), "it needs --acme-dns-zones")?;
        let provider = &self.dns_provider;
        require("dns-provider", provider, &is_provider, "expected a code from `lego dnshelp` other than manual")?;
        require("dns-provider", provider, &|_| !self.dns_zones.is_empty(), "it needs --acme-dns-zones")?;
        require("dns-provider", provider, &|_| self.dns_server.is_none(), "clear either it or --acme-dns-server")?;
        require("dns-zones", &self.dns_zones, &is_zone, "expected a lower-case name without a final dot")?;
        let is_writable = self.dns_server.is_some() || provider.is_some();
        require("dns-zones", &self.dns_zones, &|_| is_writable, "it needs --acme-dns-server or --acme-dns-provider")?;
        // Any domain may have a CNAME into the zone.
        let has_owner = |_: &str| !self.domain_owners.is_empty();
        require("dns-zones", &self.dns_zones, &has_owner, "no namespace may use it; name one in --acme-domain-owners")
    }

    /// The longest of the zones that contain `name`.
    pub fn zone_of(&self, name: &str) -> Option<&str> {
        self.dns_zones.iter().map(String::as_str).filter(|zone| is_within(name, zone)).max_by_key(|zone| zone.len())
    }

    /// The flags that parse to these settings.
    pub fn arguments(&self) -> Vec<String> {
        let self_check = self.self_check.map(|is_on| is_on.to_string());
        let flags: [(&str, &[String]); 8] = [
            ("email", self.email.as_slice()),
            ("directory", self.directory.as_slice()),
            ("domain-owners", &self.domain_owners),
            ("dns-server", self.dns_server.as_slice()),
            ("dns-provider", self.dns_provider.as_slice()),
            ("dns-zones", &self.dns_zones),
            ("resolvers", &self.resolvers),
            ("self-check", self_check.as_slice()),
        ];
        flags
            .iter()
            .flat_map(|(name, values)| values.iter().map(move |value| format!("--acme-{name}={value}")))
            .collect()
    }
}

fn is_email(text: &str) -> bool {
    let Some((user, domain)) = text.split_once('@') else { return false };
    // Other characters have a meaning in the `mailto:` URL that the CA gets.
    let is_plain = user.chars().all(|letter| letter.is_ascii_alphanumeric() || "._+-'".contains(letter));
    !user.is_empty() && is_plain && domain.contains('.') && is_dns_subdomain(&domain.to_ascii_lowercase())
}

fn is_https_url(text: &str) -> bool {
    let has_host = text.parse::<http::Uri>().is_ok_and(|uri| uri.host().is_some_and(|host| !host.is_empty()));
    has_host && text.starts_with("https://") && !text.contains(['@', '#'])
}

/// lego's `manual` waits for a person at a terminal.
fn is_provider(text: &str) -> bool {
    is_dns_subdomain(text) && text != "manual"
}

/// Unlike a host name, a zone may have underscores, as `_acme-challenge.example.com` does.
fn is_zone(text: &str) -> bool {
    is_dns_subdomain(&text.replace('_', "x"))
}

fn is_owner(text: &str) -> bool {
    let Some((domain, namespace)) = text.split_once('=') else { return false };
    is_dns_subdomain(domain) && (namespace == ANY_NAMESPACE || is_dns_subdomain(namespace) && !namespace.contains('.'))
}

/// Parses the address of a DNS server.
pub fn parse_server(text: &str) -> Option<SocketAddr> {
    let without_port = text.parse::<IpAddr>().map(|address| SocketAddr::new(address, DNS_PORT));
    without_port.or_else(|_| text.parse()).ok().filter(|server| server.port() != 0)
}

/// Whether `name` is `domain` or below it.
pub fn is_within(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, Command, FromArgMatches};

    fn parse(line: &str) -> Settings {
        let command = Settings::augment_args(Command::new("test").no_binary_name(true));
        Settings::from_arg_matches(&command.try_get_matches_from(line.split(' ')).expect(line)).expect(line)
    }

    #[test]
    fn settings_survive_as_flags() {
        let line = "--acme-email=a@b.test --acme-directory=https://ca.test/d --acme-domain-owners=a.test=shop \
            --acme-domain-owners=b.test=* --acme-dns-server=[2001:db8::1]:5353 --acme-dns-zones=a.test \
            --acme-dns-zones=_acme-challenge.b.test --acme-resolvers=192.0.2.1 --acme-self-check=false";
        parse(line).check().expect("valid");
        assert_eq!(parse(line).arguments().join(" "), line);
    }

    #[test]
    fn invalid_setting_is_named() {
        for line in [
            "--acme-email=admin",
            "--acme-email=a@b.test,c@d.test",
            "--acme-directory=http://ca.test",
            "--acme-domain-owners=a.test",
            "--acme-domain-owners=*.a.test=shop",
            "--acme-resolvers=ns.test",
            "--acme-dns-server=192.0.2.1",
            "--acme-dns-zones=a.test --acme-domain-owners=a.test=shop",
            "--acme-dns-zones=a.test --acme-dns-server=192.0.2.1",
            "--acme-dns-provider=ovh",
            "--acme-dns-provider=manual --acme-dns-zones=a.test",
            "--acme-dns-provider=ovh --acme-dns-zones=a.test --acme-dns-server=192.0.2.1",
        ] {
            let error = parse(line).check().expect_err(line).to_string();
            assert_eq!(error.split(':').next(), line.split('=').next());
        }
    }
}
