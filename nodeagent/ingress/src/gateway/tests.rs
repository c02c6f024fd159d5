//! Checks the status and the table that Gateways and routes compile to.

use super::status::{Context, writes};
use super::*;
use crate::rules::{Observed, fixtures, key_of};
use crate::secrets::Secrets;
use crate::table::{Query, Regexes, Table};
use kubus_gateway_api::Write;
use kubus_proto::gateway_api::{CONTROLLER, GROUP};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;
use types::Object;

pub fn cache<S: DeserializeOwned + Default>(objects: &[Value]) -> Cache<S> {
    let objects =
        objects.iter().map(|object| kubus_client::stored::from_value::<Object<S>>(object).expect("an object"));
    let objects = objects.map(|object| (key_of(&object.metadata), Arc::new(object))).collect();
    Cache { version: Some("v1".to_owned()), is_synced: true, objects, ..Cache::default() }
}

fn object(name: &str, spec: Value) -> Value {
    json!({"metadata": {"namespace": "a", "name": name, "generation": 3}, "spec": spec})
}

fn gateway(name: &str, listeners: Value) -> Value {
    object(name, json!({"gatewayClassName": "kubus", "listeners": listeners}))
}

fn http(name: &str, hostname: &str) -> Value {
    json!({"name": name, "port": 80, "protocol": "HTTP", "hostname": hostname})
}

/// The table, and the new status of each object by name. `gateways` may include ListenerSets.
fn compile(gateways: &[Value], routes: &[Value], now_s: i64) -> (Table, BTreeMap<String, Value>) {
    compile_at([192, 0, 2, 1].into(), gateways, routes, now_s)
}

const HTTP: Entrance = Entrance { address: None, port: 8080 };

fn compile_at(address: IpAddr, gateways: &[Value], routes: &[Value], now_s: i64) -> (Table, BTreeMap<String, Value>) {
    let class = json!({"metadata": {"name": "kubus"}, "spec": {"controllerName": CONTROLLER}});
    let (sets, gateways): (Vec<_>, Vec<_>) = gateways.iter().cloned().partition(|one| one["kind"] == "ListenerSet");
    let resources = Resources {
        classes: cache(&[class]),
        gateways: cache(&gateways),
        listener_sets: cache(&sets),
        http_routes: cache(routes),
        ..Resources::default()
    };
    let service = serde_json::from_value(object("web", json!({"ports": [{"port": 80}]}))).expect("a Service");
    let observed = Observed { services: vec![Arc::new(service)], ..Observed::default() };
    let (secrets, mut regexes) =
        (Secrets::from([(("a".into(), "tls".into()), Some(fixtures::certificate("a.test")))]), Regexes::default());
    let mut compiler = Compiler::new(&observed, &secrets, &mut regexes);
    let endpoint = Endpoint {
        addresses: vec![address],
        has_spare_addresses: address.is_loopback(),
        http_port: 8080,
        https_port: 8443,
    };
    let outcome = add(&mut compiler, &resources, &endpoint);
    let now = jiff::Timestamp::from_second(now_s).expect("a time");
    let all = writes(&resources, &outcome, &Context { endpoint: &endpoint, unavailable: &BTreeMap::new(), now });
    let statuses = all.into_iter().filter_map(|write| match write {
        Write::PatchStatus { name, mut patch, .. } => Some((name, patch["status"].take())),
        Write::Create { .. } => None,
    });
    (compiler.compiled.table, statuses.collect())
}

/// The reasons of the conditions of `owner` that report a problem.
fn problems(owner: &Value) -> String {
    let all = owner["conditions"].as_array().expect("conditions").iter();
    let reasons = all.filter(|one| one["reason"] != one["type"]).filter_map(|one| one["reason"].as_str());
    reasons.filter(|reason| *reason != "NoConflicts").collect::<Vec<_>>().join(" ")
}

#[test]
fn a_listener_reports_why_it_is_not_served() {
    let https = |tls: Value| json!([{"name": "l", "port": 443, "protocol": "HTTPS", "tls": tls}]);
    for (listeners, expected) in [
        (json!([http("l", "")]), ""),
        (json!([http("l", "a.test"), http("m", "a.test")]), "HostnameConflict Invalid HostnameConflict"),
        (json!([{"name": "l", "port": 8443, "protocol": "HTTP"}]), "ProtocolConflict Invalid ProtocolConflict"),
        (json!([{"name": "l", "port": 53, "protocol": "UDP"}]), "UnsupportedProtocol Invalid"),
        (
            json!([{"name": "l", "port": 80, "protocol": "HTTP", "allowedRoutes": {"kinds": [{"kind": "TCPRoute"}]}}]),
            "InvalidRouteKinds",
        ),
        (https(json!({"certificateRefs": [{"name": "missing"}]})), "Invalid InvalidCertificateRef"),
        (https(json!({"certificateRefs": [{"kind": "ConfigMap", "name": "x"}]})), "Invalid InvalidCertificateRef"),
        (https(json!({"certificateRefs": [{"namespace": "b", "name": "x"}]})), "Invalid RefNotPermitted"),
        (https(json!({"mode": "Passthrough"})), "UnsupportedValue Invalid InvalidCertificateRef"),
    ] {
        let (_, statuses) = compile(&[gateway("g", listeners.clone())], &[], 0);
        assert_eq!(problems(&statuses["g"]["listeners"][0]), expected, "{listeners}");
    }
}

#[test]
fn a_gateway_with_an_unsupported_restriction_serves_nothing() {
    let route =
        object("r", json!({"parentRefs": [{"name": "g"}], "rules": [{"backendRefs": [{"name": "web", "port": 80}]}]}));
    let request = http::Request::new(()).into_parts().0;
    let query = Query { entrance: HTTP, request: Some(&request), ..Query::of_host("a.test") };
    for (field, value, expected) in [
        ("addresses", json!([{"value": "192.0.2.1"}]), ""),
        ("addresses", json!([{"type": "IPAddress"}]), ""),
        ("addresses", json!([{"value": "10.0.0.1"}]), "AddressNotUsable"),
        ("addresses", json!([{"type": "Hostname", "value": "a.test"}]), "UnsupportedAddress Invalid"),
        ("tls", json!({"frontend": {"default": {}}}), ""),
        ("tls", json!({"perPort": []}), "Invalid Invalid"),
        ("infrastructure", json!({"parametersRef": {"name": "x"}}), "InvalidParameters Invalid"),
    ] {
        let mut gateway = gateway("g", json!([http("l", "")]));
        gateway["spec"][field] = value;
        let (table, statuses) = compile(&[gateway], std::slice::from_ref(&route), 0);
        assert_eq!(problems(&statuses["g"]), expected);
        assert_eq!(table.find(&query, "/", b"/").is_ok(), expected.is_empty(), "{field}");
    }
}

#[test]
fn unmatched_path_reaches_broader_routes_only_of_the_hosts_namespaces() {
    let placed = |namespace: &str, mut object: Value| {
        object["metadata"]["namespace"] = json!(namespace);
        object
    };
    let mut shared = http("l", "");
    shared["allowedRoutes"] = json!({"namespaces": {"from": "All"}});
    let gateways = [gateway("g", json!([shared])), placed("own", gateway("h", json!([http("l", "own.test")])))];
    let parents = json!([{"namespace": "a", "name": "g"}]);
    let rules = json!([{"matches": [{"path": {"value": "/cart"}}]}]);
    let shop =
        placed("shop", object("shop", json!({"parentRefs": parents, "hostnames": ["shop.test"], "rules": rules})));
    let request = http::Request::new(()).into_parts().0;
    for (namespace, expected) in [("shop", true), ("a", true), ("other", false)] {
        let all = placed(namespace, object("all", json!({"parentRefs": parents})));
        let (table, _) = compile(&gateways, &[shop.clone(), all], 0);
        let is_served = |host| {
            table.find(&Query { entrance: HTTP, request: Some(&request), ..Query::of_host(host) }, "/x", b"/x").is_ok()
        };
        assert_eq!(["shop.test", "own.test", "blog.test"].map(is_served), [expected, false, true], "{namespace}");
    }
}

#[test]
fn a_route_reports_why_it_is_not_accepted() {
    let gateways = [gateway("g", json!([http("l", "*.a.test")]))];
    let backend = |backend: Value| json!({"rules": [{"backendRefs": [backend]}]});
    let framing = json!({"type": "RequestHeaderModifier", "requestHeaderModifier": {"remove": ["Content-Length"]}});
    for (mut spec, expected) in [
        (backend(json!({"name": "web", "port": 80, "weight": 2})), ""),
        (json!({"hostnames": ["*.test"]}), ""),
        (json!({"hostnames": ["a.test"]}), "NoMatchingListenerHostname"),
        (json!({"parentRefs": [{"name": "g", "sectionName": "x"}]}), "NoMatchingParent"),
        (json!({"parentRefs": [{"name": "g", "port": 8080}]}), "NoMatchingParent"),
        (backend(json!({"name": "web", "port": 81})), "BackendNotFound"),
        (backend(json!({"kind": "Bucket", "name": "web"})), "InvalidKind"),
        (json!({"rules": [{"filters": [{"type": "ExternalAuth"}]}]}), "UnsupportedValue"),
        (json!({"rules": [{"filters": [{"type": "RequestMirror"}]}]}), "BackendNotFound"),
        (json!({"rules": [{"retry": {"attempts": 11}}]}), "UnsupportedValue"),
        (json!({"rules": [{"filters": [framing]}]}), "UnsupportedValue"),
        (json!({"rules": [{"sessionPersistence": {}}, {"name": "fine"}]}), "UnsupportedValue"),
        (
            json!({"rules": [{"matches": [{"path": {"type": "RegularExpression", "value": "/a)|(b"}}]}]}),
            "UnsupportedValue",
        ),
    ] {
        if spec["parentRefs"].is_null() {
            spec["parentRefs"] = json!([{"name": "g"}]);
        }
        let (_, statuses) = compile(&gateways, &[object("r", spec.clone())], 0);
        assert_eq!(problems(&statuses["r"]["parents"][0]), expected, "{spec}");
    }
}

#[test]
fn a_current_status_is_not_written_again_and_other_controllers_keep_theirs() {
    let mut gateways = [gateway("g", json!([http("l", "")]))];
    let mut routes = [object("r", json!({"parentRefs": [{"name": "g"}, {"name": "foreign"}]}))];
    let foreign = json!({"parentRef": {"name": "foreign"}, "controllerName": "example.com/other"});
    routes[0]["status"] = json!({"parents": [foreign]});
    let (_, first) = compile(&gateways, &routes, 0);
    assert_eq!(first["r"]["parents"][0], foreign);
    assert_eq!(first["r"]["parents"][1]["parentRef"], json!({"group": GROUP, "kind": "Gateway", "name": "g"}));
    assert_eq!(
        (&first["g"]["listeners"][0]["attachedRoutes"], &first["g"]["conditions"][0]["observedGeneration"]),
        (&json!(1), &json!(3))
    );
    (gateways[0]["status"], routes[0]["status"]) = (first["g"].clone(), first["r"].clone());
    let (_, second) = compile(&gateways, &routes, 60);
    assert!(!second.contains_key("g") && !second.contains_key("r"), "{second:?}");
    assert_eq!(compile(&[], &routes, 60).1["r"], json!({"parents": [foreign]}));
}

#[test]
fn overlapping_gateways_get_their_own_addresses_or_a_condition() {
    let mut gateways = ["g", "h"].map(|name| gateway(name, json!([http("l", "")])));
    let routes = [("r", "g"), ("s", "h")].map(|(name, parent)| object(name, json!({"parentRefs": [{"name": parent}]})));
    let (_, statuses) = compile(&gateways, &routes, 0);
    assert_eq!(["r", "s"].map(|name| problems(&statuses[name]["parents"][0])), ["", "HostnameConflict"]);

    let (request, loopback) = (http::Request::new(()).into_parts().0, IpAddr::from([127, 0, 0, 1]));
    let (table, statuses) = compile_at(loopback, &gateways, &routes, 0);
    assert_eq!(["g", "h"].map(|name| &statuses[name]["addresses"][0]["value"]), ["127.0.0.1", "127.80.0.1"]);
    for (address, expected) in [(None, "httproute/r"), (Some([127, 80, 0, 1].into()), "httproute/s")] {
        let query = Query { entrance: Entrance { address, ..HTTP }, request: Some(&request), ..Query::of_host("x") };
        assert_eq!(table.find(&query, "/", b"/").expect("a rule").rule.route.ingress.1, expected);
    }
    gateways[1]["status"]["addresses"] = statuses["h"]["addresses"].clone();
    assert_eq!(compile_at(loopback, &gateways[1..], &[], 0).1["h"]["addresses"], statuses["h"]["addresses"]);
}

#[test]
fn features_are_sorted_and_retries_need_the_experimental_channel() {
    for is_experimental in [false, true] {
        let all = features::supported(is_experimental);
        assert!(all.is_sorted() && !all.contains(&""));
        assert_eq!(all.contains(&"HTTPRouteRetry"), is_experimental);
    }
}

fn listener_set(namespace: &str, name: &str, listeners: Value) -> Value {
    json!({"kind": "ListenerSet", "metadata": {"namespace": namespace, "name": name},
        "spec": {"parentRef": {"namespace": "a", "name": "g"}, "listeners": listeners}})
}

#[test]
fn listener_set_needs_permission_and_yields_to_earlier_listeners() {
    let mut objects = vec![
        gateway("g", json!([http("own", "own.test")])),
        listener_set("a", "first", json!([http("l", "set.test"), http("m", "own.test")])),
        listener_set("a", "second", json!([http("l", "set.test"), {"name": "m", "port": 80, "protocol": "TCP"}])),
        listener_set("b", "foreign", json!([http("l", "foreign.test")])),
    ];
    assert_eq!(problems(&compile(&objects, &[], 0).1["first"]), "NotAllowed NotAllowed");
    objects[0]["spec"]["allowedListeners"] = json!({"namespaces": {"from": "Same"}});
    let (_, statuses) = compile(&objects, &[], 0);
    assert_eq!(
        ["g", "first", "second", "foreign"].map(|name| problems(&statuses[name])),
        ["", "ListenersNotValid", "ListenersNotValid ListenersNotValid", "NotAllowed NotAllowed"]
    );
    for (name, position, reason) in
        [("first", 1, "HostnameConflict"), ("second", 0, "HostnameConflict"), ("second", 1, "ProtocolConflict")]
    {
        assert_eq!(problems(&statuses[name]["listeners"][position]), [reason; 3].join(" "), "{name}");
    }
    assert_eq!(statuses["g"]["attachedListenerSets"], 1);
    assert!(statuses["g"]["listeners"][1].is_null());
}

#[test]
fn route_attaches_only_to_the_listeners_of_the_parent_that_it_names() {
    let mut objects =
        [gateway("g", json!([http("own", "")])), listener_set("a", "set", json!([http("l", "set.test")]))];
    objects[0]["spec"]["allowedListeners"] = json!({"namespaces": {"from": "All"}});
    let request = http::Request::new(()).into_parts().0;
    for (kind, name, expected) in [("Gateway", "g", [true, false]), ("ListenerSet", "set", [false, true])] {
        let route = object("r", json!({"parentRefs": [{"kind": kind, "name": name}]}));
        let (table, statuses) = compile(&objects, &[route], 0);
        let is_served = |host| {
            table.find(&Query { entrance: HTTP, request: Some(&request), ..Query::of_host(host) }, "/", b"/").is_ok()
        };
        assert_eq!(["other.test", "set.test"].map(is_served), expected, "{kind}");
        assert_eq!(statuses["r"]["parents"][0]["parentRef"]["kind"], kind);
    }
}

#[test]
fn listener_without_a_usable_client_ca_is_not_accepted() {
    for (reference, expected) in [
        (json!({"kind": "ConfigMap", "name": "missing"}), "InvalidCACertificateRef"),
        (json!({"kind": "Secret", "name": "ca"}), "InvalidCACertificateKind"),
        (json!({"kind": "ConfigMap", "namespace": "b", "name": "ca"}), "RefNotPermitted"),
    ] {
        let https = |name, port| json!({"name": name, "port": port, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "tls"}]}});
        let mut gateway = gateway("g", json!([https("l", 443), https("exempt", 444), http("plain", "")]));
        let default = json!({"validation": {"caCertificateRefs": [reference]}});
        gateway["spec"]["tls"] = json!({"frontend": {"default": default, "perPort": [{"port": 444, "tls": {}}]}});
        let (_, statuses) = compile(&[gateway], &[], 0);
        let found = [0, 1, 2].map(|position| problems(&statuses["g"]["listeners"][position]));
        assert_eq!(found, [&format!("NoValidCACertificate Invalid {expected}"), "", ""]);
    }
}
