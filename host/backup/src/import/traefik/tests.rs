//! What IngressRoutes become, and that none of them publishes what was private.

use super::rule;
use crate::import::manifests;
use crate::import::tests::{assert_plan, with_plan};
use crate::mapping::Object;
use serde_json::{Value, json};

pub(super) const HOST: &str = "Host(`a.test`)";
const ADMIN: &str = "Host(`a.test`) && PathPrefix(`/admin`)";
pub(super) const CONTAINER: &str = "/spec/template/spec/containers/0";
const GUARD: &str = "middlewares=edge-lan@kubernetescrd";
const SSO: &str = "http://sso.edge.svc.cluster.local:9000/verify";

pub(super) fn custom(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "traefik.io/v1alpha1", "kind": kind, "metadata": {"name": name, "namespace": "shop"}, "spec": spec})
}

pub(super) fn route(name: &str, rule: &str, middlewares: &[&str]) -> Value {
    let middlewares = Vec::from_iter(middlewares.iter().map(|name| json!({"name": name})));
    let route = json!({"match": rule, "middlewares": middlewares, "services": [{"name": "web", "port": 80}]});
    custom("IngressRoute", name, json!({"entryPoints": ["websecure"], "routes": [route]}))
}

pub(super) fn with(mut object: Value, parent: &str, key: &str, value: Value) -> Value {
    object.pointer_mut(parent).expect("a parent")[key] = value;
    object
}

/// The Deployment and the Service of k3s' Traefik.
pub fn stock() -> [Value; 2] {
    let labels = json!({"app.kubernetes.io/name": "traefik"});
    let metadata = json!({"name": "traefik", "namespace": "kube-system", "labels": labels});
    let container = json!({"name": "traefik", "image": "rancher/mirrored-library-traefik:3.3.6",
        "args": ["--global.checknewversion", "--entryPoints.metrics.address=:9100/tcp",
            "--entryPoints.traefik.address=:8080/tcp", "--entryPoints.web.address=:8000/tcp",
            "--entryPoints.websecure.address=:8443/tcp", "--api.dashboard=true", "--ping=true",
            "--providers.kubernetescrd", "--providers.kubernetescrd.allowEmptyServices=true", "--providers.kubernetesingress",
            "--providers.kubernetesingress.ingressendpoint.publishedservice=kube-system/traefik",
            "--entryPoints.websecure.http.tls=true", "--log.level=INFO"],
        "env": [{"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        "ports": [{"name": "web", "containerPort": 8000}, {"name": "websecure", "containerPort": 8443}],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "tmp", "mountPath": "/tmp"}]});
    [
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata,
            "spec": {"template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}}}}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"type": "LoadBalancer", "selector": labels,
            "ports": [{"port": 80, "targetPort": "web"}, {"port": 443, "targetPort": "websecure"}]}}),
    ]
}

/// The stock Deployment with further arguments.
pub(super) fn traefik(arguments: &str) -> Value {
    let [mut deployment, _] = stock();
    let list = deployment.pointer_mut(&format!("{CONTAINER}/args")).and_then(Value::as_array_mut).expect("arguments");
    list.extend(arguments.split(' ').map(Value::from));
    deployment
}

/// `rule` is `HOST/PATH`, and then a path type if that is not `Prefix`. `annotations` are like `priority=9`.
pub(super) fn ingress(name: &str, rule: &str, annotations: &[&str]) -> Value {
    let (rule, path_type) = rule.split_once(' ').unwrap_or((rule, "Prefix"));
    let (host, path) = rule.split_at(rule.find('/').expect("a path"));
    let pairs = annotations.iter().map(|pair| pair.split_once('=').expect("a value"));
    let annotations =
        Value::from_iter(pairs.map(|(key, value)| (format!("traefik.ingress.kubernetes.io/router.{key}"), value)));
    let path =
        json!({"path": path, "pathType": path_type, "backend": {"service": {"name": "web", "port": {"number": 80}}}});
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": name, "namespace": "shop", "annotations": annotations},
        "spec": {"ingressClassName": "traefik", "rules": [{"host": host, "http": {"paths": [path]}}]}})
}

/// With a Service, a password file, the CRDs, the middleware `lan`, and the stock parts of Traefik that `objects` lack.
pub(super) fn source(objects: &[Value]) -> Vec<Value> {
    let definitions = ["IngressRoute", "Middleware"].map(|kind| {
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": kind},
            "spec": {"group": "traefik.io", "names": {"kind": kind, "plural": format!("{}s", kind.to_lowercase())}}})
    });
    let others = [
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "shop"}}),
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "users", "namespace": "shop"}, "data": {"users": "YTpi"}}),
        with(
            custom("Middleware", "lan", json!({"ipAllowList": {"sourceRange": ["10.0.0.0/8"]}})),
            "/metadata",
            "namespace",
            json!("edge"),
        ),
    ];
    let is_lacking = |part: &Value| {
        !objects.iter().any(|object| object["kind"] == part["kind"] && object["metadata"]["name"] == "traefik")
    };
    let traefik = Vec::from_iter(stock().into_iter().filter(is_lacking));
    [&definitions[..], &others[..], &traefik, objects].concat()
}

pub(super) fn converted(objects: &[Value]) -> String {
    converted_with(objects, "--allow-unsupported")
}

pub(super) fn converted_with(objects: &[Value], flags: &str) -> String {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    let objects = source(objects).into_iter().chain([namespace]).map(Object::from).collect();
    with_plan(objects, &format!("-f export {flags}"), &[], manifests::render)
}

#[test]
fn rule_becomes_its_alternatives() {
    for (text, expected) in [
        ("Host(`A.test`)", "a.test/"),
        ("Host(`a`, \"b\") && Path(`/x`)", "a/x= b/x="),
        ("Host(`a`) || Host(`b`) && PathPrefix(`/x`)", "a/ b/x"),
        (" (Host(`a`)||Host(`b`)) && (PathPrefix(`/x`))", "a/x b/x"),
        ("Host(`a`) && !PathPrefix(`/x`)", "a/?"),
        ("Host(`a`) && ClientIP(`10.0.0.0/8`)", "a/?"),
        ("Host(`a`) && Path(`/{id}`)", "a/?"),
        ("Host('a')", "/?"),
        ("Host(`a`) Host(`b`)", "/?"),
        ("(".repeat(100_000).as_str(), "/?"),
    ] {
        let describe = |found: &rule::Match| {
            let path = found.path_or_root();
            let mark = if found.unsupported.is_some() {
                "?"
            } else if path.is_exact {
                "="
            } else {
                ""
            };
            format!("{}{}{mark}", found.host.as_deref().unwrap_or_default(), path.text)
        };
        assert_eq!(Vec::from_iter(rule::parse(text).iter().map(describe)).join(" "), expected);
    }
}

#[test]
fn middleware_with_an_equivalent_becomes_annotations() {
    for (spec, expected) in [
        (json!({"ipWhiteList": {"sourceRange": ["10.0.0.0/8", "::1"]}}), "allowlist-source-range: 10.0.0.0/8,::1"),
        (
            json!({"chain": {"middlewares": [{"name": "lan", "namespace": "edge"}]}}),
            "allowlist-source-range: 10.0.0.0/8",
        ),
        (json!({"basicAuth": {"secret": "users"}}), "auth-secret: shop-users-htpasswd"),
        (json!({"stripPrefix": {"prefixes": ["/admin"]}}), "kubus.io/strip-prefix: /admin"),
        (json!({"stripPrefix": {"prefixes": ["/a/", "/admin", "/ad"]}}), "kubus.io/strip-prefix: /admin"),
        (json!({"forwardAuth": {"address": SSO, "trustForwardHeader": true}}), "kubus.io/forward-auth: \"true\""),
        (json!({"forwardAuth": {"address": SSO, "authResponseHeaders": ["A", "B"]}}), "auth-response-headers: A,B"),
        (json!({"buffering": {"maxRequestBodyBytes": 5}}), "proxy-body-size: \"5\""),
    ] {
        let objects = [route("web", ADMIN, &["m"]), custom("Middleware", "m", spec)];
        assert_plan(&source(&objects), "", "it replaces ingressroute/web");
        let text = converted(&objects);
        assert!(text.contains(expected) && text.contains("force-ssl-redirect") && !text.contains("YTpi"), "{text}");
    }
}

#[test]
fn route_with_access_control_that_cannot_be_kept_is_never_served() {
    let guarded = |spec| vec![route("web", HOST, &["m"]), custom("Middleware", "m", spec)];
    let changed = |parent, key, value| vec![with(route("web", HOST, &[]), parent, key, value)];
    for objects in [
        guarded(json!({"forwardAuth": {"address": "http://auth"}})),
        guarded(json!({"forwardAuth": {"address": SSO.replace("http", "https")}})),
        guarded(json!({"forwardAuth": {"address": SSO, "authResponseHeadersRegex": "^X-"}})),
        vec![
            route("web", HOST, &["strip", "sso"]),
            custom("Middleware", "strip", json!({"stripPrefix": {"prefixes": ["/admin"]}})),
            custom("Middleware", "sso", json!({"forwardAuth": {"address": SSO}})),
        ],
        guarded(json!({"stripPrefix": {"prefixes": ["/a", "/b"]}})),
        changed("/spec/routes/0/services/0", "namespace", json!("edge")),
        guarded(json!({"ipAllowList": {"sourceRange": ["10.0.0.0/8"], "ipStrategy": {"depth": 1}}})),
        guarded(json!({"ipAllowList": {"sourceRange": ["lan"]}})),
        guarded(json!({"basicAuth": {"secret": "users", "headerField": "X-User"}})),
        guarded(json!({"headers": {"customRequestHeaders": {"X-User": ""}}})),
        guarded(json!({"chain": {"middlewares": [{"name": "m"}]}})),
        vec![route("web", HOST, &["auth@file"])],
        vec![route("web", "Host(`a.test`) && ClientIP(`10.0.0.1`)", &[])],
        changed("/spec", "entryPoints", json!(["vpn"])),
        changed("/spec", "tls", json!({"options": {"name": "mtls"}})),
        changed("/spec", "parentRefs", json!([{"name": "auth"}])),
        changed("/spec/routes/0/services/0", "middlewares", json!([{"name": "auth"}])),
    ] {
        assert_plan(&source(&objects), "", "!cannot work here");
        assert_eq!(converted(&objects), "", "{objects:?}");
    }
}

#[test]
fn entry_point_and_optional_middleware_are_each_cleared_by_a_flag() {
    let objects = source(&[
        with(route("web", HOST, &["gzip"]), "/spec", "entryPoints", json!(["tunnel"])),
        custom("Middleware", "gzip", json!({"compress": {}})),
    ]);
    assert_plan(&objects, "--publish-entry-point tunnel", "!cannot work here");
    assert_plan(&objects, "--publish-entry-point tunnel --allow shop/ingress/web:gzip", "create    ingress/web");
}

#[test]
fn open_route_does_not_take_the_requests_of_a_protected_one() {
    const LAN: &[&str] = &["edge-lan@kubernetescrd"];
    let open = route("web", HOST, &[]);
    let first = with(route("admin", HOST, LAN), "/spec/routes/0", "priority", json!(100));
    for (objects, flags, expected) in [
        ([open.clone(), route("admin", ADMIN, LAN)], "", "create    ingress/admin"),
        ([open.clone(), route("admin", ADMIN, &["sso@file"])], "--allow-unsupported", "!not converted"),
        ([open.clone(), route("admin", ADMIN, LAN)], "--exclude ingressroute/admin", "!not imported"),
        ([open.clone(), route("admin", ADMIN, LAN)], "--exclude ingress/admin", "!not imported"),
        ([open.clone(), route("admin", HOST, LAN)], "", "!longer path"),
        ([route("web", ADMIN, &[]), first], "", "!longer path"),
    ] {
        assert_plan(&source(&objects), flags, expected);
    }
}

#[test]
fn route_that_only_redirects_gets_no_ingress() {
    let redirect = with(route("plain", HOST, &["m"]), "/spec", "entryPoints", json!(["web"]));
    let middleware = custom("Middleware", "m", json!({"redirectScheme": {"scheme": "https", "permanent": true}}));
    assert_eq!(converted(&[redirect, middleware]), "");
}

#[test]
fn traefiks_own_address_and_entry_point_middlewares_count() {
    let metadata =
        json!({"name": "traefik", "namespace": "kube-system", "labels": {"app.kubernetes.io/name": "traefik"}});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata,
        "status": {"loadBalancer": {"ingress": [{"ip": "192.168.1.2"}]}}});
    assert_plan(&source(&[route("web", HOST, &[]), service]), "--allow-unsupported", "!its address was 192.168.1.2");

    let guarded = traefik("--entryPoints.websecure.http.middlewares=edge-lan@kubernetescrd");
    assert!(converted(&[route("web", HOST, &[]), guarded]).contains("allowlist-source-range"));
    let bound = traefik("--entryPoints.websecure.address=10.0.0.1:443");
    assert_plan(&source(&[route("web", HOST, &[]), bound]), "--allow-unsupported", "!--allow shop/ingress/web:traefik");
}

#[test]
fn route_to_another_namespace_gets_an_alias_if_traefik_served_it() {
    let traefik = traefik("--providers.kubernetescrd.allowCrossNamespace=true");
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "edge"},
        "spec": {"ports": [{"port": 80}]}});
    let objects =
        [with(route("web", HOST, &[]), "/spec/routes/0/services/0", "namespace", json!("edge")), service, traefik];
    assert!(converted(&objects).contains("externalName: web.edge.svc.cluster.local"));
    assert_plan(&source(&objects), "", "until service/web in edge is here");
    assert_plan(&source(&objects[..2]), "", "!cannot work here");
}

#[test]
fn prefix_is_added_only_for_a_whole_host() {
    let middleware = custom("Middleware", "m", json!({"addPrefix": {"prefix": "/site"}}));
    assert!(converted(&[route("web", HOST, &["m"]), middleware.clone()]).contains("/site$request_uri?"));
    assert_eq!(converted(&[route("web", ADMIN, &["m"]), middleware]), "");
}

#[test]
fn middlewares_of_an_ingress_become_annotations() {
    let ingress = |middlewares: &str| {
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "spec": {},
            "metadata": {"name": "web", "namespace": "shop", "annotations": {super::MIDDLEWARES: middlewares}}})
    };
    let text = converted(&[ingress("edge-lan@kubernetescrd")]);
    assert!(text.contains("allowlist-source-range") && !text.contains(super::MIDDLEWARES), "{text}");
    assert_plan(&source(&[ingress("edge-lan@kubernetescrd,sso@file")]), "", "!cannot work here");
}

#[test]
fn open_ingress_does_not_take_the_requests_of_a_protected_one() {
    const FINE: &str = "create    ingress/web";
    const PATTERN: &str = "a.test/.*admin ImplementationSpecific";
    for (protected, own, open, theirs, expected) in [
        ("a.test/admin", &[GUARD][..], "a.test/", &[][..], "become ImplementationSpecific"),
        ("a.test/admin", &["middlewares=sso@file"], "a.test/", &[], "!a.test/admin* that"),
        ("a.test/admin", &["Middlewares=sso@file"], "a.test/", &[], "!a.test/admin* that"),
        ("a.test/admin Exact", &[GUARD], "a.test/", &[], FINE),
        ("a.test/admin", &[GUARD], "b.test/", &[], FINE),
        ("a.test/", &[GUARD], "a.test/open", &[], FINE),
        ("a.test/", &[GUARD, "priority=0"], "a.test/open", &["priority=0"], FINE),
        ("a.test/", &[GUARD, "priority=999"], "a.test/open", &[], "!longer path"),
        ("a.test/", &[GUARD], "a.test/open", &["Priority=1"], "!longer path"),
        ("a.test/", &[GUARD, "priority=5"], "a.test/open", &["priority=5"], "!longer path"),
        ("a.test/", &[GUARD, "priority=999"], "a.test/open", &[GUARD], FINE),
        ("a.test/", &["priority=999"], "a.test/open", &[], FINE),
        // The rule with `Path` is the shorter one.
        ("a.test/", &[GUARD], "a.test/up Exact", &[], "!a.test/up that"),
        ("a.test/", &[GUARD], "a.test/open/", &[], "!a.test/open that"),
        (
            "a.test/",
            &[GUARD],
            "a.test/open-to-all ImplementationSpecific",
            &["pathmatcher=Path"],
            "!a.test/open-to-all/ that",
        ),
        ("a.test/", &[GUARD, "entrypoints=websecure"], "a.test/open", &["entrypoints=web"], "!a.test/open that"),
        (PATTERN, &[GUARD, "pathmatcher=PathRegexp"], "a.test/", &[], "!does not match them"),
        ("*.a.test/admin", &[GUARD], "x.a.test/", &[], "!most specific host"),
        ("*.a.test/", &[GUARD], "public.a.test/", &[], "!most specific host"),
        ("*.a.test/admin", &[GUARD], "x.y.a.test/", &[], FINE),
        ("*.a.test/", &[GUARD], "*.a.test/open", &[], FINE),
        ("x.a.test/admin", &[GUARD], "*.a.test/", &[], FINE),
        ("/admin-console-area", &[GUARD], "a.test/", &[], "!most specific host"),
        ("/admin", &[GUARD], "a.test/", &[], FINE),
    ] {
        let objects = [ingress("admin", protected, own), ingress("web", open, theirs)];
        assert_plan(&source(&objects), "--allow-unsupported", expected);
    }
}

#[test]
fn routes_and_ingresses_are_checked_against_each_other() {
    let (admin, open) = (ingress("admin", "a.test/admin", &[GUARD]), ingress("web", "a.test/", &[]));
    let site = route("admin", HOST, &["edge-lan@kubernetescrd"]);
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let with_default = with(ingress("web", "x.a.test/open", &[]), "/spec", "defaultBackend", backend);
    let regex = with(
        ingress("web", "a.test/open", &[]),
        "/metadata/annotations",
        "nginx.ingress.kubernetes.io/use-regex",
        json!("true"),
    );
    for (objects, flags, expected) in [
        (vec![admin.clone(), route("web", HOST, &[])], "", "become ImplementationSpecific"),
        (vec![admin.clone(), open.clone()], "--exclude ingress/admin", "!not imported"),
        (vec![with(admin.clone(), "/metadata", "namespace", json!("blog")), open.clone()], "", "!not imported"),
        (vec![with(site.clone(), "/spec/routes/0", "priority", json!(99)), open.clone()], "", "!longer path"),
        (vec![with(site.clone(), "/spec", "routes", json!("damaged")), open.clone()], "", "!not converted"),
        (vec![site, regex], "", "!a.test/OPEN that"),
        (vec![ingress("admin", "*.a.test/", &[GUARD, "priority=1"]), with_default], "", "!x.a.test/ that"),
    ] {
        assert_plan(&source(&objects), flags, expected);
    }
    assert!(converted(&[admin.clone(), open.clone()]).contains("pathType: ImplementationSpecific"));
    let objects = [admin, open, traefik("--providers.kubernetesIngress.strictPrefixMatching")];
    assert_plan(&source(&objects), "", "create    ingress/web");
    assert!(converted(&objects).contains("pathType: Prefix"));
}

#[test]
fn routes_of_a_private_traefik_are_not_published() {
    let [deployment, service] = stock();
    let spec = |key, value| with(service.clone(), "/spec", key, value);
    let annotated =
        |key: &str, value: &str| vec![with(service.clone(), "/metadata", "annotations", json!({key: value}))];
    let inner = spec("type", json!("ClusterIP"));
    let port = format!("{CONTAINER}/ports/1");
    let host_port = with(deployment.clone(), &port, "hostPort", json!(443));
    let unlabelled = with(spec("loadBalancerClass", json!("vpn")), "/metadata", "labels", json!({}));
    let address = json!({"loadBalancer": {"ingress": [{"ip": "100.64.0.1"}]}});
    for (parts, cause) in [
        (vec![], ""),
        (vec![spec("type", json!("NodePort"))], ""),
        (vec![spec("loadBalancerClass", json!("tailscale"))], "loadBalancerClass tailscale"),
        (vec![unlabelled], "loadBalancerClass vpn"),
        (vec![spec("loadBalancerSourceRanges", json!(["10.0.0.0/8"]))], "loadBalancerSourceRanges"),
        (vec![with(service.clone(), "", "status", address)], "100.64.0.1"),
        (annotated("service.beta.kubernetes.io/load-balancer-source-ranges", "10.0.0.0/8"), "source-ranges"),
        (annotated("service.beta.kubernetes.io/aws-load-balancer-internal", "true"), "balancer-internal"),
        (annotated("service.beta.kubernetes.io/azure-allowed-ip-ranges", "10.0.0.0/8"), "ip-ranges"),
        (annotated("networking.gke.io/load-balancer-type", "Internal"), "balancer-type"),
        (annotated("load-balancer.hetzner.cloud/disable-public-network", "true"), "disable-public"),
        (annotated("load-balancer.hetzner.cloud/use-private-ip", "true"), ""),
        (vec![inner.clone()], "no LoadBalancer"),
        (vec![inner.clone(), host_port.clone()], ""),
        (vec![inner.clone(), with(host_port, &port, "hostIP", json!("127.0.0.1"))], "no LoadBalancer"),
        (vec![inner.clone(), with(deployment, "/spec/template/spec", "hostNetwork", json!(true))], ""),
        (vec![with(inner, "/metadata", "name", json!("metrics"))], ""),
        (vec![spec("ports", json!([{"port": 80, "targetPort": 8000}]))], "entry point websecure"),
    ] {
        for site in [route("web", HOST, &[]), ingress("web", "a.test/", &["entrypoints=websecure"])] {
            let objects = source(&[&parts[..], &[site]].concat());
            let expected = if cause.is_empty() { "create    ingress/web".to_owned() } else { format!("!{cause}") };
            assert_plan(&objects, "--allow-unsupported", &expected);
            assert_plan(&objects, "--ingress-clients traefik=10.0.0.0/8", "keeps it private");
        }
    }
}

#[test]
fn traefiks_settings_are_read_or_objected_to() {
    const VARIABLE: &str = "TRAEFIK_ENTRYPOINTS_WEBSECURE_HTTP_MIDDLEWARES";
    const LAN: &str = "edge-lan@kubernetescrd";
    let changed = |key, value| with(stock()[0].clone(), CONTAINER, key, value);
    let secret = json!({"name": "settings", "key": "a"});
    let from_secret = changed("envFrom", json!([{"secretRef": {"name": "settings"}}]));
    for deployment in [
        changed("env", json!([{"name": VARIABLE, "value": LAN}])),
        changed("command", json!(["traefik", format!("--entrypoints.websecure.http.middlewares={LAN}")])),
        traefik(&format!("--entrypoints.websecure.http.middlewares {LAN}")),
    ] {
        for site in [route("web", HOST, &[]), ingress("web", "a.test/", &[])] {
            assert!(converted(&[site, deployment.clone()]).contains("allowlist-source-range"), "{deployment}");
        }
    }
    for (deployment, expected) in [
        (traefik("--configFile=/config/static.yaml"), "!settings in --configFile"),
        (traefik("--providers.file.directory /config"), "!settings in --providers.file"),
        (changed("volumeMounts", json!([{"name": "a", "mountPath": "/etc/traefik/"}])), "!settings in /etc/traefik"),
        (changed("env", json!([{"name": VARIABLE, "valueFrom": {"secretKeyRef": secret}}])), "!the value of TRAEFIK_"),
        (changed("args", json!([])), "!a file in its image"),
        (with(from_secret.clone(), CONTAINER, "args", json!([])), "!its envFrom"),
        (from_secret, "create    ingress/web"),
        (traefik("--entrypoints.vpn.address=:9 --entrypoints.vpn.asDefault"), "!on no entry point named web"),
        (with(stock()[0].clone(), "/metadata", "labels", json!({})), "!settings are unknown"),
    ] {
        for site in [with(route("web", HOST, &[]), "/spec", "entryPoints", json!([])), ingress("web", "a.test/", &[])] {
            assert_plan(&source(&[site, deployment.clone()]), "--allow-unsupported", expected);
        }
    }
    let redirect = traefik("--entrypoints.web.http.redirections.entryPoint.to=websecure");
    assert_plan(&source(&[ingress("web", "a.test/", &[]), redirect.clone()]), "", "create    ingress/web");
    assert_plan(&source(&[ingress("web", "a.test/", &["entrypoints=web"]), redirect]), "", "!only redirects");
}

#[test]
fn unused_middleware_is_an_objection_only_if_unread_settings_may_name_it() {
    let unused = custom("Middleware", "m", json!({"basicAuth": {"secret": "users"}}));
    assert_plan(&source(std::slice::from_ref(&unused)), "", "skip      middleware/m");
    assert_plan(&source(&[unused, traefik("--configFile=/a.yaml")]), "", "!cannot work here");
}
