//! Diagnoses Services: their endpoints, their ports, the policies in front of them and their external address.

use super::pod::containers;
use super::{CONTROLLER_TIMEOUT_S, follow, network_policy, node, pods};
use crate::cache::{Connection, Filter};
use crate::finding::Finding;
use crate::json::*;
use crate::report::ObjectRef;
use crate::view::*;
use kubus_proto::endpoints::SERVICE_LABEL;
use kubus_proto::network_policy::protocol;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The reason of a load balancer without an address.
pub const NO_ADDRESS: &str = "LoadBalancerPending";
/// The most workloads behind one Service whose ports are checked.
const WORKLOADS_LIMIT: usize = 4;
/// The Service that only reserves the address of the cluster DNS.
const CLUSTER_DNS: (&str, &str) = ("kube-system", "kube-dns");
const SLICE: Kind = ("discovery.k8s.io/v1", "EndpointSlice");

/// A port of a pod.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub number: u16,
    pub protocol: &'a str,
}

pub fn diagnose(view: &View, service: &Value) -> Finding {
    let spec = &service["spec"];
    if spec["type"] == "ExternalName" {
        return external_name(view, text(&spec["externalName"]));
    }
    let mut findings = vec![endpoints(view, service)];
    findings.extend(load_balancer(view, service));
    Finding::worst(findings).unwrap_or_default()
}

/// The problem of a Service that something sends traffic to. `port` is a number, a name or null.
pub fn backend(view: &View, namespace: &str, name: &str, port: &Value, summary: &str) -> Option<Finding> {
    let service = match view.get(SERVICE, namespace, name) {
        Lookup::Found(service) => service,
        other => return follow(view, other, summary),
    };
    let (own, ports) = (ObjectRef::of(service), list(&service["spec"]["ports"]));
    let used: Vec<&Value> =
        ports.iter().filter(|own| port.is_null() || own["port"] == *port || own["name"] == *port).collect();
    if service["spec"]["type"] == "ExternalName" {
        return follow(view, Lookup::Found(service), summary);
    }
    if used.is_empty() {
        let known: Vec<String> = ports.iter().map(port_text).collect();
        let predicate = format!("has no port {}, only {}", scalar(port), enumerate(&known));
        let next = own.command("describe");
        return Some(Finding::unhealthy("PortNotFound", summary).caused_by(own, &predicate).next(next));
    }
    // Other ports and the external address do not matter to this client.
    let mut narrowed = service.clone();
    narrowed["spec"]["ports"] = json!(used);
    let inner = endpoints(view, &narrowed).about(own);
    inner.is_problem().then(|| Finding::through(summary, inner))
}

pub fn has_virtual_ip(service: &Value) -> bool {
    service["spec"]["clusterIP"] != "None" && service["spec"]["type"] != "ExternalName"
}

/// The port of `pod` that a Service port sends to; `None` for a name that the pod does not have.
pub fn target<'a>(port: &'a Value, pod: &Value) -> Option<Target<'a>> {
    let protocol = port["protocol"].as_str().unwrap_or("TCP");
    let wanted = port.get("targetPort").unwrap_or(&port["port"]);
    let number = wanted.as_u64().or_else(|| {
        declared_ports(pod).find(|own| own["name"] == *wanted && has_protocol(own, protocol))?["containerPort"].as_u64()
    });
    Some(Target { number: u16::try_from(number?).ok()?, protocol })
}

pub fn declared_ports(pod: &Value) -> impl Iterator<Item = &Value> {
    containers(pod).flat_map(|container| list(&container["ports"]))
}

fn has_protocol(port: &Value, wanted: &str) -> bool {
    protocol(port["protocol"].as_str()) == wanted
}

/// `80`, `53/UDP` or `80 (http)`, for the port of a Service or a container.
fn port_text(port: &Value) -> String {
    let number = port.get("containerPort").unwrap_or(&port["port"]);
    let protocol =
        port["protocol"].as_str().filter(|protocol| *protocol != "TCP").map(|protocol| format!("/{protocol}"));
    let name = port["name"].as_str().map(|name| format!(" ({name})"));
    format!("{number}{}{}", protocol.unwrap_or_default(), name.unwrap_or_default())
}

fn external_name(view: &View, host: &str) -> Finding {
    let summary = format!("is a DNS alias for {host}");
    if let [name, namespace, "svc", ..] = host.split('.').collect::<Vec<_>>()[..] {
        return match view.get(SERVICE, namespace, name) {
            Lookup::Found(target) => Finding::through(summary, super::diagnose(view, target)),
            other => follow(view, other, &summary).unwrap_or_else(|| Finding::unknown(summary)),
        };
    }
    view.skip(format!("whether {host} resolves and responds"));
    Finding::unknown(summary)
}

fn endpoints(view: &View, service: &Value) -> Finding {
    let (own, selector) = (ObjectRef::of(service), &service["spec"]["selector"]);
    let slices = view.list(SLICE, &own.namespace, Filter::Label(format!("{SERVICE_LABEL}={}", own.name)));
    let endpoints = slices.iter().flatten().flat_map(|slice| list(&slice["endpoints"]));
    let ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"] != false).count();
    let healthy = || match slices {
        Some(_) => Finding::healthy(format!("has {}", counted(ready, "ready endpoint"))),
        None => Finding::unknown("has endpoints that could not be read"),
    };
    let has_none = ready == 0 && slices.is_some();
    if string_map(selector).is_empty() {
        if (own.namespace.as_str(), own.name.as_str()) == CLUSTER_DNS && has_none {
            return Finding::healthy("needs no endpoints: each node's agent serves its address");
        }
        let summary = "has no ready endpoints: it has no selector, and no EndpointSlice was created for it";
        let next = format!("{} KEY=VALUE", own.command("set selector"));
        return if has_none { Finding::unhealthy("NoSelector", summary).next(next) } else { healthy() };
    }
    let Some(mut pods) = pods::labelled(view, &own.namespace, selector) else {
        return if has_none { Finding::unhealthy("NoEndpoints", "has no ready endpoints") } else { healthy() };
    };
    pods.retain(|pod| !pods::is_finished(pod));
    if pods.is_empty() {
        return no_pods(view, service);
    }
    let serving: Vec<&Value> = pods.iter().copied().filter(|pod| pods::is_ready(pod)).collect();
    if serving.is_empty() {
        let summary = format!("has no ready endpoints: 0 of {} pods are ready", pods.len());
        return pods::problem(view, &pods, &summary).unwrap_or_else(|| Finding::unhealthy("NoEndpoints", summary));
    }
    let mut problems = Vec::from_iter(node::of(view, serving[0]).and_then(|node| node::routing_failure(view, node)));
    // Clients of a headless Service choose the port themselves.
    for port in list(&service["spec"]["ports"]).iter().filter(|_| has_virtual_ip(service)) {
        problems.extend(port_problem(view, &own, port, &serving));
    }
    if let Some(finding) = Finding::worst(problems) {
        return finding;
    }
    if has_none {
        let since = condition(serving[0], "Ready", "True").map(|ready| &ready["lastTransitionTime"]);
        let health = view.overdue(since.unwrap_or(&Value::Null), CONTROLLER_TIMEOUT_S);
        let summary = "has ready pods, but the controller manager has not made them endpoints";
        return Finding::new(health.min(view.overdue(created(service), CONTROLLER_TIMEOUT_S)), "NotObserved", summary)
            .next("kubus status");
    }
    let unready = pods.len() - serving.len();
    healthy().evidence((unready > 0).then(|| format!("{unready} of its {} pods are not ready", pods.len())))
}

/// Checks one port on one ready pod of each workload.
fn port_problem(view: &View, service: &ObjectRef, port: &Value, serving: &[&Value]) -> Option<Finding> {
    let declares = |pod: &Value| {
        let declared: Vec<String> = declared_ports(pod).map(port_text).collect();
        let ports = if declared.is_empty() { "no ports".to_owned() } else { enumerate(&declared) };
        format!("{} declares {ports}", ObjectRef::of(pod))
    };
    let mut targets: BTreeMap<&str, (&Value, Target)> = BTreeMap::new();
    for pod in serving {
        let owner = controller(pod).map_or(name(pod), |owner| text(&owner["name"]));
        if let Some(target) = target(port, pod).filter(|_| targets.len() < WORKLOADS_LIMIT) {
            targets.entry(owner).or_insert((pod, target));
        }
    }
    let wrong = |pod: &Value, problem: String| {
        let summary = format!("sends port {} to targetPort {}, {problem}", port["port"], scalar(&port["targetPort"]));
        let mut finding = Finding::unhealthy("WrongTargetPort", summary).evidence([declares(pod)]);
        finding.suspects.push(pods::workload_of(pod));
        Some(finding.next(service.command("edit")))
    };
    if targets.is_empty() {
        return wrong(serving[0], "a port name that its pods do not have".to_owned());
    }
    targets.into_values().find_map(|(pod, target)| {
        let is_declared = |own: &Value| own["containerPort"] == target.number && has_protocol(own, target.protocol);
        let problem = match connect(view, pod, target) {
            Connection::Accepted => None,
            Connection::Refused => wrong(pod, format!("where {} refuses connections", ObjectRef::of(pod))),
            Connection::Unknown(_) if declared_ports(pod).any(is_declared) => None,
            Connection::Unknown(_) if declared_ports(pod).next().is_some() => {
                wrong(pod, format!("a {} port that its pods do not declare", target.protocol))
            }
            Connection::Unknown(reason) => {
                view.skip(format!("whether {} listens on port {}: {reason}", ObjectRef::of(pod), target.number));
                None
            }
        };
        let summary = format!("has ready pods, but nothing may connect to their port {}", target.number);
        problem.or_else(|| network_policy::to(view, pod, target, &summary))
    })
}

/// Whether a ready pod listens on a port. A connection is the last resort, since the pod sees it.
fn connect(view: &View, pod: &Value, target: Target) -> Connection {
    let unknown = |reason: &str| Connection::Unknown(reason.to_owned());
    if target.protocol != "TCP" {
        return unknown("only TCP can be tested");
    }
    let probes = containers(pod).map(|container| &container["readinessProbe"]);
    let mut probed = probes.flat_map(|probe| ["httpGet", "tcpSocket", "grpc"].map(|handler| &probe[handler]["port"]));
    let is_target =
        |port: &Value| self::target(&json!({"targetPort": port}), pod).is_some_and(|t| t.number == target.number);
    if probed.any(|port| !port.is_null() && is_target(port)) {
        return Connection::Accepted;
    }
    let runtime = node::of(view, pod).map(|node| text(&node["status"]["nodeInfo"]["containerRuntimeVersion"]));
    if runtime.is_some_and(|runtime| runtime.starts_with("sim:")) {
        return unknown("its node is simulated");
    }
    // A port-forward connects to localhost, where a server that binds to the pod's address does not listen.
    let mut variables = containers(pod).flat_map(|container| list(&container["env"]));
    let knows_address = variables.any(|variable| variable["valueFrom"]["fieldRef"]["fieldPath"] == "status.podIP");
    match view.connect(pod, target.number) {
        Connection::Refused if knows_address => unknown("it may listen only on its own address"),
        other => other,
    }
}

/// A Service that selects no pod: either their workload has none, or the selector is wrong.
fn no_pods(view: &View, service: &Value) -> Finding {
    let (own, selector) = (ObjectRef::of(service), &service["spec"]["selector"]);
    let summary = format!("has no ready endpoints: no pod has the labels {}", labels_text(selector));
    let matches = pods::matcher(&json!({"matchLabels": selector}));
    let workloads = [DEPLOYMENT, STATEFUL_SET, DAEMON_SET].map(|kind| view.list(kind, &own.namespace, Filter::All));
    let mut workloads = workloads.into_iter().flatten().flatten();
    if let Some(workload) = workloads.find(|workload| matches(&workload["spec"]["template"]["metadata"]["labels"])) {
        if workload["spec"]["replicas"] == 0 {
            let workload = ObjectRef::of(workload);
            let next = format!("{} --replicas=1", workload.command("scale"));
            return Finding::unhealthy("ScaledToZero", summary).caused_by(workload, "is scaled to zero").next(next);
        }
        // The workload has no finding yet if it is what led here, as when a webhook blocks its own pods.
        return follow(view, Lookup::Found(workload), &summary).unwrap_or_else(|| {
            Finding::unhealthy("NoEndpoints", summary).caused_by(ObjectRef::of(workload), "has no pods")
        });
    }
    let wanted = string_map(selector);
    let likeness = |pod: &Value| -> usize {
        let labels = string_map(&pod["metadata"]["labels"]);
        let score = |(key, value): (&String, &String)| match labels.get(key) {
            Some(own) if own == value => 3,
            Some(own) => 1 + usize::from(own.contains(value) || value.contains(own)),
            None => usize::from(labels.values().any(|own| own == value)),
        };
        wanted.iter().map(score).sum()
    };
    let all = view.optional(|| view.list(POD, &own.namespace, Filter::All)).unwrap_or_default();
    let nearest =
        all.into_iter().map(|pod| (likeness(pod), pod)).filter(|found| found.0 > 0).max_by_key(|found| found.0);
    let hint = nearest.map(|(_, pod)| {
        format!("the closest is {}, with {}", ObjectRef::of(pod), labels_text(&pod["metadata"]["labels"]))
    });
    let next = own.command_in_namespace("get pods --show-labels");
    Finding::unhealthy("SelectorMatchesNoPods", summary).evidence(hint).next(next)
}

fn load_balancer(view: &View, service: &Value) -> Option<Finding> {
    let spec = &service["spec"];
    if spec["type"] != "LoadBalancer" || !list(&service["status"]["loadBalancer"]["ingress"]).is_empty() {
        return None;
    }
    if let Some(event) = last_event(&view.events(service), &["SyncLoadBalancerFailed", "AllocationFailed"]) {
        let error = message(event).rsplit("load balancer: ").next().unwrap_or_default();
        let finding = Finding::unhealthy(NO_ADDRESS, format!("has no load balancer address: {error}"));
        return Some(finding.next("kubus get services -A"));
    }
    let class = spec["loadBalancerClass"].as_str();
    let class = class.map(|class| format!("no controller of its loadBalancerClass {class} has assigned one"));
    let health = view.overdue(created(service), CONTROLLER_TIMEOUT_S);
    Some(Finding::new(health, NO_ADDRESS, "has no load balancer address").evidence(class))
}
