//! An imported route behaves as it did in Traefik, or the plan stops. The expected values are those of Traefik 3.7.

use super::tests::{CONTAINER, HOST, converted, converted_with, custom, ingress, route, source, stock, traefik, with};
use crate::import::tests::assert_plan;
use serde_json::{Value, json};

const NGINX: &str = "nginx.ingress.kubernetes.io/";
const FINE: &str = "create    ingress/web";
const GUARDED: &str = "--entryPoints.websecure.http.middlewares=edge-lan@kubernetescrd";

fn site() -> Value {
    ingress("web", "a.test/", &[])
}

/// The same site as an Ingress and as an IngressRoute, on all entry points.
fn sites() -> [Value; 2] {
    [site(), with(route("web", HOST, &[]), "/spec", "entryPoints", json!([]))]
}

fn annotated(object: Value, key: &str, value: &str) -> Value {
    with(object, "/metadata/annotations", key, json!(value))
}

fn class(name: &str, controller: &str) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": name},
        "spec": {"controller": controller}})
}

fn service(name: &str, port: Value, annotations: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "shop", "annotations": annotations},
        "spec": {"selector": {"app": name}, "ports": [port]}})
}

/// [`site`], with this port of the Service `name`.
fn site_of(name: &str, port: &Value) -> Value {
    let backend = json!({"service": {"name": name, "port": {"number": port["port"]}}});
    with(site(), "/spec/rules/0/http/paths/0", "backend", backend)
}

/// Each of `expected` is in the converted manifests, or is absent from them if it starts with `!`.
#[track_caller]
fn assert_converted(objects: &[Value], expected: &[&str]) {
    let text = converted(objects);
    for part in expected {
        let holds = part.strip_prefix('!').map_or(text.contains(part), |absent| !text.contains(absent));
        assert!(holds && !text.is_empty(), "{part}\n{text}");
    }
}

#[test]
fn route_gets_traefiks_defaults_and_settings() {
    const PLAIN: &str = "/ssl-redirect: \"false\"";
    const FORCED: &str = "force-ssl-redirect: \"true\"";
    for (arguments, expected) in [
        (
            "--ping",
            &["hsts: \"false\"", "read-timeout: \"31536000\"", "underscore-headers: \"true\"", PLAIN, "!force"][..],
        ),
        ("--serversTransport.forwardingTimeouts.responseHeaderTimeout=2m", &["read-timeout: \"120\""]),
        ("--entryPoints.web.http.aliasHeadersStrategy=delete", &["!underscore"]),
        ("--entryPoints.web.http.redirections.entryPoint.to=websecure", &[FORCED, "!/ssl-redirect"]),
        ("--entryPoints.websecure.asDefault", &[FORCED]),
        ("--entryPoints.websecure.http.tls.certResolver=acme", &["secretName: web-tls", "- a.test", "acme: \"true\""]),
        ("--configFile=/traefik.json", &["!ssl-redirect"]),
    ] {
        for site in sites() {
            assert_converted(&[site, traefik(arguments)], expected);
        }
    }
    assert_converted(&[ingress("web", "a.test/", &["tls.certresolver=acme"])], &[FORCED, "web-tls", "!certresolver"]);
    let redirect = with(route("plain", "HostRegexp(`.+`)", &["m"]), "/spec", "entryPoints", json!(["web"]));
    let middleware = custom("Middleware", "m", json!({"redirectScheme": {"scheme": "https"}}));
    assert_converted(&[site(), redirect, middleware], &["!ssl-redirect"]);
}

#[test]
fn hsts_and_password_header_follow_the_middlewares() {
    for (spec, expected, is_exact) in [
        (
            json!({"headers": {"stsSeconds": 5, "stsIncludeSubdomains": true, "stsPreload": true}}),
            "hsts: max-age=5; includeSubDomains; preload",
            true,
        ),
        (
            json!({"headers": {"stsSeconds": 5, "customResponseHeaders": {"Strict-Transport-Security": "max-age=3"}}}),
            "hsts: max-age=3",
            true,
        ),
        (json!({"headers": {"stsSeconds": 0, "forceSTSHeader": true}}), "hsts: max-age=9", true),
        (json!({"headers": {"stsSeconds": 5, "isDevelopment": true}}), "hsts: max-age=9", true),
        (json!({"headers": {"stsSeconds": 5, "frameDeny": true}}), "hsts: max-age=5", false),
        (json!({"basicAuth": {"secret": "users"}}), "pass-authorization: \"true\"", true),
        (json!({"basicAuth": {"secret": "users", "removeHeader": true}}), "pass-authorization: \"false\"", true),
    ] {
        let both = ["middlewares=shop-m@kubernetescrd,shop-later@kubernetescrd"];
        for site in [route("web", HOST, &["m", "later"]), ingress("web", "a.test/", &both)] {
            let later = custom("Middleware", "later", json!({"headers": {"stsSeconds": 9}}));
            let objects = [site, custom("Middleware", "m", spec.clone()), later];
            assert_converted(&objects, &[expected]);
            assert_plan(&source(&objects), "", if is_exact { FINE } else { "!cannot work here" });
        }
    }
}

#[test]
fn pods_get_the_protocol_that_traefik_chose() {
    let setting = |name: &str, value: &str| json!({format!("traefik.ingress.kubernetes.io/service.{name}"): value});
    let unverified = traefik("--serversTransport.insecureSkipVerify=true");
    for (port, annotations, expected) in [
        (json!({"port": 443}), json!({}), "protocol: HTTPS"),
        (json!({"port": 8443, "name": "https-ui"}), json!({}), "protocol: HTTPS"),
        (json!({"port": 443, "name": "grpc"}), json!({}), "protocol: GRPCS"),
        (json!({"port": 443}), setting("serversscheme", "http"), "!protocol"),
        (json!({"port": 80}), setting("serversScheme", "h2c"), "protocol: GRPC\n"),
        (json!({"port": 80, "appProtocol": "kubernetes.io/h2c"}), json!({}), "protocol: HTTP\n"),
    ] {
        let objects = [site_of("api", &port), service("api", port, annotations), unverified.clone()];
        assert_converted(&objects, &[expected]);
        assert_plan(&source(&objects), "", FINE);
    }
    for (number, annotations, expected) in [
        (443, json!({}), "Traefik verified"),
        (443, setting("serverstransport", "shop-mtls@kubernetescrd"), "service.serverstransport, which"),
        (80, setting("sticky.cookie", "true"), "service.sticky.cookie, which"),
        (80, setting("passhostheader", "false"), "service.passhostheader, which"),
    ] {
        let port = json!({"port": number});
        let objects = source(&[site_of("api", &port), service("api", port, annotations)]);
        assert_plan(&objects, "", "!cannot work here");
        assert_plan(&objects, "--allow shop/ingress/web:backend", expected);
    }
    let port = json!({"port": 443});
    let mixed = with(
        site_of("api", &port),
        "/spec",
        "defaultBackend",
        json!({"service": {"name": "web", "port": {"number": 80}}}),
    );
    assert_plan(
        &source(&[mixed, service("api", port, json!({})), unverified]),
        "--allow-unsupported",
        "different values",
    );
}

#[test]
fn annotation_that_traefik_ignored_stops_the_plan_if_it_changes_the_route() {
    for (rule, name, value, is_changed) in [
        ("a.test/api", "rewrite-target", "/", true),
        ("a.test/", "rewrite-target", "/", false),
        ("a.test/", "proxy-body-size", "1m", true),
        ("a.test/", "proxy-body-size", "0", false),
        ("a.test/", "ssl-redirect", "true", true),
        ("a.test/", "ssl-redirect", "false", false),
        ("a.test/", "allowlist-source-range", "10.0.0.0/8", false),
    ] {
        let objects = [annotated(ingress("web", rule, &[]), &format!("{NGINX}{name}"), value)];
        assert_plan(&source(&objects), "", if is_changed { "!cannot work here" } else { FINE });
        assert_converted(&objects, &[name]);
    }
}

#[test]
fn route_that_traefik_did_not_serve_is_not_published() {
    for (setting, is_served) in [
        ("namespaces=blog", false),
        ("namespaces=blog,shop", true),
        ("labelSelector=public=yes", false),
        ("labelSelector=!private", true),
        ("ingressClass=outer", false),
    ] {
        let deployment =
            traefik(&format!("--providers.kubernetesIngress.{setting} --providers.kubernetesCRD.{setting}"));
        for site in sites() {
            assert_plan(
                &source(&[site, deployment.clone()]),
                "--allow-unsupported",
                if is_served { FINE } else { "!did not serve it" },
            );
        }
    }
    let port = json!({"port": 80});
    let outside = with(service("nas", port.clone(), json!({})), "/spec", "externalName", json!("nas.lan"));
    assert_plan(&source(&[site_of("nas", &port), outside]), "--allow-unsupported", "!allowexternalnameservices");
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let partial = with(ingress("web", "a.test/open", &[]), "/spec", "defaultBackend", backend);
    assert_plan(&source(&[partial]), "--allow-unsupported", "!ignored its defaultBackend");
}

#[test]
fn ingress_of_another_class_that_traefik_served_keeps_its_protection() {
    const PROVIDER: &str = "--providers.kubernetesIngressNGINX";
    const LIST: &str = "allowlist-source-range: 10.0.0.0/8";
    let of_class = |name: &str| with(site(), "/spec", "ingressClassName", json!(name));
    let nginx = |arguments: &str| vec![of_class("nginx"), class("nginx", "k8s.io/ingress-nginx"), traefik(arguments)];
    let guarded = nginx(&format!("{PROVIDER} {GUARDED}"));
    assert_converted(&guarded, &[LIST, "hsts: \"false\"", "!read-timeout", "!ssl-redirect"]);
    let two_classes = [guarded.clone(), vec![class("traefik", "traefik.io/ingress-controller")]].concat();
    assert!(converted_with(&two_classes, "--ingress-class nginx=nginx").contains(LIST));
    assert_eq!(converted(&nginx(GUARDED)), "", "ingress-nginx itself served it");

    for (setting, classes) in [
        ("kubernetesIngressNGINX.controllerClass=example.com/edge", vec![class("edge", "example.com/edge")]),
        ("kubernetesIngress.ingressClass=edge", vec![]),
    ] {
        let objects = [vec![of_class("edge"), traefik(&format!("--providers.{setting} {GUARDED}"))], classes].concat();
        assert!(converted_with(&objects, "--ingress-class edge=edge").contains(LIST), "{setting}");
    }

    let mut with_own_list = guarded;
    with_own_list[0] = annotated(of_class("nginx"), &format!("{NGINX}allowlist-source-range"), "0.0.0.0/0");
    for (objects, expected) in [
        (with_own_list, "!without the middlewares of its entry point"),
        (nginx(&format!("{PROVIDER}.globalAuthURL=http://sso")), "!globalAuthURL, which is not converted"),
        (nginx("--configFile=/traefik.json"), "!settings in --configFile"),
        (nginx(&format!("{PROVIDER} {GUARDED} --entryPoints.web.proxyProtocol.insecure")), "!PROXY protocol"),
    ] {
        assert_plan(&source(&objects), "--allow-unsupported --ingress-class nginx=nginx", expected);
    }
}

#[test]
fn ingress_keeps_a_controller_that_applies_its_middlewares() {
    let released =
        |class: Value| with(class, "/metadata", "annotations", json!({"meta.helm.sh/release-namespace": "shop"}));
    let objects = source(&[site(), released(class("traefik", "traefik.io/ingress-controller")), traefik(GUARDED)]);
    assert_plan(&objects, "--ingress-class traefik=traefik", FINE);
    assert_plan(&objects, "--allow-unsupported --ingress-class traefik=nginx", "!would not protect it as Traefik did");
    let objects = source(&[site(), released(class("other", "example.com/other")), traefik(GUARDED)]);
    assert_plan(&objects, "--allow-unsupported --ingress-class traefik=other", "!would not protect it as Traefik did");
}

#[test]
fn gateway_route_is_not_published_without_traefiks_protection() {
    const GROUP: &str = "gateway.networking.k8s.io";
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "httproutes"}, "spec": {"group": GROUP, "names": {"kind": "HTTPRoute", "plural": "httproutes"}}});
    let route = json!({"apiVersion": format!("{GROUP}/v1"), "kind": "HTTPRoute", "metadata": {"name": "web", "namespace": "shop"},
        "spec": {"parentRefs": [{"name": "edge", "namespace": "kube-system"}], "rules": [{"backendRefs": [{"name": "web"}]}]}});
    let objects = |arguments: &str| vec![definition.clone(), route.clone(), traefik(arguments)];
    let open = objects("--providers.kubernetesGateway");
    assert_plan(&source(&open), "", "create    httproute/web");
    assert_converted(&open, &["request: 0s"]);
    let guarded = objects(&format!("--providers.kubernetesGateway {GUARDED}"));
    assert_plan(&source(&guarded), "--allow-unsupported", "!--allow shop/httproute/web:entry-point");
    assert_plan(&source(&objects(GUARDED)), "", "create    httproute/web");
    let limited = with(stock()[1].clone(), "/spec", "loadBalancerSourceRanges", json!(["10.0.0.0/8"]));
    assert_plan(&source(&[open, vec![limited]].concat()), "--allow-unsupported", "!loadBalancerSourceRanges");
}

#[test]
fn policy_admits_the_built_in_controller_only_where_it_admitted_traefik() {
    const ADDED: &str = "create    networkpolicy/site-kubus-ingress";
    const CLOSED: &str = "!cannot work here";
    let port = json!({"port": 80});
    let pods = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "api", "namespace": "shop"},
        "spec": {"template": {"metadata": {"labels": {"app": "api"}}, "spec": {"containers": [{}]}}}});
    let node =
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "pi"}, "spec": {"podCIDR": "10.42.0.0/24"}});
    let objects = |spec: Value| {
        let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"name": "site", "namespace": "shop"}, "spec": spec});
        vec![site_of("api", &port), service("api", port.clone(), json!({})), pods.clone(), node.clone(), policy]
    };
    let admitting = |peer: &Value| {
        let rules = json!([{"from": [peer], "ports": [{"port": 8080}]}, {"from": [{"podSelector": {}}], "ports": [{"port": 9090}]}]);
        objects(json!({"podSelector": {"matchLabels": {"app": "api"}}, "ingress": rules}))
    };
    let named = |name: &str| json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}});
    let traefik =
        with(named("kube-system"), "", "podSelector", json!({"matchLabels": {"app.kubernetes.io/name": "traefik"}}));
    for (peer, expected) in [
        (traefik.clone(), ADDED),
        (json!({"ipBlock": {"cidr": "10.42.0.0/16"}}), ADDED),
        (named("kube-system"), FINE),
        (json!({"ipBlock": {"cidr": "203.0.113.0/24"}}), FINE),
        (named("monitoring"), CLOSED),
    ] {
        assert_plan(&source(&admitting(&peer)), "", expected);
        assert_eq!(converted(&admitting(&peer)).contains("NetworkPolicy"), expected == ADDED, "{peer}");
    }
    assert_converted(
        &admitting(&traefik),
        &["name: kubus-ingress", "app: api", "port: 8080", "!9090", "!name: traefik"],
    );
    let on_host = with(stock()[0].clone(), CONTAINER.trim_end_matches("/containers/0"), "hostNetwork", json!(true));
    assert_plan(&source(&[admitting(&traefik), vec![on_host]].concat()), "", CLOSED);

    let egress = |peer: Value| {
        objects(
            json!({"podSelector": {}, "policyTypes": ["Egress"], "ingress": [{"from": [traefik]}], "egress": [{"to": [peer]}]}),
        )
    };
    assert_converted(&egress(named("kube-system")), &["!NetworkPolicy"]);
    assert_plan(&source(&egress(named("kube-system"))), "", FINE);
    assert_plan(&source(&egress(traefik.clone())), "", CLOSED);
}
