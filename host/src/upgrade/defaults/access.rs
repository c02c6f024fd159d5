//! The sites, users and workloads that the changed defaults affect.

use super::{full_name, is_imported};
use crate::remote::Admin;
use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::api::rbac::v1::{ClusterRoleBinding, RoleBinding, Subject};
use kubus_api::release_guard::UNDO_ON_FAILURE;
use kubus_api::{KUBECONFIG_GROUP_PREFIX, hold};
use kubus_client::{DynamicObject, HasMetadata, Unless};
use kubus_proto::{CONFINED_LABEL, Reason};
use std::collections::BTreeSet;

const HTTP_ROUTES: &str = "/apis/gateway.networking.k8s.io/v1/httproutes";
const WORKLOAD_KINDS: [&str; 3] = ["deployment", "statefulset", "daemonset"];

#[derive(Default)]
pub struct Access {
    namespaces: Vec<Namespace>,
    ingresses: Vec<Ingress>,
    routes: Vec<DynamicObject>,
    services: Vec<Service>,
    /// Those of all bindings, except the bindings to `cluster-admin`.
    subjects: Vec<Subject>,
    /// Each with its kind.
    workloads: Vec<(&'static str, DynamicObject)>,
}

impl Access {
    pub fn read(admin: &Admin) -> anyhow::Result<Self> {
        let bindings = admin.all::<RoleBinding>().list()?;
        let mut subjects = Vec::from_iter(bindings.into_iter().filter_map(|binding| binding.subjects).flatten());
        for binding in admin.all::<ClusterRoleBinding>().list()? {
            if binding.role_ref.name != "cluster-admin" {
                subjects.extend(binding.subjects.unwrap_or_default());
            }
        }
        let mut workloads = Vec::new();
        for kind in WORKLOAD_KINDS {
            let objects = admin.at::<DynamicObject>(format!("/apis/apps/v1/{kind}s")).list()?;
            workloads.extend(objects.into_iter().map(|workload| (kind, workload)));
        }
        Ok(Self {
            namespaces: admin.all::<Namespace>().list()?,
            ingresses: admin.all::<Ingress>().list()?,
            // Only a cluster with Gateway API's CRDs has this kind.
            routes: admin.at::<DynamicObject>(HTTP_ROUTES).list().unless(Reason::NotFound)?.unwrap_or_default(),
            services: admin.all::<Service>().list()?,
            subjects,
            workloads,
        })
    }

    /// A line for each affected object.
    pub fn affected(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for namespace in &self.namespaces {
            let name = namespace.name();
            if namespace.label(CONFINED_LABEL) == Some("true") {
                lines.extend(self.confined_lines(name));
            }
            if is_imported(namespace) && self.has_routes(name) {
                lines.push(format!(
                    "namespace {name} was imported. If Traefik served its routes, check their access rules, HSTS and timeouts."
                ));
            }
            if name == hold::WHOLE_CLUSTER && hold::is_held(&namespace.metadata) {
                lines.push("this drill's pods wait if they could change a host path.".to_owned());
            }
        }
        lines.extend(self.history_lines());
        for (kind, workload) in &self.workloads {
            if workload.annotation(UNDO_ON_FAILURE).is_some_and(|value| value != "false") {
                lines.push(format!(
                    "{kind} {} is guarded, so its `kubus rollout status` fails after an undo, and needs the permission \
                     to list releaseguards.",
                    full_name(workload)
                ));
            }
        }
        lines
    }

    fn has_routes(&self, namespace: &str) -> bool {
        self.ingresses.iter().any(|ingress| ingress.namespace() == namespace)
            || self.routes.iter().any(|route| route.namespace() == namespace)
    }

    fn confined_lines(&self, namespace: &str) -> Vec<String> {
        let (own, others): (Vec<_>, Vec<_>) =
            self.ingresses.iter().partition(|ingress| ingress.namespace() == namespace);
        let mut lines = Vec::new();
        if let Some(other) = others.iter().find(|other| hosts(other).contains(&"")) {
            lines.push(format!(
                "namespace {namespace} is confined, and can add no host while ingress {} has rules without one, unless \
                 acme-domain-owners reserves the host for it.",
                full_name(*other)
            ));
        }
        for ingress in own {
            let name = full_name(ingress);
            let own_hosts = hosts(ingress);
            let is_shared = |host: &str| own_hosts.iter().any(|own_host| overlaps(own_host, host));
            if own_hosts.contains(&"") {
                lines.push(format!("ingress {name} has rules without a host, which a confined namespace cannot add."));
            } else if let Some(other) = others.iter().find(|other| hosts(other).into_iter().any(is_shared)) {
                lines.push(format!(
                    "ingress {name} is in a confined namespace, and shares a host with ingress {}. Check that it should.",
                    full_name(*other)
                ));
            }
        }
        for service in self.services.iter().filter(|service| service.namespace() == namespace) {
            if service.spec.as_ref().is_some_and(|spec| spec.type_.as_deref() == Some("ExternalName")) {
                lines.push(format!(
                    "service {} is an ExternalName, which a confined namespace can publish only if it names a Service there.",
                    full_name(service)
                ));
            }
        }
        lines
    }

    fn history_lines(&self) -> Vec<String> {
        let is_of_people = |name: &&str| !name.starts_with("system:") && !name.starts_with(KUBECONFIG_GROUP_PREFIX);
        let groups = self.subjects.iter().filter(|subject| subject.kind == "Group");
        let names: BTreeSet<&str> = groups.map(|group| group.name.as_str()).filter(is_of_people).collect();
        let rule = "see history only from their own first change. Bind those who need more by name.";
        names.iter().map(|name| format!("group {name} has members who {rule}")).collect()
    }
}

/// The hosts of an Ingress' rules and certificates. An empty one matches every request.
fn hosts(ingress: &Ingress) -> Vec<&str> {
    let Some(spec) = &ingress.spec else { return Vec::new() };
    let mut hosts = Vec::from_iter(spec.rules.iter().flatten().map(|rule| rule.host.as_deref().unwrap_or_default()));
    if hosts.is_empty() && spec.default_backend.is_some() {
        hosts.push("");
    }
    hosts.extend(spec.tls.iter().flatten().flat_map(|entry| entry.hosts.iter().flatten()).map(String::as_str));
    hosts
}

fn overlaps(first: &str, second: &str) -> bool {
    let covers = |wildcard: &str, host: &str| wildcard.strip_prefix('*').is_some_and(|domain| host.ends_with(domain));
    first == second || covers(first, second) || covers(second, first)
}

#[cfg(test)]
mod tests {
    use super::super::RESTORED_FROM;
    use super::super::tests::{objects, subjects};
    use super::*;
    use serde_json::{Value, json};

    fn ingress(namespace: &str, name: &str, host: Option<&str>) -> Value {
        json!({"metadata": {"namespace": namespace, "name": name}, "spec": {"rules": [{"host": host}]}})
    }

    #[test]
    fn confined_namespace_is_named_with_what_reaches_other_sites() {
        let service = |namespace: &str, kind: &str| {
            let metadata = json!({"namespace": namespace, "name": kind.to_lowercase()});
            json!({"metadata": metadata, "spec": {"type": kind}})
        };
        let mut access = Access {
            namespaces: objects(json!([
                {"metadata": {"name": "shop"}},
                {"metadata": {"name": "staging", "labels": {CONFINED_LABEL: "true"}}},
            ])),
            ingresses: objects(json!([
                ingress("shop", "site", Some("www.shop.test")),
                ingress("staging", "any", None),
                ingress("staging", "login", Some("www.shop.test")),
                ingress("staging", "own", Some("staging.shop.test")),
                ingress("staging", "wildcard", Some("*.shop.test")),
            ])),
            services: objects(json!([
                service("shop", "ExternalName"),
                service("staging", "ClusterIP"),
                service("staging", "ExternalName"),
            ])),
            ..Access::default()
        };
        let expected = [
            "ingress staging/any",
            "ingress staging/login",
            "ingress staging/wildcard",
            "service staging/externalname",
        ];
        assert_eq!(subjects(&access.affected()), expected);
        access.ingresses = objects(json!([ingress("shop", "any", None)]));
        assert_eq!(subjects(&access.affected()), ["namespace staging", "service staging/externalname"]);
    }

    #[test]
    fn imported_routes_groups_and_guarded_workloads_are_named() {
        let namespace =
            |name: &str, origin: &str| json!({"metadata": {"name": name, "annotations": {RESTORED_FROM: origin}}});
        let workload = |name: &str, value: &str| json!({"metadata": {"namespace": "shop", "name": name, "annotations": {UNDO_ON_FAILURE: value}}});
        let workloads = objects::<DynamicObject>(json!([workload("web", "true"), workload("job", "false")]));
        let access = Access {
            namespaces: objects(json!([
                namespace("idle", "import/1"),
                namespace("restored", "backup/2"),
                namespace("wiki", "import/3"),
            ])),
            ingresses: objects(json!([ingress("restored", "site", None), ingress("wiki", "site", None)])),
            subjects: objects(json!([
                {"kind": "Group", "name": "system:authenticated"},
                {"kind": "Group", "name": format!("{KUBECONFIG_GROUP_PREFIX}1")},
                {"kind": "Group", "name": "team"},
                {"kind": "User", "name": "joe"},
            ])),
            workloads: workloads.into_iter().map(|workload| ("deployment", workload)).collect(),
            ..Access::default()
        };
        assert_eq!(subjects(&access.affected()), ["namespace wiki", "group team", "deployment shop/web"]);
    }
}
