//! Traces a failing container to a Service that its command or environment names, or to its denied API requests.

use super::denied;
use crate::finding::Finding;
use crate::report::{Health, ObjectRef};
use crate::rules::{diagnose, network_policy, pods, service};
use crate::typed::{OrEmpty, Pod, Service};
use crate::view::{CONFIG_MAP, Lookup, View};
use k8s_openapi::api::core::v1::{ConfigMap, Container};
use kubus_proto::selector::{Selector, is_dns_label};

/// The most host names of one container that are looked up.
const HOSTS_LIMIT: usize = 8;
/// Commands whose first argument, after flags and their numbers, is a host name.
const BEFORE_HOST: [&str; 6] = ["nslookup", "nc", "netcat", "ping", "dig", "telnet"];
/// Endings of the names of variables that hold a host name.
const HOST_VARIABLES: [&str; 4] = ["_HOST", "_HOSTNAME", "_ADDR", "_ADDRESS"];
/// URL schemes without a host.
const LOCAL_SCHEMES: [&str; 6] = ["file", "unix", "sqlite", "s3", "gs", "classpath"];

/// A word that may name a Service.
#[derive(Debug, PartialEq, Eq)]
struct Host<'a> {
    service: &'a str,
    namespace: Option<&'a str>,
    port: Option<u16>,
    /// Whether it can mean nothing else, so that a missing Service is an error.
    is_certain: bool,
}

/// Makes a broken Service that `container` uses, or a missing permission, the cause of `finding`, if there is one.
pub fn blame(view: &View, pod: Pod, container: &Container, finding: Finding) -> Finding {
    let broken = view.optional(|| {
        let words = container.command.iter().chain(&container.args).flatten().map(String::as_str);
        let mut hosts = Vec::from_iter(hosts_in(words.flat_map(words_of), false).into_iter().map(|host| (host, None)));
        for (variable, value, map) in variables(view, pod, container) {
            let found = hosts_in(words_of(value), HOST_VARIABLES.iter().any(|end| variable.ends_with(end)));
            hosts.extend(found.into_iter().map(|host| (host, map.map(|map| (variable, map)))));
        }
        let service = hosts.iter().take(HOSTS_LIMIT).find_map(|(host, origin)| {
            let broken = broken_service(view, pod, host, &finding.summary)?;
            let Some((variable, map)) = origin else { return Some(broken) };
            let map = ObjectRef::new(CONFIG_MAP, pod.namespace(), map);
            let is_misnamed = broken.path.len() == 1 && broken.cause.as_ref()?.reason.ends_with("NotFound");
            let broken = broken.evidence([format!("that name comes from {variable} in {map}")]);
            Some(if is_misnamed { broken.next(map.command("edit")) } else { broken })
        });
        let denied = || denied::of_failing(view, pod, &finding.summary);
        service.or_else(denied).or_else(|| network_policy::without_dns(view, pod, &finding.summary))
    });
    let Some(mut broken) = broken else { return finding };
    broken.evidence.splice(0..0, finding.evidence);
    broken.log = broken.log.or(finding.log);
    broken.health = Health::Unhealthy;
    broken
}

/// A container's variables that have a literal value or come from a ConfigMap, with that one's name.
fn variables<'a>(view: &View<'a>, pod: Pod, container: &'a Container) -> Vec<(&'a str, &'a str, Option<&'a str>)> {
    let data = |name: &str| view.get(CONFIG_MAP, pod.namespace(), name).found()?.decoded::<ConfigMap>()?.data.as_ref();
    let mut all = Vec::new();
    for variable in container.env.or_empty() {
        let reference = variable.value_from.as_ref().and_then(|from| from.config_map_key_ref.as_ref());
        let value =
            reference.and_then(|reference| data(&reference.name)?.get(&reference.key)).or(variable.value.as_ref());
        all.extend(value.map(|value| (&*variable.name, &**value, reference.map(|reference| &*reference.name))));
    }
    for map in container.env_from.or_empty().iter().flat_map(|from| &from.config_map_ref) {
        all.extend(data(&map.name).into_iter().flatten().map(|(key, value)| (&**key, &**value, Some(&*map.name))));
    }
    all
}

fn words_of(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || "\"'`,;=()$|&<>".contains(c)).filter(|word| !word.is_empty())
}

fn hosts_in<'a>(words: impl Iterator<Item = &'a str>, is_host_variable: bool) -> Vec<Host<'a>> {
    let mut is_expected = false;
    let mut hosts = Vec::new();
    for word in words {
        hosts.extend(host(word, is_host_variable || is_expected));
        // A listener has no host, and `-e` names a command.
        let is_option = word.starts_with(['-', '+']) && !word.contains(['l', 'e']) || word.parse::<u32>().is_ok();
        is_expected = BEFORE_HOST.contains(&word) || is_expected && is_option;
    }
    hosts
}

fn host(word: &str, is_expected: bool) -> Option<Host<'_>> {
    let (scheme, rest) = word.split_once("://").unwrap_or(("", word));
    let authority = rest.split(['/', '?']).next()?.rsplit('@').next()?;
    let (host, port) = authority.split_once(':').map_or((authority, None), |(host, port)| (host, port.parse().ok()));
    let is_named = is_expected || !scheme.is_empty();
    let (service, namespace, is_certain) = match host.trim_end_matches('.').split('.').collect::<Vec<_>>()[..] {
        [service] if is_named || port.is_some() => (service, None, is_named),
        // This may also be a name such as example.com.
        [service, namespace] if is_named || port.is_some() => (service, Some(namespace), false),
        [service, namespace, "svc", ..] | [_, service, namespace, "svc", ..] => (service, Some(namespace), true),
        _ => return None,
    };
    let is_name = service.starts_with(|c: char| c.is_ascii_lowercase()) && service != "localhost";
    let is_valid = is_name && is_dns_label(service) && namespace.is_none_or(is_dns_label);
    (is_valid && !LOCAL_SCHEMES.contains(&scheme)).then_some(Host { service, namespace, port, is_certain })
}

fn broken_service(view: &View, pod: Pod, host: &Host, symptom: &str) -> Option<Finding> {
    let mut aliases = pod.spec.host_aliases.or_empty().iter().flat_map(|alias| alias.hostnames.or_empty());
    if aliases.any(|alias| alias == host.service) || host.service == pod.name() && host.namespace.is_none() {
        return None;
    }
    let summary = format!("{symptom}; it uses service/{}", host.service);
    let service: Service = match view.get_of(host.namespace.unwrap_or(pod.namespace()), host.service) {
        Lookup::Found(service) => service,
        Lookup::Missing(service) if host.is_certain => return Some(Finding::missing(summary, service)),
        _ => return None,
    };
    let selector = service.spec.selector.or_empty();
    if service.namespace() == pod.namespace() && Selector::from_map(selector).matches(pod.labels()) {
        // Its own Service, or one without a selector.
        return None;
    }
    let inner = diagnose(view, &service);
    // A Service that lacks only an external address still works inside the cluster.
    if inner.is_unhealthy() && inner.cause.as_ref().is_some_and(|cause| cause.reason != service::NO_ADDRESS) {
        return Some(Finding::through(summary, inner));
    }
    let ports = service.spec.ports.or_empty();
    let Some(port) = ports.iter().find(|port| host.port.is_none_or(|wanted| port.port == i32::from(wanted))) else {
        let (own, wanted) = (service.reference(), host.port.filter(|_| service::has_virtual_ip(service))?);
        let known = crate::text::enumerate(&ports.iter().map(|port| port.port).collect::<Vec<_>>());
        let predicate = format!("has no port {wanted}, only {known}");
        return Some(Finding::unhealthy("PortNotFound", summary).caused_by(own, &predicate));
    };
    let servers = pods::labelled(view, service.namespace(), selector).filter(|_| !selector.is_empty())?;
    let server = servers.into_iter().find(|server| server.is_ready())?;
    network_policy::between(view, pod, server, service::target(port, server)?, &summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_are_found_in_commands() {
        for (command, expected) in [
            ("until nslookup db.$(cat ns).svc.cluster.local; do sleep 2; done", vec![("db", None, None, true)]),
            ("until nc -z db 5432; do sleep 1; done", vec![("db", None, None, true)]),
            ("until nc -w 2 db 5432; do sleep 1; done; nc -l -p 80 -e cat", vec![("db", None, None, true)]),
            ("app --dsn=postgres://me:pw@db:5432/x", vec![("db", None, Some(5432), true)]),
            ("app --peer db-0.db.data.svc.cluster.local:80", vec![("db", Some("data"), Some(80), true)]),
            (
                "app cache:6379 https://example.com",
                vec![("cache", None, Some(6379), false), ("example", Some("com"), None, false)],
            ),
            ("app db http://localhost:80 http://10.0.0.1 s3://bucket file:///x http://a.b.org", vec![]),
        ] {
            let hosts = hosts_in(words_of(command), false);
            let found: Vec<_> = hosts.iter().map(|h| (h.service, h.namespace, h.port, h.is_certain)).collect();
            assert_eq!(found, expected, "{command}");
        }
    }
}
