//! Matches the host names, addresses and ports in an error against a pod's DNS settings and the Services around it.

use super::{Clue, Settings};
use crate::cache::Filter;
use crate::phrase::{Name, Phrase, Private, phrase};
use crate::rules::network_policy;
use crate::rules::pod::dependency::services;
use crate::rules::pod::host_names::{UNREACHED, address_in, is_network_error, unresolved_name, words_of};
use crate::rules::service::has_virtual_ip;
use crate::text::{enumerate, has_any, has_word};
use crate::typed::{OrEmpty, Pod, Service, StatefulSet};
use crate::view::{Lookup, POD, SERVICE, View};
use k8s_openapi::api::core::v1;
use kubus_proto::pod::{containers, ports};
use kubus_proto::selector::Selector;
use std::net::{Ipv4Addr, SocketAddr};

const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// A name that does not resolve although what it means exists.
pub fn unresolved(view: &View, settings: &Settings, error: &str) -> Option<Clue> {
    let name = unresolved_name(settings, error)?;
    let pod = settings.pod;
    let labels: Vec<&str> = name.split('.').collect();
    let first = labels[0];
    let is_qualified = labels.contains(&"svc") || labels.contains(&"cluster");
    let meant: Option<Service> = view.get_of(labels.get(1).copied().unwrap_or(pod.namespace()), first).found();
    if meant.is_some() || is_qualified {
        match pod.spec.dns_policy.or_empty() {
            "" | "ClusterFirst" if pod.spec.host_network == Some(true) => {
                return Clue::in_pod(phrase!(
                    "with hostNetwork it asks the node's resolver for {}; set dnsPolicy: ClusterFirstWithHostNet",
                    Private(name, "a host name")
                ));
            }
            policy @ ("Default" | "None") => {
                return Clue::in_pod(phrase!(
                    "its dnsPolicy is {}, so it does not ask the cluster's DNS for {}; set ClusterFirst",
                    Name(policy),
                    Private(name, "a host name")
                ));
            }
            _ => {}
        }
    }
    if meant.is_some() && labels.get(2).is_none_or(|label| *label == "svc") {
        return None;
    }
    if containers(pod.spec).any(|other| other.name == name && other.name != settings.container.name) {
        return Clue::in_pod(phrase!(
            "{} is a container of the same pod and has no DNS name; use localhost",
            Name(name)
        ));
    }
    if let Some(peer) =
        view.get_of::<v1::Pod>(pod.namespace(), first).found().filter(|peer| peer.spec.hostname.is_some())
    {
        return of_pod(view, peer, name);
    }
    if let Some(clue) = of_later_pod(view, pod, first) {
        return Some(clue);
    }
    // `api.example.com` does not mean the Service `api`.
    if !is_qualified || labels.iter().skip(2).any(|label| *label == "svc") {
        return None;
    }
    let service = meant.map(|service| service.object).or_else(|| view.get(SERVICE, pod.namespace(), first).found())?;
    let text = phrase!(
        "{} is not the DNS name of {}; use {}.{}.svc",
        Private(name, "a host name"),
        service.reference(),
        Name(first),
        Name(service.namespace())
    );
    Some(Clue { text, source: settings.origin(name).and_then(|origin| origin.source.clone()) })
}

/// A pod that waits for a peer which its StatefulSet creates only after it.
fn of_later_pod(view: &View, pod: Pod, peer: &str) -> Option<Clue> {
    let (set, ordinal) = peer.rsplit_once('-')?;
    let ordinal: i32 = ordinal.parse().ok()?;
    pod.controller().filter(|owner| owner.kind == "StatefulSet" && owner.name == set && !pod.is_ready())?;
    let set: StatefulSet = view.get_of(pod.namespace(), set).found()?;
    let is_next = ordinal < set.spec.replicas.unwrap_or(1) && set.spec.pod_management_policy.or_empty() != "Parallel";
    let text = phrase!(
        "{} is created only once this pod is ready; set podManagementPolicy: Parallel, and publishNotReadyAddresses on its Service",
        Name(peer)
    );
    Clue::in_pod(text).filter(|_| is_next && matches!(view.get(POD, pod.namespace(), peer), Lookup::Missing(_)))
}

/// Why the name of a StatefulSet's pod does not resolve.
fn of_pod(view: &View, peer: Pod, name: &str) -> Option<Clue> {
    let subdomain = peer.spec.subdomain.or_empty();
    let reason = match view.get_of::<v1::Service>(peer.namespace(), subdomain) {
        Lookup::Unknown => return None,
        Lookup::Missing(_) => phrase!(
            "the serviceName or subdomain of {} is {}, and no headless Service has that name",
            peer.workload(),
            Name(format!("{subdomain:?}"))
        ),
        Lookup::Found(service) if has_virtual_ip(service) => {
            phrase!("service/{} is not headless; it needs clusterIP: None", Name(subdomain))
        }
        Lookup::Found(_) if name.split('.').nth(1) != Some(subdomain) => {
            phrase!("the pod's name in DNS is {}.{}", Name(peer.name()), Name(subdomain))
        }
        Lookup::Found(service) if !Selector::from_map(service.spec.selector.or_empty()).matches(peer.labels()) => {
            phrase!("service/{} does not select that pod", Name(subdomain))
        }
        Lookup::Found(service) if !peer.is_ready() && service.spec.publish_not_ready_addresses != Some(true) => {
            phrase!("that pod is not ready, and service/{} lacks publishNotReadyAddresses", Name(subdomain))
        }
        Lookup::Found(_) => return None,
    };
    Clue::in_pod(phrase!("{} does not resolve: {}", Private(name, "a host name"), reason))
}

/// A connection that goes to a proxy, to the pod itself or to a fixed address, instead of a Service.
pub fn misdirected(view: &View, settings: &Settings, error: &str) -> Option<Clue> {
    if !is_network_error(error) || error.contains(" probe ") {
        return None;
    }
    let mut proxies = settings.variables.iter().filter(|variable| has_any(&variable.name, "http_proxy|https_proxy"));
    let is_named = |url: &str| {
        url.trim_end_matches('/')
            .rsplit(['/', '@'])
            .next()
            .and_then(|host| host.split(':').next())
            .is_some_and(|host| has_word(error, host))
    };
    if let Some(proxy) = proxies.find(|proxy| is_named(proxy.text())) {
        return Clue::in_setting(
            proxy,
            phrase!(
                "{} sends its requests to a proxy that it cannot reach; names in the cluster belong in NO_PROXY",
                proxy
            ),
        );
    }
    if !has_any(error, UNREACHED) {
        return None;
    }
    if let Some(clue) = aliased(settings, error) {
        return Some(clue);
    }
    if LOOPBACK.iter().any(|host| has_word(error, host)) {
        return loopback(view, settings, error);
    }
    let address = words_of(error)
        .flat_map(|word| word.split([':', '/']))
        .find(|word| word.parse().is_ok_and(|ip: Ipv4Addr| ip.is_private()))?;
    let origin = settings.origin(address)?;
    let services = services(view, settings.pod);
    // An address outside the cluster's ranges may be that of any server.
    let mut known =
        services.iter().map(|service| service.spec.cluster_ip.or_empty()).chain(settings.pod.status.pod_ip.as_deref());
    if settings.pod.spec.host_network == Some(true)
        || view.cache.is_routine
        || !known.any(|known| known.split('.').take(2).eq(address.split('.').take(2)))
    {
        return None;
    }
    let is_used = view
        .list_of::<v1::Service>("", Filter::All)?
        .iter()
        .any(|service| service.spec.cluster_ip.or_empty() == address)
        || view
            .list_of::<v1::Pod>(settings.pod.namespace(), Filter::All)?
            .iter()
            .any(|pod| pod.status.pod_ip.or_empty() == address);
    let text = phrase!(
        "{} has the fixed address {}, which no Service and no pod of this namespace has; use a Service's name",
        origin,
        Private(address, "of a server")
    );
    Clue::in_setting(origin, text).filter(|_| !is_used)
}

/// A name that the pod's `hostAliases` send to the address that fails.
fn aliased(settings: &Settings, error: &str) -> Option<Clue> {
    settings.pod.spec.host_aliases.or_empty().iter().find_map(|alias| {
        let is_used =
            |name: &&String| settings.origin(name).is_some() || settings.commands().any(|word| has_word(word, name));
        let name = alias.hostnames.or_empty().iter().find(is_used)?;
        let is_meant =
            has_word(error, &alias.ip) || has_word(error, name) || !super::host_names::has_address(settings, error);
        Clue::in_pod(phrase!("its hostAliases send {} to {}, whatever DNS says", Name(name), Name(&alias.ip)))
            .filter(|_| is_meant)
    })
}

/// The variable or file that has a port on which the pod listens.
pub fn listener_setting(settings: &Settings, open: &[SocketAddr]) -> Option<Phrase> {
    open.iter().find_map(|address| {
        let origin = settings.origin(&address.port().to_string())?;
        Some(phrase!("port {} is in {}", address.port(), super::values::traced(settings, origin)))
    })
}

fn loopback(view: &View, settings: &Settings, error: &str) -> Option<Clue> {
    let pod = settings.pod;
    let origin = LOOPBACK.iter().find_map(|host| settings.origin(host));
    // Some clients leave the port out of their errors.
    let port_variables = settings.variables.iter().filter(|variable| variable.name.ends_with("_PORT"));
    let configured =
        origin.into_iter().chain(port_variables).map(|setting| setting.text()).chain(settings.words.iter().copied());
    let has_port = has_any(error, "localhost:|127.0.0.1:|::1:|::1]:|port");
    let text = std::iter::once(error).chain(configured.filter(|_| !has_port)).collect::<Vec<_>>().join(" ");
    let is_used = |port: i32| has_word(&text, &port.to_string());
    let is_init = pod.spec.containers.iter().all(|container| container.name != settings.container.name);
    let siblings = || pod.spec.containers.iter().filter(|other| other.name != settings.container.name);
    if let Some(server) =
        siblings().find(|other| other.ports.or_empty().iter().any(|port| is_used(port.container_port)))
    {
        let text = phrase!(
            "container {} has that port, but starts only after the init containers have ended",
            Name(&server.name)
        );
        return Clue::in_pod(text).filter(|_| is_init);
    }
    let listening = view.sockets(pod).and_then(|sockets| sockets.of("TCP")).unwrap_or_default();
    let is_local = |port: i32| {
        ports(pod.spec).any(|own| own.container_port == port)
            || listening.iter().any(|own| i32::from(own.port()) == port)
    };
    let place = origin.map_or(phrase!("it connects"), |origin| phrase!("{} points", origin));
    let service = services(view, pod).into_iter().find_map(|service| {
        let selector = service.spec.selector.or_empty();
        let is_own = !selector.is_empty() && Selector::from_map(selector).matches(pod.labels());
        let port =
            service.spec.ports.or_empty().iter().find(|port| !is_own && is_used(port.port) && !is_local(port.port))?;
        Some(phrase!(
            "{} to localhost, which is the pod itself; {} has port {}, so use the host {}",
            place,
            service.reference(),
            port.port,
            Name(service.name())
        ))
    });
    let in_pod = || {
        let is_wrong_port = siblings().next().is_some()
            && !listening.is_empty()
            && !pod.is_ready()
            && !listening.iter().any(|own| is_used(own.port().into()));
        is_wrong_port
            .then(|| phrase!("{} to localhost, where the pod listens only on {}", place, Name(enumerate(&listening))))
    };
    Some(Clue { text: service.or_else(in_pod)?, source: origin.and_then(|origin| origin.source.clone()) })
}

/// The setting that names a server which fails although no Service is broken.
pub fn server_setting(view: &View, settings: &Settings, error: &str) -> Option<Clue> {
    if error.contains(" probe ") {
        return None;
    }
    if has_any(
        error,
        "wrong version number|http response to https|not look like a tls|not support ssl|ssl is not enabled",
    ) {
        let variable = settings
            .variables
            .iter()
            .find(|variable| has_any(variable.text(), "https://|rediss://|sslmode=|require"))?;
        return Clue::in_setting(variable, phrase!("{} asks for TLS, which its server does not speak", variable));
    }
    if let Some(name) = unresolved_name(settings, error) {
        let origin = settings.origin(name)?;
        let service: Option<Service> = view.get_of(settings.pod.namespace(), name.split('.').next()?).found();
        return match service.and_then(|service| Some((service.reference(), service.spec.external_name.as_ref()?))) {
            Some((service, target)) => {
                let text = phrase!("{} is an alias for {}, which does not resolve as a name", service, Name(target));
                Some(Clue { text, source: Some(service) })
            }
            None => Clue::in_setting(origin, phrase!("the host name in {} does not resolve", origin)),
        };
    }
    let origin = settings.origin(&address_in(error).filter(|_| is_network_error(error))?.to_string())?;
    Clue::in_setting(origin, phrase!("it cannot connect to the address in {}", origin))
}

/// An egress policy that admits no address outside the cluster's pods, for an error about such an address.
pub fn closed_egress(view: &View, settings: &Settings, error: &str) -> Option<Clue> {
    let address = address_in(error).filter(|_| has_any(error, UNREACHED) && !error.contains(" probe "))?;
    let is_outside = !address.is_private() && !address.is_loopback() && !address.is_unspecified();
    let policy = network_policy::to_address(view, settings.pod, address.into()).filter(|_| is_outside)?;
    let text = phrase!("{} allows no egress to {}", policy, Private(address, "the address in its error"));
    Some(Clue { text, source: Some(policy) })
}
