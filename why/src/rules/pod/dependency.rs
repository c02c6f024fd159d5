//! Traces a failing container to a Service that its errors or settings name, or to its denied API requests.

use super::denied;
use super::host_names::{
    self, Host, configured, host, hosts_in, is_network_error, is_telemetry, unresolved_name, words_of,
};
use super::settings::Settings;
use crate::cache::Filter;
use crate::excerpt::is_error;
use crate::finding::Finding;
use crate::phrase::{Name, Private, phrase};
use crate::report::Health;
use crate::rules::{network_policy, pods, service, sockets};
use crate::text::{has_any, has_word, word_after};
use crate::typed::{OrEmpty, Pod, Policy, Service};
use crate::view::{Lookup, NAMESPACE, SERVICE, View};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ServicePort;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kubus_proto::selector::Selector;

/// The most host names of one container that are looked up.
const HOSTS_LIMIT: usize = 8;
/// How applications report a missing server in their own words.
const WAITING: &str = "unavailable|not available|is down|waiting for|not ready|not reachable|connection";
/// A script that runs one of these on a host depends on that host.
const CLIENTS: &str = "nc netcat wget curl nslookup getent ping pg_isready psql mysql mysqladmin redis-cli mongosh";
/// A pod that had run for this many seconds before a Service broke, and failed within that many after it, failed with it.
const WORKED_BEFORE_S: i64 = 20;
const FAILED_WITHIN_S: i64 = 120;
/// Makes `broken` the cause of a container's `finding`.
pub fn as_cause(mut broken: Finding, finding: Finding) -> Finding {
    if broken.phrases.summary.public().is_none() {
        broken.phrases.summary = finding.phrase();
    }
    broken.evidence.splice(0..0, finding.evidence);
    if broken.log.is_none() {
        broken.log = finding.log;
        broken.errors = finding.errors;
    }
    broken.health = Health::Unhealthy;
    broken.is_latent = false;
    broken
}

pub fn services<'a>(view: &View<'a>, pod: Pod) -> Vec<Service<'a>> {
    view.list_of(pod.namespace(), Filter::All).unwrap_or_default()
}

/// A pod of each Service that a container's settings name.
pub fn servers<'a>(view: &View<'a>, settings: &Settings) -> Vec<Pod<'a>> {
    let server = |host: &Host| {
        let service: Service =
            view.get_of(settings.pod.namespace(), host.service).found().filter(|_| host.namespace.is_none())?;
        pods::labelled(view, service.namespace(), service.spec.selector.as_ref()?)?.pop()
    };
    configured(settings).iter().take(HOSTS_LIMIT).filter_map(server).collect()
}

/// The broken Service that an error names, by its name or its cluster IP.
pub fn in_error(view: &View, settings: &Settings, error: &str, symptom: &str) -> Option<Finding> {
    if !is_network_error(error) || error.contains(" probe ") {
        return None;
    }
    let mut hosts = Vec::from_iter(unresolved_name(settings, error).and_then(|name| host(name, true)));
    for host in &mut hosts {
        host.is_certain |= host.namespace.is_some_and(|namespace| view.get(NAMESPACE, "", namespace).found().is_some());
    }
    let mut known = configured(settings);
    known.extend(settings.files().flat_map(host_names::in_file));
    hosts.extend(known.iter().filter(|host| has_word(error, host.service)));
    for service in services(view, settings.pod).into_iter().filter(|service| service::has_virtual_ip(*service)) {
        let address = service.spec.cluster_ip.or_empty();
        let name = service.object.name();
        let is_named = ["to ", "reach ", "host "].iter().any(|marker| word_after(error, marker) == Some(name));
        if is_named || has_word(error, address) {
            let quoted = word_after(error, &format!("{address}:"))
                .and_then(|rest| rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok());
            let port = quoted.or_else(|| known.iter().find(|host| host.service == name)?.port);
            hosts.push(Host { service: name, namespace: None, port, is_certain: true });
        }
    }
    // A URL in an error may be that of the request which the container was serving.
    hosts.extend(hosts_in(words_of(error), false).into_iter().map(|host| Host { is_certain: false, ..host }));
    if hosts.is_empty() && !host_names::has_address(settings, error) {
        // An error such as `download timed out` names no host, so it may be about any that exists.
        hosts.extend(
            known.iter().filter(|host| !is_optional(settings, host)).map(|host| Host { is_certain: false, ..*host }),
        );
    }
    first_broken(view, settings, &hosts, symptom)
}

fn is_optional(settings: &Settings, host: &Host) -> bool {
    is_telemetry(host.service) || settings.origin(host.service).is_some_and(|origin| is_telemetry(&origin.name))
}

/// A broken Service in a container's settings, or a permission that it lacks, with evidence that this is why it fails.
pub fn with_evidence(view: &View, settings: &Settings, errors: &[&str], symptom: &str) -> Option<Finding> {
    let pod = settings.pod;
    let logged = || errors.iter().copied().filter(|error| !error.contains(" probe "));
    let is_silent = !logged().any(is_error);
    let mut hosts = configured(settings);
    hosts.retain(|host| !is_optional(settings, host));
    let is_awaited = |host: &Host| {
        logged().filter(|error| is_network_error(error) || has_any(error, WAITING)).any(|error| {
            let names_another =
                host_names::has_address(settings, error) || hosts.iter().any(|other| has_word(error, other.service));
            has_word(error, host.service) || !names_another
        })
    };
    let needed: Vec<Host> =
        hosts.iter().copied().filter(|host| is_awaited(host) || is_silent && is_called(settings, host)).collect();
    let needs_dns = !needed.is_empty() || logged().any(is_network_error);
    let is_denied = is_silent || logged().any(|error| has_any(error, denied::SIGNS));
    first_broken(view, settings, &needed, symptom)
        .or_else(|| denied::of_failing(view, pod, symptom).filter(|_| is_denied))
        .or_else(|| network_policy::without_dns(view, pod, symptom).filter(|_| needs_dns))
        .or_else(|| {
            first_broken(view, settings, &hosts, symptom).filter(|broken| is_silent && failed_with(view, pod, broken))
        })
}

/// The same without evidence.
pub fn guess(view: &View, settings: &Settings) -> Option<Finding> {
    let mut hosts = configured(settings);
    hosts.retain(|host| !is_optional(settings, host));
    first_broken(view, settings, &hosts, "fails")
        .or_else(|| denied::of_failing(view, settings.pod, "fails"))
        .or_else(|| network_policy::without_dns(view, settings.pod, "fails"))
}

/// A broken Service on which the container's script runs a client.
pub fn called(view: &View, settings: &Settings, symptom: &str) -> Option<Finding> {
    let mut hosts = configured(settings);
    hosts.retain(|host| !is_optional(settings, host) && is_called(settings, host));
    first_broken(view, settings, &hosts, symptom)
}

/// Whether the container's script or one of its probes runs a client on a host.
fn is_called(settings: &Settings, host: &Host) -> bool {
    let script = Vec::from_iter(settings.commands()).join(" ");
    let variable = settings.origin(host.service).map_or("", |origin| &origin.name);
    CLIENTS.split(' ').any(|client| has_word(&script, client))
        && (has_word(&script, host.service) || has_word(&script, variable))
}

/// Whether a pod ran until a Service broke.
fn failed_with(view: &View, pod: Pod, broken: &Finding) -> bool {
    let changed = || view.changes(&broken.cause.as_ref()?.object).first()?.time.parse::<Timestamp>().ok();
    let Some(broke) = broken.since.or_else(changed) else { return false };
    let after = |time: Timestamp| time.as_second() - broke.as_second();
    let failed = pod.condition("Ready", "False").and_then(|ready| ready.since);
    pod.created().is_some_and(|created| after(created) <= -WORKED_BEFORE_S)
        && failed.is_none_or(|failed| (0..=FAILED_WITHIN_S).contains(&after(failed)))
}

/// The policy that keeps a ready pod from resolving a name in its settings.
pub fn without_dns(view: &View, pod: Pod, summary: &str) -> Option<Finding> {
    let names_host = |container| {
        let settings = Settings::read(view, pod, container);
        let exists =
            |host: &Host| view.get(SERVICE, host.namespace.unwrap_or(pod.namespace()), host.service).found().is_some();
        configured(&settings)
            .iter()
            .take(HOSTS_LIMIT)
            .any(|host| !is_optional(&settings, host) && (host.is_certain || exists(host)))
    };
    network_policy::without_dns(view, pod, summary)
        .filter(|_| view.optional(|| pod.spec.containers.iter().any(names_host)))
}

/// The NetworkPolicy that keeps a container from a Service which its own command or `env` names. A ConfigMap may be
/// shared with other workloads, so its hosts say less.
pub fn blocked(view: &View, settings: &Settings, symptom: &str) -> Option<Finding> {
    let policies: Vec<Policy> = view.list_of(settings.pod.namespace(), Filter::All)?;
    let mut hosts = if policies.is_empty() { Vec::new() } else { configured(settings) };
    hosts.retain(|host| !is_optional(settings, host));
    hosts.retain(|host| settings.origin(host.service).is_none_or(|origin| origin.source.is_none()));
    let mut broken =
        hosts.iter().take(HOSTS_LIMIT).filter_map(|host| broken_service(view, settings.pod, host, symptom));
    broken.find(|finding| finding.cause.as_ref().is_some_and(|cause| cause.reason == network_policy::BLOCKED))
}

fn first_broken(view: &View, settings: &Settings, hosts: &[Host], symptom: &str) -> Option<Finding> {
    hosts.iter().take(HOSTS_LIMIT).find_map(|host| {
        let mut broken = broken_service(view, settings.pod, host, symptom)?;
        // A client that misreads its URL looks up a part of the login, so a name from a log or a Secret is private.
        if let [service] = &broken.path[..]
            && broken.cause_reason() == "ServiceNotFound"
            && !host_names::is_public(settings, host)
            && view.changes(service).is_empty()
        {
            let lookup = phrase!("looks up a host name that no Service has");
            broken.phrases.instead = Some(match settings.origin(host.service) {
                Some(origin) => lookup.with_clue(phrase!("that name comes from {}", origin)),
                None => lookup,
            });
        }
        let Some(origin) = settings.origin(host.service) else { return Some(broken) };
        let is_misnamed = broken.path.len() == 1 && broken.cause.as_ref()?.reason.ends_with("NotFound");
        let overridden = settings.overridden.iter().find(|other| other.name == origin.name);
        let overridden = overridden.map(|other| phrase!(", which overrides the earlier {}", other));
        let line = phrase!("that name comes from {}{}", origin, overridden);
        if is_misnamed {
            broken.phrases.predicate = broken.phrases.predicate.with_clue(&line);
        }
        let broken = broken.evidence([line]);
        Some(match origin.source.as_ref().filter(|_| is_misnamed) {
            Some(source) => broken.next(source.command("edit")),
            None => broken,
        })
    })
}

fn broken_service(view: &View, pod: Pod, host: &Host, symptom: &str) -> Option<Finding> {
    let mut aliases = pod.spec.host_aliases.or_empty().iter().flat_map(|alias| alias.hostnames.or_empty());
    if aliases.any(|alias| alias == host.service) || host.service == pod.name() && host.namespace.is_none() {
        return None;
    }
    // A single container often has the name of its Service.
    let is_container =
        |name: &str| pod.spec.containers.len() > 1 && pod.spec.containers.iter().any(|own| own.name == name);
    let summary = format!("{symptom}; it uses service/{}", host.service);
    let service: Service = match view.get_of(host.namespace.unwrap_or(pod.namespace()), host.service) {
        Lookup::Found(service) => service,
        Lookup::Missing(_) if host.is_certain && host.namespace.is_none() && is_container(host.service) => {
            let summary = phrase!(
                "{}; {} is a container of the same pod and has no DNS name; use localhost",
                Private(symptom, "fails"),
                Name(&host.service)
            );
            return Some(Finding::unhealthy("ContainerHasNoName", summary).next(pod.edit_command()));
        }
        Lookup::Missing(service) if host.is_certain => return Some(Finding::missing(summary, service)),
        _ => return None,
    };
    let selector = service.spec.selector.or_empty();
    if service.namespace() == pod.namespace() && Selector::from_map(selector).matches(pod.labels()) {
        // Its own Service, or one without a selector.
        return None;
    }
    // Its other ports and its external address do not matter to this client.
    let used =
        host.port.map(i32::from).filter(|used| service.spec.ports.or_empty().iter().any(|port| port.port == *used));
    let broken = service::for_client(view, service, used.map(IntOrString::Int), &summary);
    if let Some(broken) = broken.filter(Finding::is_unhealthy) {
        return Some(broken);
    }
    let ports = service.spec.ports.or_empty();
    let Some(port) = ports.iter().find(|port| host.port.is_none_or(|wanted| port.port == i32::from(wanted))) else {
        let (own, wanted) = (service.reference(), host.port.filter(|_| service::has_virtual_ip(service))?);
        let known = crate::text::enumerate(&ports.iter().map(|port| port.port).collect::<Vec<_>>());
        let predicate = phrase!("has no port {}, only {}", wanted, Name(known));
        let is_behind = |port: &&ServicePort| {
            port.target_port == Some(IntOrString::Int(wanted.into())) || port.node_port == Some(wanted.into())
        };
        let confused = ports
            .iter()
            .find(is_behind)
            .map(|port| phrase!("{} is its targetPort or nodePort; clients use port {}", wanted, port.port));
        return Some(
            Finding::unhealthy("PortNotFound", summary)
                .caused_by(own, &predicate)
                .evidence(confused)
                .next(pod.edit_command()),
        );
    };
    let servers = pods::labelled(view, service.namespace(), selector).filter(|_| !selector.is_empty())?;
    let has_local = servers.iter().any(|server| server.is_ready() && server.node() == pod.node());
    if service.spec.internal_traffic_policy.or_empty() == "Local" && !has_local && !pod.node().is_empty() {
        let predicate = phrase!("has internalTrafficPolicy: Local, and no ready pod on {}", Name(pod.node()));
        return Some(Finding::unhealthy("NoLocalEndpoints", summary).caused_by(service.reference(), predicate));
    }
    let server = servers.into_iter().find(|server| server.is_ready())?;
    let target = service::target(port, server)?;
    if let Some(wanted) = host.port.filter(|wanted| *wanted != target.number && !service::has_virtual_ip(service))
        && sockets::check(view, server, wanted, target.protocol).is_some_and(|listening| listening.problem().is_some())
    {
        let predicate = phrase!("is headless, so it does not map port {}; clients must use {}", wanted, target.number);
        return Some(Finding::unhealthy("PortNotFound", summary).caused_by(service.reference(), &predicate));
    }
    network_policy::between(view, pod, server, target, &summary)
}
