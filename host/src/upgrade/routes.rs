//! Lists the Ingresses and routes that release 0.4.0 serves, and that this release blocks, refuses or redirects.

use crate::config::spec::ClusterSpec;
use crate::remote::Admin;
use anyhow::Context;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_api::acme::DomainOwners;
use kubus_client::BusError;
use kubus_proto::Reason;
use kubus_proto::gateway_api::{CONTROLLER, GROUP};
use kubus_proto::ingress::{foreign_access_control, foreign_https_only, is_served};
use kubus_proto::json::{items, text};
use kubus_proto::request::Method;
use kubus_proto::typed::from_value;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const NETWORKING: &str = "/apis/networking.k8s.io/v1";
const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
/// Exists once an operator has seen the list.
const SEEN: &str = "kubus-upgrade-routes";
/// `host.sh` looks for its first two words.
const HEADING: &str = "Affected routes (see \"After upgrading from 0.4.0\" in docs/reference/earlier-releases.md):";
const GATEWAY_KINDS: [&str; 5] = ["gateway", "listenerset", "httproute", "grpcroute", "tlsroute"];

/// The list as text, unless it is empty. With `only_unseen`, a cluster gets it once.
pub fn notice(admin: &Admin, only_unseen: bool) -> anyhow::Result<Option<String>> {
    let is_seen = !get(admin, &format!("{CONFIG_MAPS}/{SEEN}"))?.is_null();
    if is_seen && only_unseen {
        return Ok(None);
    }
    let lines = affected(admin).context("cannot check the Ingresses and routes")?;
    if lines.is_empty() {
        return Ok(None);
    }
    if !is_seen {
        admin.api(
            Method::Post,
            CONFIG_MAPS,
            &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": SEEN}}),
        )?;
    }
    Ok(Some(format!("{HEADING}\n  {}", Vec::from_iter(lines).join("\n  "))))
}

/// Null if it does not exist, as a kind of Gateway API may not.
pub(super) fn get(admin: &Admin, path: &str) -> anyhow::Result<Value> {
    admin.api(Method::Get, path, &Value::Null).or_else(|error| match error.downcast_ref::<BusError>() {
        Some(BusError::Api(refusal)) if refusal.reason == Reason::NotFound => Ok(Value::Null),
        _ => Err(error),
    })
}

/// The Ingresses of the built-in controller, as they were sent and as their type.
pub(super) fn served_ingresses(admin: &Admin) -> anyhow::Result<Vec<(Value, Ingress)>> {
    let classes = get(admin, &format!("{NETWORKING}/ingressclasses"))?;
    let classes = Vec::from_iter(items(&classes["items"]).filter_map(|class| from_value::<IngressClass>(class).ok()));
    let all = get(admin, &format!("{NETWORKING}/ingresses"))?;
    let typed = items(&all["items"]).filter_map(|object| Some((object.clone(), from_value::<Ingress>(object).ok()?)));
    Ok(typed.filter(|(_, ingress)| is_served(ingress, &classes)).collect())
}

fn affected(admin: &Admin) -> anyhow::Result<BTreeSet<String>> {
    let list = |path: String| get(admin, &path).map(|all| Vec::from_iter(items(&all["items"]).cloned()));
    let mut check = Check {
        owners: ClusterSpec::existing(&admin.home)?.settings.acme.owners(),
        protected: BTreeMap::new(),
        parents: Vec::new(),
        lines: BTreeSet::new(),
    };
    for service in list("/api/v1/services".to_owned())? {
        check.protected.extend(access_control(&service).map(|key| (id(&service), key)));
    }
    for (object, ingress) in served_ingresses(admin)? {
        check.ingress(&object, &ingress.metadata);
    }
    let mut classes = list(format!("/apis/{GROUP}/v1/gatewayclasses"))?;
    classes.retain(|class| class["spec"]["controllerName"] == CONTROLLER);
    for kind in GATEWAY_KINDS.into_iter().filter(|_| !classes.is_empty()) {
        for object in list(format!("/apis/{GROUP}/v1/{kind}s"))? {
            let has_class = classes.iter().any(|class| class["metadata"]["name"] == object["spec"]["gatewayClassName"]);
            check.gateway_api(kind, object, has_class);
        }
    }
    Ok(check.lines)
}

fn id(object: &Value) -> String {
    target(&object["metadata"], object)
}

/// The namespace and name that a reference of `holder` points to.
fn target(reference: &Value, holder: &Value) -> String {
    let namespace = reference.get("namespace").unwrap_or(&holder["metadata"]["namespace"]);
    format!("{}/{}", text(namespace), text(&reference["name"]))
}

fn access_control(object: &Value) -> Option<String> {
    foreign_access_control(&from_value::<ObjectMeta>(&object["metadata"]).ok()?).map(str::to_owned)
}

struct Check {
    owners: DomainOwners,
    /// The annotation of each Service that has access control.
    protected: BTreeMap<String, String>,
    /// The Gateways and ListenerSets of the built-in controller.
    parents: Vec<Value>,
    lines: BTreeSet<String>,
}

impl Check {
    fn ingress(&mut self, object: &Value, metadata: &ObjectMeta) {
        let spec = &object["spec"];
        let of_tls = items(&spec["tls"]).flat_map(|entry| items(&entry["hosts"]));
        let mut hosts = Vec::from_iter(items(&spec["rules"]).map(|rule| &rule["host"]).chain(of_tls).map(text));
        hosts.extend(spec["rules"].is_null().then_some(""));
        let backends =
            items(&spec["rules"]).flat_map(|rule| items(&rule["http"]["paths"])).map(|path| &path["backend"]);
        let services = Vec::from_iter(backends.chain([&spec["defaultBackend"]]).map(|backend| &backend["service"]));
        self.add("ingress", object, &hosts, &services);
        let redirect = foreign_https_only(metadata);
        self.lines.extend(redirect.map(|key| format!("ingress {} redirects to HTTPS because of {key}.", id(object))));
    }

    fn gateway_api(&mut self, kind: &str, object: Value, has_class: bool) {
        let spec = &object["spec"];
        let references = items(&spec["parentRefs"]).chain(spec.get("parentRef"));
        let named = Vec::from_iter(references.map(|reference| target(reference, &object)));
        let parents = Vec::from_iter(self.parents.iter().filter(|parent| named.contains(&id(parent))));
        if !has_class && parents.is_empty() {
            return;
        }
        // A listener within a reserved domain opens that domain to its routes.
        let is_opened = |host: &str| {
            let mut listeners = parents.iter().flat_map(|parent| items(&parent["spec"]["listeners"]));
            listeners
                .any(|listener| self.owners.reservation(text(&listener["hostname"])) == self.owners.reservation(host))
                && self.owners.reservation(host).is_some()
        };
        let of_route = items(&spec["hostnames"]).map(text).filter(|host| !is_opened(host));
        let hosts =
            Vec::from_iter(of_route.chain(items(&spec["listeners"]).map(|listener| text(&listener["hostname"]))));
        let services = Vec::from_iter(items(&spec["rules"]).flat_map(|rule| items(&rule["backendRefs"])));
        self.add(kind, &object, &hosts, &services);
        if !spec["listeners"].is_null() {
            self.parents.push(object);
        }
    }

    fn add(&mut self, kind: &str, object: &Value, hosts: &[&str], services: &[&Value]) {
        let namespace = text(&object["metadata"]["namespace"]);
        let mut effects = Vec::from_iter(access_control(object).map(|key| format!("is blocked by {key}")));
        for service in services.iter().map(|service| target(service, object)) {
            effects.extend(self.protected.get(&service).map(|key| format!("is blocked by {key} of service {service}")));
        }
        for host in hosts {
            let is_covered =
                |domain: &&str| host.is_empty() || host.strip_prefix('*').is_some_and(|end| domain.ends_with(end));
            let covered = self.owners.refused_domains(namespace).filter(is_covered);
            let lost = covered.chain(self.owners.refuses(host, namespace).then_some(*host));
            effects.extend(lost.map(|name| format!("does not get {name}, which acme-domain-owners reserves")));
        }
        self.lines.extend(effects.iter().map(|effect| format!("{kind} {} {effect}.", id(object))));
    }
}
