//! Finds host names in a container's settings and errors.

use super::settings::{Setting, Settings};
use crate::text::{has_any, has_word, without_login, word_after};
use kubus_proto::selector::is_dns_label;
use std::net::Ipv4Addr;

/// Applications go on without the servers to which they send traces, metrics and error reports.
const TELEMETRY: &str = "otel|otlp|telemetry|jaeger|zipkin|tracing|traces|spans|statsd|sentry|datadog|pushgateway";
/// Commands whose first argument, after flags and their numbers, is a host name.
const BEFORE_HOST: [&str; 6] = ["nslookup", "nc", "netcat", "ping", "dig", "telnet"];
/// Endings of the names of variables that hold a host name.
const HOST_VARIABLES: [&str; 4] = ["_HOST", "_HOSTNAME", "_ADDR", "_ADDRESS"];
/// URL schemes without a host.
const LOCAL_SCHEMES: [&str; 6] = ["file", "unix", "sqlite", "s3", "gs", "classpath"];
/// How clients report that a name does not resolve, and what they print before the name.
pub const UNRESOLVED: &str = "bad address|no such host|enotfound|eai_again|resolve host|can't resolve|cannot resolve|nxdomain|\
    unknownhost|unknown host|translate host|host not found|service not known|name resolution|getaddrinfo|server host|\
    does not resolve|failed to resolve|server misbehaving";
const BEFORE_UNRESOLVED: &str = "bad address | lookup |enotfound |eai_again |resolve host: |resolve host |resolve |can't find |\
    unknownhostexception: |unknown host |host name |in upstream |server host |host=|getaddrinfo for |connecting to ";
/// Words that follow those and are no names.
const NO_HOSTS: [&str; 11] =
    ["failed", "for", "of", "the", "to", "error", "host", "hostname", "name", "address", "localhost"];
/// How clients report that they cannot connect.
pub const UNREACHED: &str =
    "refused|timed out|timeout|etimedout|unreachable|no route|t connect|to connect|t reach|connection failed";

/// A word that may name a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host<'a> {
    pub service: &'a str,
    pub namespace: Option<&'a str>,
    pub port: Option<u16>,
    /// Whether it can mean nothing else, so that a missing Service is an error.
    pub is_certain: bool,
}

pub fn is_network_error(error: &str) -> bool {
    // `invalid timeout` is about a setting.
    has_any(error, UNRESOLVED) || has_any(error, UNREACHED) && !has_any(error, "invalid|_timeout|duration")
}

pub fn is_telemetry(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    // `hotel` is no sign.
    text.split(|c: char| !c.is_ascii_alphabetic())
        .any(|word| word == "opentelemetry" || TELEMETRY.split('|').any(|sign| word == sign))
}

pub fn address_in(error: &str) -> Option<Ipv4Addr> {
    words_of(error).flat_map(|word| word.split([':', '/'])).find_map(|word| word.parse().ok())
}

/// Whether an error says which server it is about.
pub fn has_address(settings: &Settings, error: &str) -> bool {
    address_in(error).is_some() || has_any(error, "://|localhost") || unresolved_name(settings, error).is_some()
}

/// A file may define names of its own, as nginx's `upstream` does, so its hosts are not certain.
pub fn in_file<'a>(file: &Setting<'a>) -> Vec<Host<'a>> {
    let hosts = hosts_in(file.text().lines().map(without_login).flat_map(words_of), false);
    hosts.into_iter().map(|host| Host { is_certain: false, ..host }).collect()
}

/// Whether a name stands in a host's place in a setting that is no Secret.
pub fn is_public(settings: &Settings, wanted: &Host) -> bool {
    let mut hosts = hosts_in(settings.commands().flat_map(shell_words), false);
    hosts.extend(
        settings
            .variables
            .iter()
            .filter(|variable| !variable.is_secret())
            .flat_map(|variable| in_variable(settings, variable)),
    );
    hosts.extend(settings.files().filter(|file| !file.is_secret()).flat_map(in_file));
    hosts.iter().any(|host| host.service == wanted.service && host.namespace == wanted.namespace)
}

/// The host name that an error says does not resolve.
pub fn unresolved_name<'a>(settings: &Settings, error: &'a str) -> Option<&'a str> {
    if !has_any(error, UNRESOLVED) {
        return None;
    }
    let name_in = |word: &'a str| {
        let name = word.rsplit("://").next()?.rsplit('@').next()?.split([':', '/']).next()?.trim_end_matches('.');
        let is_name = name.starts_with(|c: char| c.is_ascii_lowercase()) && name.split('.').all(is_dns_label);
        (is_name && !NO_HOSTS.contains(&name)).then_some(name)
    };
    let lower_case = error.to_ascii_lowercase();
    let after = |marker: &str| name_in(words_of(&error[lower_case.find(marker)? + marker.len()..]).next()?);
    let name = BEFORE_UNRESOLVED.split('|').find_map(after).or_else(|| {
        let hosts = configured(settings);
        let has_port =
            |name: &str| word_after(error, &format!("{name}:")).is_some_and(|rest| rest.parse::<u16>().is_ok());
        words_of(error).filter_map(name_in).find(|name| {
            hosts.iter().any(|host| name.split('.').next() == Some(host.service))
                || has_port(name) && settings.origin(name).is_some()
        })
    })?;
    // Some resolvers print the name with each search domain that they have tried.
    let is_configured =
        |name: &&str| settings.origin(name).is_some() || settings.words.iter().any(|word| has_word(word, name));
    let shorter = name.rmatch_indices('.').map(|(at, _)| &name[..at]).filter(|_| error.contains("NXDOMAIN"));
    Some(std::iter::once(name).chain(shorter).find(is_configured).unwrap_or(name))
}

/// The hosts in a container's command line and variables.
pub fn configured<'a>(settings: &Settings<'a>) -> Vec<Host<'a>> {
    let mut hosts = hosts_in(settings.commands().flat_map(shell_words), false);
    let variables = settings.variables.iter().filter(|variable| !variable.name.eq_ignore_ascii_case("no_proxy"));
    hosts.extend(variables.flat_map(|variable| in_variable(settings, variable)));
    hosts
}

fn in_variable<'a>(settings: &Settings<'a>, variable: &Setting<'a>) -> Vec<Host<'a>> {
    let text = without_login(variable.text());
    let stem = HOST_VARIABLES.iter().find_map(|end| variable.name.strip_suffix(end));
    let port = stem.and_then(|stem| settings.variable(&format!("{stem}_PORT"))?.value?.parse().ok());
    let mut hosts = hosts_in(words_of(text), stem.is_some());
    // `PGHOST` and `DB_SERVER` count only if such a Service exists.
    if hosts.is_empty() && has_any(&variable.name, "host|server|endpoint") && !variable.is_credential() {
        hosts.extend(host(text, true).map(|host| Host { is_certain: false, ..host }));
    }
    for host in &mut hosts {
        host.port = host.port.or(port);
        // To call that Service missing would print a part of the Secret.
        host.is_certain &= !variable.is_secret();
    }
    hosts
}

pub fn words_of(text: &str) -> impl Iterator<Item = &str> {
    text.split(is_separator).filter(|word| !word.is_empty())
}

/// The words of a command. One whose host depends on a variable becomes `$`.
fn shell_words(command: &str) -> impl Iterator<Item = &str> {
    let parts = command.split_whitespace().map(without_login);
    let words =
        parts.flat_map(|part| part.split(|c: char| c != '$' && is_separator(c))).filter(|word| !word.is_empty());
    words.map(|word| match word.split_once('$') {
        None => word,
        Some((start, _)) if start.rsplit("://").next().is_some_and(|host| host.contains(['.', ':', '/'])) => start,
        Some(_) => "$",
    })
}

fn is_separator(c: char) -> bool {
    c.is_whitespace() || "\"'`,;=()$|&<>\\".contains(c)
}

pub fn hosts_in<'a>(words: impl Iterator<Item = &'a str>, is_host_variable: bool) -> Vec<Host<'a>> {
    let mut is_expected = false;
    let mut follows_host = false;
    let mut hosts: Vec<Host> = Vec::new();
    for word in words {
        // As in `nc db 5432`.
        if let Some(last) = hosts.last_mut().filter(|_| follows_host) {
            last.port = last.port.or(word.parse().ok());
        }
        let found = host(word, is_host_variable || is_expected);
        follows_host = is_expected && found.is_some();
        hosts.extend(found);
        // A listener has no host, and `-e` names a command.
        let is_option = word.starts_with(['-', '+']) && !word.contains(['l', 'e']) || word.parse::<u32>().is_ok();
        is_expected = BEFORE_HOST.contains(&word) || is_expected && is_option;
    }
    hosts
}

pub fn host(word: &str, is_expected: bool) -> Option<Host<'_>> {
    let (scheme, rest) = word.split_once("://").unwrap_or(("", word));
    let authority = rest.split(['/', '?']).next()?.rsplit('@').next()?;
    let (host, port) = authority.split_once(':').map_or((authority, None), |(host, port)| (host, port.parse().ok()));
    // What is left of a URL with a login looks like curl's `@file`, unless it has a port.
    let follows_login = word.starts_with('@');
    let is_named = is_expected || !scheme.is_empty() || follows_login && port.is_some();
    let may_be_host = is_named || follows_login || port.is_some();
    let (service, namespace, is_certain) = match host.trim_end_matches('.').split('.').collect::<Vec<_>>()[..] {
        [service] if may_be_host => (service, None, is_named),
        // This may also be a name such as example.com.
        [service, namespace] if may_be_host => (service, Some(namespace), false),
        [service, namespace, "svc", ..] | [_, service, namespace, "svc", ..] => (service, Some(namespace), true),
        _ => return None,
    };
    let port = port.or((scheme == "http" && !authority.contains(':') && !authority.ends_with('.')).then_some(80));
    let is_name = service.starts_with(|c: char| c.is_ascii_lowercase()) && service != "localhost";
    let is_valid = is_name && is_dns_label(service) && namespace.is_none_or(is_dns_label);
    (is_valid && !LOCAL_SCHEMES.contains(&scheme)).then_some(Host { service, namespace, port, is_certain })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_are_found_in_commands() {
        for (command, expected) in [
            ("until nslookup db.$(cat ns).svc.cluster.local; do sleep 2; done", vec![("db", None, None, true)]),
            ("until nc -z db 5432; do sleep 1; done", vec![("db", None, Some(5432), true)]),
            ("until nc -w 2 db 5432; do sleep 1; done; nc -l -p 80 -e cat", vec![("db", None, Some(5432), true)]),
            ("app --dsn=postgres://me:pw@db:5432/x", vec![("db", None, Some(5432), true)]),
            ("app --peer db-0.db.data.svc.cluster.local:80", vec![("db", Some("data"), Some(80), true)]),
            (
                "app cache:6379 https://example.com",
                vec![("cache", None, Some(6379), false), ("example", Some("com"), None, false)],
            ),
            ("ping $p; ping -c 1 ${p}; wget http://db$i/; wget http://db/$x", vec![("db", None, Some(80), true)]),
            ("git clone 'https://d41f:x&y=z@git.example.com/shop'", vec![]),
            ("app db http://localhost:80 http://10.0.0.1 s3://bucket file:///x http://a.b.org", vec![]),
        ] {
            let hosts = hosts_in(shell_words(command), false);
            let found: Vec<_> = hosts.iter().map(|h| (h.service, h.namespace, h.port, h.is_certain)).collect();
            assert_eq!(found, expected, "{command}");
        }
    }
}
