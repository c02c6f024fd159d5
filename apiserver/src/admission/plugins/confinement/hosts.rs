//! Decides whether an Ingress, a listener or a route would get the requests of another namespace's site. Pure.
//!
//! Classes and ports do not matter: a class can change, and a browser sends a host's cookies to every port.

use crate::objects::{name_of, namespace_of};
use k8s_openapi::api::networking::v1::Ingress;
use kubus_api::acme::DomainOwners;
use kubus_proto::ingress_annotations::Annotations;
use kubus_proto::json::{items, text};
use kubus_proto::typed;
use serde_json::Value;

/// Stands for every host.
const ANY_HOST: &str = "";
/// Kubus does not apply it, but a cluster may run ingress-nginx itself.
const SERVER_ALIAS: &str = "nginx.ingress.kubernetes.io/server-alias";

/// An object that names hosts.
pub struct Site {
    pub kind: &'static str,
    pub object: Value,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("without a host this would get the requests for other sites; name a host, or a listener that has one")]
    NoHost,
    #[error("another namespace had {0} first")]
    Taken(String),
    #[error("another namespace has rules without a host, which get the requests for {0}")]
    CatchAll(String),
}

/// One use of a host, which may be a wildcard.
struct Claim {
    host: String,
    /// False for a listener, a certificate or a fallback. Those are made for others to add narrower hosts.
    is_serving: bool,
}

impl Claim {
    fn new(host: &str, is_serving: bool) -> Self {
        Self { host: host.to_ascii_lowercase(), is_serving }
    }
}

/// Whether `pattern` matches every name that `host` does. A Gateway's wildcard matches several labels.
fn covers(pattern: &str, host: &str) -> bool {
    pattern == ANY_HOST || pattern == host || pattern.strip_prefix('*').is_some_and(|suffix| host.ends_with(suffix))
}

impl Site {
    fn namespace(&self) -> &str {
        namespace_of(&self.object)
    }

    /// In RFC 3339 and UTC, so the text sorts by time.
    fn created(&self) -> &str {
        text(&self.object["metadata"]["creationTimestamp"])
    }

    fn parent_references(&self) -> impl Iterator<Item = &Value> {
        let references = items(&self.object["spec"]["parentRefs"]);
        references.filter(|reference| matches!(text(&reference["kind"]), "" | "Gateway" | "ListenerSet"))
    }

    fn namespace_of_parent<'a>(&'a self, reference: &'a Value) -> &'a str {
        reference["namespace"].as_str().unwrap_or(self.namespace())
    }

    fn resolves_to(&self, reference: &Value, parent: &Site) -> bool {
        reference["kind"].as_str().unwrap_or("Gateway") == parent.kind
            && self.namespace_of_parent(reference) == parent.namespace()
            && reference["name"] == name_of(&parent.object)
    }

    fn claims(&self, all: &[Site]) -> Vec<Claim> {
        match self.kind {
            "Ingress" => ingress_claims(&self.object),
            "Gateway" | "ListenerSet" => {
                let listeners = items(&self.object["spec"]["listeners"]);
                listeners.map(|listener| Claim::new(text(&listener["hostname"]), false)).collect()
            }
            _ => self.route_claims(all),
        }
    }

    /// A route also has those hosts of its listeners that its own hostnames cover.
    fn route_claims(&self, all: &[Site]) -> Vec<Claim> {
        let spec = &self.object["spec"];
        // The usual redirect to HTTPS has no hostnames, and must not reserve all of them.
        let is_serving = items(&spec["rules"]).any(|rule| items(&rule["backendRefs"]).next().is_some());
        let hostnames: Vec<&str> = items(&spec["hostnames"]).map(text).collect();
        let mut claims: Vec<Claim> = hostnames.iter().map(|host| Claim::new(host, is_serving)).collect();
        for reference in self.parent_references() {
            let Some(parent) = all.iter().find(|parent| self.resolves_to(reference, parent)) else { continue };
            for listener in items(&parent.object["spec"]["listeners"]) {
                let host = text(&listener["hostname"]);
                let is_selected = reference["sectionName"].is_null() || reference["sectionName"] == listener["name"];
                if is_selected && (hostnames.is_empty() || hostnames.iter().any(|own| covers(own, host))) {
                    claims.push(Claim::new(host, is_serving));
                }
            }
        }
        claims
    }

    /// Whether a route would get the host of a listener that another namespace adds later.
    fn follows_later_listeners(&self, all: &[Site]) -> bool {
        let has_listener = |reference: &Value| {
            let parents = all.iter().filter(|parent| self.resolves_to(reference, parent));
            let mut listeners = parents.flat_map(|parent| items(&parent.object["spec"]["listeners"]));
            listeners.any(|listener| listener["name"] == reference["sectionName"])
        };
        let is_open =
            |reference: &Value| self.namespace_of_parent(reference) != self.namespace() && !has_listener(reference);
        items(&self.object["spec"]["hostnames"]).next().is_none() && self.parent_references().any(is_open)
    }
}

fn ingress_claims(ingress: &Value) -> Vec<Claim> {
    let spec = &ingress["spec"];
    let hosts: Vec<&str> = items(&spec["rules"]).map(|rule| text(&rule["host"])).collect();
    let mut claims: Vec<Claim> = hosts.iter().map(|host| Claim::new(host, true)).collect();
    if hosts.is_empty() {
        // Its default backend gets the hosts that nothing names.
        claims.push(Claim::new(ANY_HOST, false));
    }
    let certified = items(&spec["tls"]).flat_map(|entry| items(&entry["hosts"]));
    claims.extend(certified.map(|host| Claim::new(text(host), false)));

    let aliases = text(&ingress["metadata"]["annotations"][SERVER_ALIAS]).split(',').map(str::trim);
    for alias in aliases.filter(|alias| !alias.is_empty()) {
        let is_regex = alias.starts_with('~');
        claims.push(Claim::new(if is_regex { ANY_HOST } else { alias }, true));
    }
    if typed::from_value::<Ingress>(ingress).is_ok_and(|ingress| Annotations::of(&ingress).routing.redirects_www) {
        for host in hosts.iter().filter(|host| !host.is_empty() && !host.starts_with('*')) {
            let alias = host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned);
            claims.push(Claim::new(&alias, true));
        }
    }
    claims
}

/// Checks the new version of `site` against the `stored` objects of all namespaces, which include its old version.
pub fn check(site: &Site, stored: &[Site], owners: &DomainOwners) -> Result<(), Conflict> {
    if site.follows_later_listeners(stored) {
        return Err(Conflict::NoHost);
    }
    let mut own = Vec::new();
    let mut foreign = Vec::new();
    for other in stored {
        let claims = other.claims(stored).into_iter().map(|claim| (claim, other.created()));
        if other.namespace() == site.namespace() {
            own.extend(claims);
        } else if !site.parent_references().any(|reference| site.resolves_to(reference, other)) {
            // A parent's `allowedRoutes` decide about its listeners.
            foreign.extend(claims);
        }
    }
    for Claim { host, .. } in site.claims(stored) {
        if owners.reservation(&host).is_some_and(|reservation| reservation.admits(site.namespace())) {
            continue;
        }
        let held_since = own.iter().filter(|(claim, _)| claim.host == host).map(|(_, created)| *created).min();
        if held_since.is_none() && host == ANY_HOST {
            return Err(Conflict::NoHost);
        }
        let rival = foreign.iter().find(|(other, created)| match held_since {
            // The narrowest name gets all requests, so further rules for a name take only from that same name.
            Some(since) => other.is_serving && other.host == host && *created <= since,
            None => covers(&host, &other.host) || other.is_serving && covers(&other.host, &host),
        });
        match rival {
            Some(_) if host == ANY_HOST => return Err(Conflict::NoHost),
            Some((other, _)) if other.host == ANY_HOST => return Err(Conflict::CatchAll(host)),
            Some(_) => return Err(Conflict::Taken(host)),
            None => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn site(kind: &'static str, namespace: &str, spec: Value) -> Site {
        let metadata = json!({"namespace": namespace, "name": "web", "creationTimestamp": "2030-01-02T00:00:00Z"});
        Site { kind, object: json!({"metadata": metadata, "spec": spec}) }
    }

    fn ingress(namespace: &str, host: &str) -> Site {
        site("Ingress", namespace, json!({"rules": [{"host": host}]}))
    }

    fn annotated(mut site: Site, name: &str, value: &str) -> Site {
        site.object["metadata"]["annotations"] = json!({format!("nginx.ingress.kubernetes.io/{name}"): value});
        site
    }

    fn gateway(namespace: &str, hosts: &[&str]) -> Site {
        let listeners = Vec::from_iter(hosts.iter().map(|host| json!({"name": host, "hostname": host})));
        site("Gateway", namespace, json!({"listeners": listeners}))
    }

    fn route(namespace: &str, hosts: &[&str], parent: Value) -> Site {
        let rules = json!([{"backendRefs": [{"name": "web"}]}]);
        site("HTTPRoute", namespace, json!({"hostnames": hosts, "parentRefs": [parent], "rules": rules}))
    }

    fn taken(host: &str) -> Result<(), Conflict> {
        Err(Conflict::Taken(host.to_owned()))
    }

    #[test]
    fn new_host_must_not_overlap_a_host_of_another_namespace() {
        let with_tls = |namespace, host: &str, certified: &str| {
            site("Ingress", namespace, json!({"rules": [{"host": host}], "tls": [{"hosts": [certified]}]}))
        };
        let fallback = |namespace| site("Ingress", namespace, json!({"defaultBackend": {}}));
        let stored = [with_tls("shop", "shop.a.test", "*.a.test"), ingress("blog", "*.blog.test"), fallback("errors")];
        for (new, expected) in [
            (ingress("dev", "dev.a.test"), Ok(())),
            (ingress("dev", "*.dev.a.test"), Ok(())),
            (ingress("dev", "myblog.test"), Ok(())),
            (ingress("dev", "shop.a.test"), taken("shop.a.test")),
            (ingress("dev", "*.test"), taken("*.test")),
            (ingress("dev", "jane.blog.test"), taken("jane.blog.test")),
            (ingress("dev", ""), Err(Conflict::NoHost)),
            (fallback("dev"), Err(Conflict::NoHost)),
            (with_tls("dev", "dev.a.test", "shop.a.test"), taken("shop.a.test")),
            (annotated(ingress("dev", "shop.a.test"), "canary", "true"), taken("shop.a.test")),
            (annotated(ingress("dev", "blog.test"), "from-to-www-redirect", "true"), taken("www.blog.test")),
            (annotated(ingress("dev", "dev.test"), "server-alias", "x.test, Shop.a.test"), taken("shop.a.test")),
            (gateway("dev", &["dev.test"]), Ok(())),
            (gateway("dev", &["dev.test", "shop.a.test"]), taken("shop.a.test")),
            (gateway("dev", &[""]), Err(Conflict::NoHost)),
        ] {
            assert_eq!(check(&new, &stored, &DomainOwners::default()), expected, "{}", new.object);
        }
    }

    #[test]
    fn route_on_a_shared_gateway_gets_only_unused_hosts() {
        let shared = || json!({"namespace": "edge", "name": "web"});
        let listener = |name: &str| json!({"namespace": "edge", "name": "web", "sectionName": name});
        let stored = [
            gateway("edge", &["", "*.apps.test", "shop.test", "dev.test"]),
            site("HTTPRoute", "edge", json!({"parentRefs": [listener("")], "rules": [{"filters": []}]})),
            route("shop", &[], listener("shop.test")),
        ];
        for (new, expected) in [
            (route("dev", &["dev.apps.test"], shared()), Ok(())),
            (route("dev", &[], listener("dev.test")), Ok(())),
            (route("dev", &[], json!({"name": "own-gateway-that-is-created-next"})), Ok(())),
            (route("dev", &["shop.test"], shared()), taken("shop.test")),
            (route("dev", &[], listener("shop.test")), taken("shop.test")),
            (route("dev", &[], listener("")), Err(Conflict::NoHost)),
            (route("dev", &[], listener("added-later")), Err(Conflict::NoHost)),
            (route("dev", &[], shared()), Err(Conflict::NoHost)),
            (ingress("dev", "shop.test"), taken("shop.test")),
        ] {
            assert_eq!(check(&new, &stored, &DomainOwners::default()), expected, "{}", new.object);
        }
    }

    #[test]
    fn shared_host_stays_with_the_namespace_that_had_it_first() {
        let mut first = ingress("shop", "shop.test");
        first.object["metadata"]["creationTimestamp"] = json!("2030-01-01T00:00:00Z");
        let stored = [first, ingress("dev", "shop.test"), ingress("dev", "dev.test"), ingress("legacy", "")];
        let unreserved = |namespace, host| check(&ingress(namespace, host), &stored, &DomainOwners::default());
        assert_eq!(unreserved("shop", "shop.test"), Ok(()));
        assert_eq!(unreserved("dev", "dev.test"), Ok(()));
        assert_eq!(unreserved("dev", "shop.test"), taken("shop.test"));
        assert_eq!(unreserved("dev", "new.test"), Err(Conflict::CatchAll("new.test".to_owned())));

        let owners = DomainOwners::new([("shop.test", "shop"), ("shop.test", "dev"), ("open.test", "*")]);
        assert_eq!(check(&ingress("dev", "shop.test"), &stored, &owners), Ok(()));
        assert!(check(&ingress("dev", "open.test"), &stored, &owners).is_err());
    }
}
