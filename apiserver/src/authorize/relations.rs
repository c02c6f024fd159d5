//! The Secrets, ConfigMaps, ServiceAccounts and claims that pods and Ingresses reference, which nodes and Ingress
//! controllers may therefore read.

use crate::authorize::Relations;
use kubus_api::pod_references::refers;
use kubus_api::standby::VolumeStandbySpec;
use kubus_api::{GROUP, Kind};
use kubus_proto::gateway_api;
use kubus_proto::ingress::names_secret;
use kubus_proto::json::items;
use kubus_proto::kinds::{self, ingress, persistent_volume, pod, pod_certificate_request, volume_attachment};
use kubus_storage::state::{Key, State, Term};
use serde_json::Value;

/// Whether `claim` belongs to a generic ephemeral volume of the pod. Such a claim is named `<pod>-<volume>`.
fn is_ephemeral(pod: &Value, claim: &str) -> bool {
    let volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
    let mut own = volumes.filter(|volume| !volume["ephemeral"].is_null());
    let volume = pod["metadata"]["name"].as_str().and_then(|name| claim.strip_prefix(name)?.strip_prefix('-'));
    volume.is_some_and(|name| own.any(|volume| volume["name"] == name))
}

/// Whether the node needs this Secret to mount a CSI volume of one of its pods.
fn is_volume_secret(state: &State, node: &str, namespace: &str, name: &str) -> bool {
    state.list(&persistent_volume::ROW.resource_key(), None, None).any(|(key, volume)| {
        let volume = volume.decode().unwrap_or_default();
        let mut secrets = ["nodeStageSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef"]
            .iter()
            .map(|field| &volume["spec"]["csi"][field]);
        secrets.any(|secret| secret["name"] == name && secret["namespace"] == namespace)
            && state.node_uses(node, persistent_volume::ROW.plural, "", &key.name)
    })
}

/// Whether the VolumeStandby with this name expects a report from the node.
fn has_role_in_standby(state: &State, node: &str, name: &str) -> bool {
    let stored = state.get(&Key::new(format!("{GROUP}/{}", VolumeStandbySpec::PLURAL), "", name));
    let object = stored.and_then(|stored| stored.decode().ok()).unwrap_or_default();
    let spec = &object["spec"];
    spec["primary"] == node
        || spec["standby"] == node
        // A former standby has yet to withdraw its report.
        || object["status"]["standby"]["node"] == node
        || items(&spec["formerPrimaries"]).any(|former| former["node"] == node)
}

/// The objects of a Gateway API resource, in one namespace or in all.
fn gateway_objects(state: &State, resource: &str, namespace: Option<&str>) -> Vec<Value> {
    let objects = state.list(&format!("{}/{resource}", gateway_api::GROUP), namespace, None);
    objects.filter_map(|(_, object)| object.decode().ok()).collect()
}

/// Whether `reference`, a field of `owner`, leads to this namespace and name.
fn leads_to(reference: &Value, owner: &Value, namespace: &Value, name: &Value) -> bool {
    reference["name"] == *name && reference.get("namespace").unwrap_or(&owner["metadata"]["namespace"]) == namespace
}

/// The references of a Gateway or a ListenerSet to objects of `kind`: Secrets, or ConfigMaps with a CA.
fn tls_references<'a>(spec: &'a Value, kind: &str) -> Vec<&'a Value> {
    let tls = &spec["tls"];
    if kind == "Secret" {
        let served = items(&spec["listeners"]).flat_map(|listener| items(&listener["tls"]["certificateRefs"]));
        return served.chain([&tls["backend"]["clientCertificateRef"]]).collect();
    }
    let ports = items(&tls["frontend"]["perPort"]).map(|port| &port["tls"]).chain([&tls["frontend"]["default"]]);
    ports.flat_map(|port| items(&port["validation"]["caCertificateRefs"])).filter(|one| one["kind"] == kind).collect()
}

/// Whether a Gateway of the built-in controller, or a ListenerSet for one, names this object and may use it.
fn is_used_by_gateway(
    stored: impl Fn(&str, Option<&str>) -> Vec<Value>,
    kind: &str,
    namespace: &str,
    name: &str,
) -> bool {
    let (classes, grants) = (stored("gatewayclasses", None), stored("referencegrants", Some(namespace)));
    let mut gateways = stored("gateways", None);
    gateways.retain(|gateway| {
        let class = classes.iter().find(|class| class["metadata"]["name"] == gateway["spec"]["gatewayClassName"]);
        class.is_some_and(|class| class["spec"]["controllerName"] == gateway_api::CONTROLLER)
    });
    let uses = |from_kind: &str, owner: &Value| {
        let from_namespace = owner["metadata"]["namespace"].as_str().unwrap_or_default();
        let reference = gateway_api::Reference { from_kind, from_namespace, kind, name };
        tls_references(&owner["spec"], kind).iter().any(|one| leads_to(one, owner, &namespace.into(), &name.into()))
            && (from_namespace == namespace || grants.iter().any(|grant| reference.is_granted_by(&grant["spec"])))
    };
    let has_parent = |set: &Value| {
        let mut parents = gateways.iter().map(|gateway| &gateway["metadata"]);
        parents.any(|parent| leads_to(&set["spec"]["parentRef"], set, &parent["namespace"], &parent["name"]))
    };
    gateways.iter().any(|gateway| uses("Gateway", gateway))
        || stored("listenersets", None).iter().any(|set| uses("ListenerSet", set) && has_parent(set))
}

impl Relations for State {
    fn node_of(&self, resource: &str, namespace: &str, name: &str) -> Option<String> {
        let unscoped = [&volume_attachment::ROW, &pod_certificate_request::ROW];
        if let Some(row) = unscoped.into_iter().find(|row| row.plural == resource) {
            let object = self.get(&Key::new(row.resource_key(), namespace, name))?.decode().unwrap_or_default();
            return Some(object["spec"]["nodeName"].as_str().unwrap_or_default().to_owned());
        }
        let row = kinds::by_plural("", resource)?;
        self.stored(&Key::new(row.resource_key(), namespace, name)).map(|stored| stored.load().scope.clone())
    }

    fn node_uses(&self, node: &str, resource: &str, namespace: &str, name: &str) -> bool {
        if resource == VolumeStandbySpec::PLURAL {
            return has_role_in_standby(self, node, name);
        }
        if resource == persistent_volume::ROW.plural {
            let volume = self.get(&Key::new(persistent_volume::ROW.resource_key(), "", name));
            let claim = volume.and_then(|volume| volume.decode().ok()).unwrap_or_default()["spec"]["claimRef"].take();
            let (Some(namespace), Some(name)) = (claim["namespace"].as_str(), claim["name"].as_str()) else {
                return false;
            };
            return self.node_uses(node, "persistentvolumeclaims", namespace, name);
        }
        let (pods, terms) = (self.view(&pod::ROW.resource_key()), Term::field("spec.nodeName", node));
        let candidates = pods.candidates(terms.as_slice(), Some(namespace), None).map(|(_, pod)| pod.load());
        let is_used = candidates.filter(|pod| pod.scope == node).any(|pod| {
            pod.decode().is_ok_and(|pod| {
                refers(&pod["spec"], resource, name) || resource == "persistentvolumeclaims" && is_ephemeral(&pod, name)
            })
        });
        is_used || resource == "secrets" && is_volume_secret(self, node, namespace, name)
    }

    fn ingress_uses(&self, namespace: &str, secret: &str) -> bool {
        let mut ingresses = self.list(&ingress::ROW.resource_key(), Some(namespace), None);
        ingresses.any(|(_, ingress)| ingress.decode().is_ok_and(|ingress| names_secret(&ingress, secret)))
            || is_used_by_gateway(|resource, scope| gateway_objects(self, resource, scope), "Secret", namespace, secret)
    }

    fn ingress_trusts(&self, namespace: &str, config_map: &str) -> bool {
        let names_it = |policy: &Value| {
            items(&policy["spec"]["validation"]["caCertificateRefs"])
                .any(|one| one["kind"] == "ConfigMap" && one["name"] == config_map)
        };
        let stored = |resource: &str, scope: Option<&str>| gateway_objects(self, resource, scope);
        stored("backendtlspolicies", Some(namespace)).iter().any(names_it)
            || is_used_by_gateway(stored, "ConfigMap", namespace, config_map)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn claims_of_a_pods_own_volumes_are_known_by_their_names() {
        let pod = json!({"metadata": {"name": "p"}, "spec": {"volumes": [{"name": "scratch", "ephemeral": {}}, {"name": "x"}]}});
        assert!(is_ephemeral(&pod, "p-scratch") && !is_ephemeral(&pod, "p-x") && !is_ephemeral(&pod, "scratch"));
    }

    #[test]
    fn ingress_controller_reads_only_what_its_gateways_and_listener_sets_may_use() {
        let object = |namespace: &str, name: &str, spec| json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec});
        let cas = json!([{"kind": "ConfigMap", "name": "ca"}, {"kind": "ConfigMap", "namespace": "b", "name": "ca"}]);
        let tls = json!({"backend": {"clientCertificateRef": {"name": "client"}},
            "frontend": {"perPort": [{"tls": {"validation": {"caCertificateRefs": cas}}}]}});
        let set = |parent: &str, secret: &str| {
            let listeners = json!([{"tls": {"certificateRefs": [{"name": secret}]}}]);
            object("b", secret, json!({"parentRef": {"namespace": "a", "name": parent}, "listeners": listeners}))
        };
        let stored = |resource: &str, _: Option<&str>| match resource {
            "gatewayclasses" => vec![object("", "kubus", json!({"controllerName": gateway_api::CONTROLLER}))],
            "gateways" => vec![
                object("a", "ours", json!({"gatewayClassName": "kubus", "tls": tls})),
                object("a", "theirs", json!({"gatewayClassName": "other"})),
            ],
            "listenersets" => vec![set("ours", "served"), set("theirs", "foreign")],
            _ => Vec::new(),
        };
        for (kind, namespace, name, expected) in [
            ("Secret", "a", "client", true),
            ("Secret", "a", "ca", false),
            ("ConfigMap", "a", "ca", true),
            ("ConfigMap", "b", "ca", false),
            ("Secret", "b", "served", true),
            ("Secret", "b", "foreign", false),
        ] {
            assert_eq!(is_used_by_gateway(stored, kind, namespace, name), expected, "{kind} {namespace}/{name}");
        }
    }
}
