//! Checks who serves a host and with which certificate, for Ingresses and Gateway API together.

use super::*;
use crate::gateway::tests::cache;
use crate::gateway::{self, Endpoint};
use crate::table::{Entrance, Query};
use kubus_gateway_api::Resources;
use kubus_proto::gateway_api::CONTROLLER;
use serde_json::{Value, json};

fn key(id: &str) -> Key {
    id.split_once('/').map(|(namespace, name)| (namespace.to_owned(), name.to_owned())).expect("namespace/name")
}

fn object(kind: &str, id: &str, spec: Value) -> Value {
    json!({"kind": kind, "metadata": {"namespace": key(id).0, "name": key(id).1}, "spec": spec})
}

fn ingress(id: &str, rule: &str, secret: &str, annotations: &str) -> Value {
    let mut ingress = json!(fixtures::ingress(&key(id).1, rule, annotations));
    ingress["metadata"]["namespace"] = json!(key(id).0);
    ingress["spec"]["tls"] = json!([{"secretName": secret}]);
    ingress
}

fn listener(id: &str, host: &str, secret: &str) -> Value {
    let listener = json!({"name": "l", "port": 443, "protocol": "HTTPS", "hostname": host,
        "tls": {"certificateRefs": [{"name": secret}]}, "allowedRoutes": {"namespaces": {"from": "All"}}});
    object("Gateway", id, json!({"gatewayClassName": "kubus", "listeners": [listener]}))
}

fn route(id: &str, gateway: &str, hosts: &[&str]) -> Value {
    let parent = json!({"namespace": key(gateway).0, "name": key(gateway).1});
    object("HTTPRoute", id, json!({"parentRefs": [parent], "hostnames": hosts}))
}

/// `pay.test` is reserved for `shop`. The objects of `guest` count as older, by their names.
struct Cluster {
    secrets: Secrets,
    known: Vec<(&'static str, Arc<Contents>)>,
    compiled: Compiled,
}

impl Cluster {
    fn with(objects: &[Value]) -> Self {
        let hosts =
            [("guest/tls", "pay.test"), ("shop/tls", "pay.test"), ("shop/new", "pay.test"), ("shop/partial", "b.test")];
        let known = Vec::from(hosts.map(|(id, host)| (id, fixtures::certificate(host))));
        let secrets = known.iter().map(|(id, contents)| (key(id), Some(contents.clone()))).collect();
        let mut cluster = Self { secrets, known, compiled: Compiled::default() };
        cluster.apply(objects);
        cluster
    }

    fn apply(&mut self, objects: &[Value]) -> &Self {
        let of_kind = |kind: &str| Vec::from_iter(objects.iter().filter(|object| object["kind"] == kind).cloned());
        let ingresses =
            of_kind("Ingress").into_iter().map(|json| Arc::new(serde_json::from_value(json).expect("an Ingress")));
        let services =
            of_kind("Service").into_iter().map(|json| Arc::new(serde_json::from_value(json).expect("a Service")));
        let observed = Observed { ingresses: ingresses.collect(), services: services.collect(), ..Observed::default() };
        let resources = Resources {
            classes: cache(&[json!({"metadata": {"name": "kubus"}, "spec": {"controllerName": CONTROLLER}})]),
            gateways: cache(&of_kind("Gateway")),
            http_routes: cache(&of_kind("HTTPRoute")),
            ..Resources::default()
        };
        let mut regexes = Regexes::default();
        let mut compiler = Compiler::new(&observed, &self.secrets, &mut regexes);
        compiler.compiled.table.anywhere.owners = DomainOwners::new([("pay.test", "shop")]);
        compiler.previous = Arc::new(self.compiled.served.clone());
        compiler.add_ingresses(&observed);
        let endpoint = Endpoint { addresses: Vec::new(), has_spare_addresses: false, http_port: 80, https_port: 443 };
        gateway::add(&mut compiler, &resources, &endpoint);
        compiler.report_conflicts();
        self.compiled = compiler.compiled;
        self
    }

    /// The namespace that gets an HTTPS request, and the Secret of its certificate.
    fn serves(&self, host: &str) -> (&str, &str) {
        let request = http::Request::new(()).into_parts().0;
        let query =
            Query { entrance: Entrance { address: None, port: 443 }, request: Some(&request), ..Query::of_host(host) };
        let table = &self.compiled.table;
        let served =
            table.termination(&query).map_or_else(|| table.served_certificate(host), |own| own.certificate(host));
        let secret = self
            .known
            .iter()
            .find(|(_, known)| known.certificate.as_ref().ok().map(Arc::as_ptr) == served.map(Arc::as_ptr));
        let namespace = table.find(&query, "/login", b"/login").map_or("", |found| &found.rule.route.ingress.0);
        (namespace, secret.map_or("", |(id, _)| id))
    }

    fn reasons(&self, id: &str) -> Vec<&str> {
        let own = self.compiled.problems.iter().filter(|problem| problem.subject.key == key(id));
        Vec::from_iter(BTreeSet::from_iter(own.map(|problem| problem.reason)))
    }
}

#[test]
fn reserved_host_gets_no_rule_or_certificate_of_another_namespace() {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let mut guests = vec![vec![ingress("guest/i", "www.pay.test/", "tls", "from-to-www-redirect=true")]];
    for host in ["pay.test", "*.test", ""] {
        guests.push(vec![ingress("guest/i", &format!("{host}/login"), "tls", "")]);
        guests.push(vec![ingress("guest/i", &format!("{host}/"), "tls", "server-snippet=x")]);
        guests.push(vec![object("Ingress", "guest/i", json!({"rules": [{"host": host}], "defaultBackend": backend}))]);
        guests.push(vec![listener("guest/g", host, "tls"), route("guest/r", "guest/g", &[])]);
        guests.push(vec![listener("guest/g", host, "tls"), route("guest/r", "guest/g", &["pay.test"])]);
    }
    for guest in guests {
        assert_eq!(Cluster::with(&guest).serves("pay.test"), ("", ""), "{guest:?}");
        let gateway = vec![listener("shop/g", "pay.test", "tls"), route("shop/r", "shop/g", &[])];
        for owner in [vec![ingress("shop/i", "pay.test/", "tls", "")], gateway] {
            let all = [guest.clone(), owner].concat();
            assert_eq!(Cluster::with(&all).serves("pay.test"), ("shop", "shop/tls"), "{all:?}");
        }
    }
}

#[test]
fn gateway_is_shared_for_a_reserved_host_only_by_its_owners_choice() {
    for (gateway, hostname, user, expected) in [
        ("shop/g", "*.pay.test", "guest/r", ("guest", "shop/tls")),
        ("shop/g", "*.test", "guest/r", ("", "shop/tls")),
        ("guest/g", "*.test", "shop/r", ("shop", "guest/tls")),
    ] {
        let cluster = Cluster::with(&[listener(gateway, hostname, "tls"), route(user, gateway, &["eu.pay.test"])]);
        assert_eq!(cluster.serves("eu.pay.test"), expected, "{gateway} {hostname}");
    }
}

#[test]
fn refused_and_shadowed_rules_are_reported_to_both_sides() {
    let guest = |rule, annotations| ingress("guest/x", rule, "", annotations);
    for (other, host, of_guest, of_shop) in [
        (guest("pay.test/", ""), "pay.test", "HostReserved", "HostContested"),
        (route("guest/x", "shop/g", &["pay.test", "c.test"]), "pay.test", "HostReserved", "HostContested"),
        (listener("guest/x", "*.pay.test", "tls"), "eu.pay.test", "HostReserved", "HostContested"),
        (guest("a.test/", ""), "a.test", "HostContested HostShared", "HostShared RuleShadowed"),
        (guest("a.test/x", "server-snippet=x"), "a.test", "HostContested HostShared", "HostShared RuleShadowed"),
        (route("guest/x", "shop/g", &["a.test"]), "a.test", "HostShared RuleShadowed", "HostContested HostShared"),
        (guest("a.test/login", ""), "a.test", "HostShared", "HostShared"),
        (guest("*.test/", ""), "a.test", "HostShared", "HostShared"),
        (guest("b.test/", ""), "a.test", "", ""),
    ] {
        let cluster = Cluster::with(&[
            other.clone(),
            listener("shop/g", "", "tls"),
            ingress("shop/i", &format!("{host}/"), "", ""),
        ]);
        assert_eq!(["guest/x", "shop/i"].map(|id| cluster.reasons(id).join(" ")), [of_guest, of_shop], "{other}");
    }
}

#[test]
fn older_ingress_does_not_replace_the_certificate_of_an_unreserved_host() {
    let shop = ingress("shop/i", "a.test/", "tls", "");
    let mut cluster = Cluster::with(std::slice::from_ref(&shop));
    assert_eq!(cluster.apply(&[shop, ingress("guest/i", "a.test/blog", "tls", "")]).serves("a.test").1, "shop/tls");
    assert!(cluster.reasons("guest/i").contains(&"CertificateShadowed"));
}

#[test]
fn previous_certificate_serves_until_the_new_one_exists() {
    let sites: [fn(&str) -> Value; 2] =
        [|secret| ingress("shop/x", "pay.test/", secret, ""), |secret| listener("shop/x", "pay.test", secret)];
    for site in sites {
        let mut cluster = Cluster::with(&[site("tls")]);
        cluster.secrets.insert(key("shop/tls"), None);
        for (secret, expected) in [("missing", "shop/tls"), ("other", "shop/tls"), ("new", "shop/new")] {
            assert_eq!(cluster.apply(&[site(secret)]).serves("pay.test").1, expected);
            assert_eq!(cluster.reasons("shop/x").contains(&"CertificateKept"), secret != "new");
        }
        cluster.secrets.insert(key("shop/new"), None);
        assert_eq!(cluster.apply(&[site("new")]).serves("pay.test").1, "", "its Secret was deleted");
    }
}

#[test]
fn previous_certificate_survives_a_partial_order_and_a_move_to_a_wildcard() {
    let site = |secret| ingress("shop/i", "eu.test/", secret, "kubus.io/acme=true");
    let mut to_wildcard = site("missing");
    to_wildcard["spec"]["tls"][0]["hosts"] = json!(["*.test"]);
    let mut cluster = Cluster::with(&[site("tls")]);
    assert_eq!(cluster.apply(&[to_wildcard]).serves("eu.test").1, "shop/tls");
    assert_eq!(cluster.apply(&[ingress("guest/i", "eu.test/", "missing", "")]).serves("eu.test").1, "");

    let site = |secret| ingress("shop/i", "pay.test/", secret, "kubus.io/acme=true");
    cluster.apply(&[site("tls")]);
    cluster.secrets.insert(key("shop/tls"), None);
    for secret in ["tls", "partial"] {
        assert_eq!(cluster.apply(&[site(secret)]).serves("pay.test").1, "shop/tls");
    }
}

#[test]
fn access_control_annotation_of_a_service_blocks_its_paths() {
    let mut service = object("Service", "shop/web", json!({}));
    service["metadata"]["annotations"] = json!({"konghq.com/plugins": "key-auth"});
    let cluster = Cluster::with(&[service, ingress("shop/web", "a.test/", "", "")]);
    assert!(
        cluster.compiled.table.find(&Query::of_host("a.test"), "/", b"/").expect("a rule").rule.refusal().is_some()
    );
    assert_eq!(cluster.reasons("shop/web"), ["RouteBlocked"]);
}
