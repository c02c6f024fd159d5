//! Checks which rule a request gets from a set of Ingresses.

use super::*;
use crate::table::{Miss, Query};
use serde_json::{Value, json};

fn compile(observed: &Observed) -> Table {
    let secrets = Secrets::new();
    let mut regexes = Regexes::default();
    let mut compiler = Compiler::new(observed, &secrets, &mut regexes);
    compiler.add_ingresses(observed);
    compiler.compiled.table
}

fn backend(service: &str) -> Value {
    json!({"service": {"name": service, "port": {"number": 80}}})
}

fn ingress(name: &str, made: &str, spec: Value) -> Arc<Ingress> {
    let metadata = json!({"namespace": "a", "name": name, "creationTimestamp": format!("2026-01-01T00:00:{made}Z")});
    Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": spec})).expect("an ingress"))
}

fn rule(host: &str, path: &str, service: &str) -> Value {
    let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend(service)}]);
    json!({"host": host, "http": {"paths": paths}})
}

fn services(table: &Table, asked: &[(&str, &str)]) -> Vec<String> {
    let service = |(host, path): &(&str, &str)| table.route(host, path).map(|route| route.service.clone());
    asked.iter().map(|asked| service(asked).unwrap_or_default()).collect()
}

#[test]
fn the_older_ingress_keeps_its_paths_and_foreign_ones_have_none() {
    let observed = Observed {
        ingresses: vec![
            ingress("new", "02", json!({"rules": [rule("Foo.com", "/", "late"), rule("foo.com", "/new", "new")]})),
            ingress("old", "01", json!({"rules": [rule("foo.com", "/", "old")], "defaultBackend": backend("rest")})),
            ingress("foreign", "00", json!({"ingressClassName": "x", "rules": [rule("foo.com", "/", "foreign")]})),
        ],
        ..Observed::default()
    };
    let table = compile(&observed);
    let asked = [("foo.com", "/"), ("foo.com", "/new"), ("bar.com", "/")];
    assert_eq!(services(&table, &asked), ["old:80", "new:80", ""]);
    assert_eq!(table.ingresses, 2);
}

#[test]
fn certificates_are_for_the_hosts_that_are_named() {
    let (tls, rules) = (json!([{"secretName": "all"}]), json!([rule("foo.com", "/", "web")]));
    let observed = Observed {
        ingresses: vec![
            ingress("one", "01", json!({"tls": [{"hosts": ["Bar.com"], "secretName": "bar"}, {"hosts": ["x"]}]})),
            ingress("two", "02", json!({"tls": tls, "rules": rules})),
            ingress("three", "03", json!({"tls": tls, "defaultBackend": backend("web")})),
        ],
        ..Observed::default()
    };
    let mut certificates: Vec<(String, Key)> = compile(&observed).certificates.into_iter().collect();
    certificates.sort();
    let found: Vec<_> = certificates.iter().map(|(host, (_, name))| (host.as_str(), name.as_str())).collect();
    assert_eq!(found, [("", "all"), ("bar.com", "bar"), ("foo.com", "all")]);
}

fn in_namespace(namespace: &str, mut ingress: Arc<Ingress>) -> Arc<Ingress> {
    Arc::make_mut(&mut ingress).metadata.namespace = Some(namespace.to_owned());
    ingress
}

#[test]
fn unmatched_path_of_a_host_reaches_no_broader_ingress() {
    let default = backend("other");
    for spec in [
        json!({"rules": [rule("blog.test", "/b", "b")], "defaultBackend": default}),
        json!({"defaultBackend": default}),
        json!({"rules": [rule("", "/", "other")]}),
        json!({"rules": [rule("*.test", "/", "other")]}),
        json!({"rules": [{"host": "*.test"}], "defaultBackend": default}),
    ] {
        for namespace in ["a", "b"] {
            let shop = json!({"rules": [rule("shop.test", "/cart", "shop"), rule("*.shop.test", "/cart", "shop")]});
            let ingresses =
                vec![in_namespace(namespace, ingress("other", "01", spec.clone())), ingress("shop", "02", shop)];
            let table = compile(&Observed { ingresses, ..Observed::default() });
            let asked = [("shop.test", "/cart"), ("shop.test", "/x"), ("eu.shop.test", "/x"), ("blog.test", "/x")];
            assert_eq!(services(&table, &asked), ["shop:80", "", "", "other:80"], "{spec}");
        }
    }
}

#[test]
fn default_backend_on_a_shared_host_needs_the_namespace_of_its_oldest_ingress() {
    for (namespace, expected) in [("a", "late:80"), ("b", "")] {
        let late = json!({"rules": [rule("shop.test", "/late", "late")], "defaultBackend": backend("late")});
        let shop = ingress("shop", "01", json!({"rules": [rule("shop.test", "/cart", "shop")]}));
        let ingresses = vec![shop, in_namespace(namespace, ingress("late", "02", late))];
        let table = compile(&Observed { ingresses, ..Observed::default() });
        assert_eq!(services(&table, &[("shop.test", "/x"), ("shop.test", "/late")]), [expected, "late:80"]);
    }
}

#[test]
fn default_backend_of_a_canary_stays_on_its_hosts() {
    for (host, is_split) in [("shop", true), ("blog", false)] {
        let canary = fixtures::ingress("canary", &format!("{host}/a Prefix"), "canary=true & canary-weight=100");
        let ingresses = [fixtures::ingress("main", "shop/a Prefix", ""), canary].map(|mut ingress| {
            ingress.spec.as_mut().expect("a spec").default_backend = serde_json::from_value(backend("rest")).ok();
            Arc::new(ingress)
        });
        let table = compile(&Observed { ingresses: ingresses.into(), ..Observed::default() });
        let found = table.find(&Query::of_host("shop"), "/x", b"/x").expect("the default backend");
        assert_eq!(found.rule.filters.is_some(), is_split, "{host}");
    }
}

#[test]
fn host_gets_no_certificate_from_a_namespace_without_rules_for_it() {
    let tls = json!([{"secretName": "default"}, {"hosts": ["shop.test"], "secretName": "named"}]);
    let other = in_namespace("b", ingress("other", "01", json!({"tls": tls, "defaultBackend": backend("other")})));
    let ingresses = vec![other, ingress("shop", "02", json!({"rules": [rule("shop.test", "/", "shop")]}))];
    let table = compile(&Observed { ingresses, ..Observed::default() });
    let secret = |host| table.certificate(host).map(|(_, name)| name.as_str());
    assert_eq!((secret("shop.test"), secret("blog.test")), (None, Some("default")));
}

const BLOCKED: &str = "configuration-snippet=deny all;";
const PROTECTED: &str = "whitelist-source-range=192.0.2.0/24";

fn table(ingresses: &[(&str, &str, &str)]) -> Table {
    let ingresses =
        ingresses.iter().map(|(name, rule, annotations)| Arc::new(fixtures::ingress(name, rule, annotations)));
    compile(&Observed { ingresses: ingresses.collect(), ..Observed::default() })
}

/// The name of the Ingress that gets each of `paths`, or a status code.
fn outcomes(table: &Table, paths: &str) -> Vec<String> {
    let outcome = |path| match table.find(&Query::of_host("shop"), path, &crate::path::normalize(path)) {
        Ok(found) if found.rule.refusal().is_some() => "503".to_owned(),
        Ok(found) => found.rule.route.ingress.1.clone(),
        Err(Miss::Ambiguous) => "400".to_owned(),
        Err(Miss::NotFound) => "404".to_owned(),
    };
    paths.split_whitespace().map(outcome).collect()
}

#[test]
fn every_spelling_of_a_blocked_path_is_blocked() {
    let regex = format!("{BLOCKED} & use-regex=true");
    for (rule, annotations, blocked, open) in [
        (
            "shop/admin Prefix",
            BLOCKED,
            "/admin /admin/x //admin /%61dmin /x/../admin /admin/../x /ADMIN /admin;x /x/..;/admin",
            "/ /administer",
        ),
        ("shop/admin Exact", BLOCKED, "/admin /./admin /admin/", "/admin/x"),
        ("shop/admin(/|$)(.*)", regex.as_str(), "/admin /admin/x", "/shop"),
        ("shop/users?", BLOCKED, "/user /users", "/use"),
        ("shop/a|/b", BLOCKED, "/a /b", ""),
        ("shop/ Prefix", BLOCKED, "/ /x /public/../x /public/%2e%2e/x", "/public/x"),
        ("shop/admin Prefix", "server-snippet=deny all;", "/ /public", ""),
        ("shop/admin(?!x)", "use-regex=true", "/admin/y", "/"),
        ("shop/admin Prefix", "auth-type=basic & auth-secret=missing", "/admin", "/"),
        ("shop/admin Prefix", "auth-tls-secret=missing", "/ /admin", ""),
        ("shop/admin Prefix", "canary=true & denylist-source-range=192.0.2.1", "/admin", "/"),
    ] {
        let table =
            table(&[("all", "shop/ Prefix", ""), ("public", "shop/public Prefix", ""), ("tested", rule, annotations)]);
        assert!(
            outcomes(&table, blocked).iter().all(|outcome| outcome == "503"),
            "{rule}: {:?}",
            outcomes(&table, blocked)
        );
        assert!(
            outcomes(&table, open).iter().all(|outcome| outcome == "all" || outcome == "public"),
            "{rule} {annotations}"
        );
    }
}

#[test]
fn no_spelling_of_a_protected_path_reaches_another_rule() {
    let table = table(&[
        ("all", "shop/ Prefix", ""),
        ("admin", "shop/admin Prefix", PROTECTED),
        ("login", "shop/admin/login Exact", ""),
        ("other", "shop/other Prefix", "denylist-source-range=192.0.2.1"),
        ("script", r"shop/app/.*\.php$", PROTECTED),
        ("turns-on-regex", "shop/x", "use-regex=true"),
    ]);
    for (paths, expected) in [
        ("/admin /admin/x //admin /%61dmin /ADMIN /admin;x /admin%2fx /admin/login/x", "admin"),
        ("/x/../admin /admin/../x /admin/%2e%2e/other /x/..;/admin /admin%5cx /;x/admin", "400"),
        ("/app/a.php /APP/a%2ephp /app/%0a.php", "script"),
        ("/admin/login", "login"),
        ("/ /administer /app/a.html /a%20b /.well-known", "all"),
    ] {
        for (path, outcome) in paths.split(' ').zip(outcomes(&table, paths)) {
            assert_eq!(outcome, expected, "{path}");
        }
    }
}

#[test]
fn the_longest_path_wins_among_prefixes_and_regular_expressions() {
    let table = table(&[
        ("all", "shop/ Prefix", ""),
        ("api", "shop/api(/|$)(.*)", "rewrite-target=/$2"),
        ("reports", "shop/api/yearly-reports Prefix", ""),
        ("version", "shop/api/v[0-9]+/users", "use-regex=true"),
    ]);
    let paths = "/api /API/x /apis /api/v2/users/7 /api/yearly-reports/1";
    assert_eq!(outcomes(&table, paths), ["api", "api", "all", "version", "reports"]);
}

#[test]
fn a_canary_gets_requests_only_through_its_main_ingress() {
    let canary = "canary=true & canary-weight=100";
    let table = table(&[
        ("a-canary", "shop/a Prefix", canary),
        ("main", "shop/a Prefix", PROTECTED),
        ("alone", "shop/b Prefix", canary),
    ]);
    assert_eq!(outcomes(&table, "/a /b"), ["main", "404"]);
}

#[test]
fn a_route_without_filters_has_none_to_run() {
    let table = table(&[("plain", "shop/ Prefix", "ssl-redirect=true & rewrite-target=/")]);
    assert!(table.find(&Query::of_host("shop"), "/x", b"/x").expect("a rule").rule.filters.is_none());
}

#[test]
fn access_control_of_other_controllers_fails_closed() {
    for line in include_str!("foreign_annotations.txt").lines().filter(|line| !line.starts_with('#')) {
        let (expected, annotations) = line.split_once(' ').expect("two columns");
        let table = table(&[("all", "shop/ Prefix", ""), ("admin", "shop/admin Prefix", annotations.trim())]);
        let redirect = table.route("shop", "/admin").expect("a route").settings.to_tls;
        let found = match &*outcomes(&table, "/ /admin").join(" ") {
            "503 503" => "host",
            "all 503" => "path",
            "all admin" if redirect == crate::settings::TlsRedirect::Always => "https",
            _ => "open",
        };
        assert_eq!(found, expected, "{annotations}");
    }
}
